// The same tests with all their seeds.
import './history.test.ts'
