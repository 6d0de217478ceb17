/**
 * `npm run sim:node`: runs seeds of whole nodes, with the real store, node loop, machine, log and codec, on
 * simulated networks, disks and clocks; ../raft/command-line.ts describes the options. Without a direction, seeds
 * with slowness (slow/run.ts) follow the ordinary ones.
 */
import { commandLine } from '../raft/command-line.ts'
import { DEPLOY_DIRECTIONS } from './deploys/plan.ts'
import { simulator as deploys } from './deploys/simulator.ts'
import { simulator } from './simulator.ts'
import { SLOW } from './slow/plan.ts'
import { simulator as slow } from './slow/simulator.ts'

const words = process.argv.flatMap((word) => word.split('='))
if (DEPLOY_DIRECTIONS.some((direction) => words.includes(direction))) await commandLine(deploys)
else if (words.includes(SLOW)) await commandLine(slow)
else {
  const directions = [...simulator.directions, SLOW, ...DEPLOY_DIRECTIONS]
  await commandLine({ ...simulator, directions, sequel: { simulator: slow, share: 0.4 } })
}
