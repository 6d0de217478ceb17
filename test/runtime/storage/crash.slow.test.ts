// The same tests with all their seeds.
import './crash.test.ts'
