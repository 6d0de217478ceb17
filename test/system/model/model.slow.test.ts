// The random program of program.ts on every kind of store that needs only Node.js.

import { seeds } from '../../support/seeds.ts'
import { IS_FULL_RUN } from '../packaging/shell.ts'
import { KINDS, SOCKET } from './kinds.ts'
import { modelTests } from './program.ts'

// model.test.ts has run the first seed on a socket.
const kinds = KINDS.filter((kind) => IS_FULL_RUN || kind !== SOCKET)
modelTests(kinds, seeds(1))
