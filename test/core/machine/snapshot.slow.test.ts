// The same tests, with damage at every offset.
import './snapshot.test.ts'
