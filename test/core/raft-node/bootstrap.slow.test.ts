// The same tests with all their seeds.
import './bootstrap.test.ts'
