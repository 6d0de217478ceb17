// The same tests with all their seeds.
import './rightly-behind.test.ts'
