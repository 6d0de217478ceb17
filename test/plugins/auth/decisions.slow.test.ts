// The same tests with all their seeds.
import './decisions.test.ts'
