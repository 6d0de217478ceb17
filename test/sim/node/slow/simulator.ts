/** The simulator of slowness: `npm run sim:node -- --directed slow`. */
import type { Simulator } from '../../raft/simulator.ts'
import { type Counters, createCounters } from '../counters.ts'
import { drawPlan, SLOW, type SlowPlan } from './plan.ts'
import { run } from './run.ts'

export const simulator: Simulator<SlowPlan, Counters> = {
  command: 'npm run sim:node',
  module: import.meta.url,
  directions: [SLOW],
  calm: { delayMs: 1, snapshotLogBytes: 1 << 30 },
  expected: { perEvents: 1_000_000, counts: {}, directed: SLOW },
  createCounters,
  drawPlan,
  run,
}
