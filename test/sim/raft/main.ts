/** `npm run sim`: runs seeds of the Raft core; command-line.ts describes the options. */
import { commandLine } from './command-line.ts'
import { simulator } from './core.ts'

await commandLine(simulator)
