// The random program of program.ts on every kind of store that needs only Node.js.

import { seeds } from '../../support/seeds.ts'
import { KINDS } from './kinds.ts'
import { modelTests } from './program.ts'

modelTests(KINDS, seeds(1))
