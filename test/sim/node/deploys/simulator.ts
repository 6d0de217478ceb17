/** The simulator of deploys: `npm run sim:node -- --directed deploys`. */
import type { Simulator } from '../../raft/simulator.ts'
import { type Counters, createCounters, expected } from './counters.ts'
import { DEPLOY_DIRECTIONS, type Plan, drawPlan } from './plan.ts'
import { run } from './run.ts'

export const simulator: Simulator<Plan, Counters> = {
  command: 'npm run sim:node',
  module: import.meta.url,
  directions: DEPLOY_DIRECTIONS,
  calm: {
    startSpreadMs: 0,
    dnsLagMs: 0,
    dnsCacheMs: 0,
    dnsRecords: 0,
    uploadMs: 0,
    zones: 0,
    reuseRate: 0,
    snapshotLogBytes: 1 << 20,
    foundingFault: undefined,
  },
  expected: { perEvents: 10_000_000, counts: expected, directed: 'deploys' },
  createCounters,
  drawPlan,
  run,
}
