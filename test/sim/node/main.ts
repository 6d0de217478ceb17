/**
 * `npm run sim:node`: runs seeds of whole nodes, with the real store, node loop, machine, log and codec, on
 * simulated networks, disks and clocks; ../raft/command-line.ts describes the options.
 */
import { commandLine } from '../raft/command-line.ts'
import { simulator } from './simulator.ts'

await commandLine(simulator)
