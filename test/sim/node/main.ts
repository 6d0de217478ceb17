/**
 * `npm run sim:node`: runs seeds of whole nodes, with the real store, node loop, machine, log and codec, on
 * simulated networks, disks and clocks; ../raft/command-line.ts describes the options.
 */
import { commandLine } from '../raft/command-line.ts'
import { DEPLOY_DIRECTIONS } from './deploys/plan.ts'
import { simulator as deploys } from './deploys/simulator.ts'
import { simulator } from './simulator.ts'

const words = process.argv.flatMap((word) => word.split('='))
if (DEPLOY_DIRECTIONS.some((direction) => words.includes(direction))) await commandLine(deploys)
else await commandLine({ ...simulator, directions: [...simulator.directions, ...DEPLOY_DIRECTIONS] })
