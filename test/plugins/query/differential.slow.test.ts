// The same tests with all their seeds.
import './differential.test.ts'
