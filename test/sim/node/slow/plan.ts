/** What one seed does in a run with slowness. Its only faults are limits, so that nothing else can excuse a failed call. */
import { Stream } from '../../../../runtime/testing/prng.ts'
import type { PlanOptions } from '../../raft/simulator.ts'
import { drawOperations, drawWatches, type Plan, type Profile } from '../plan.ts'
import { drawLimits, type Limit } from './limits.ts'
import { bytesPerSecondOf, drawLoad, type Load } from './load-plan.ts'

/** The direction that selects these runs. */
export const SLOW = 'slow'

export interface SlowPlan extends Omit<Plan, 'faults'> {
  readonly profile: Profile & Load & { readonly queueBytes: number }
  readonly faults: readonly Limit[]
}

const KiB = 1024
const MiB = 1024 * KiB
/** Long enough for a queue that grows to pass its bound, and for a member that lies to be caught. */
const SLOWNESS_MS = 20_000

export function drawPlan(options: PlanOptions): SlowPlan {
  const random = new Stream(options.seed, 'slowness')
  const drawnNodes = random.pick([3, 3, 3, 3, 5])
  const nodes = options.nodes || drawnNodes
  const load = drawLoad(random, nodes)
  // Scale the limits of the config with the load, so that a short run reaches them.
  const loadBytes = Math.floor(bytesPerSecondOf(load))
  const snapshotLogBytes = Math.floor(Math.max(MiB, loadBytes * random.scaled(4, 40)))
  return {
    options,
    profile: {
      ...load,
      nodes,
      electionTimeoutMs: 1000,
      lossRate: 0,
      delayMs: random.scaled(0.2, 20),
      diskMs: 0.3,
      drift: 0.001,
      wallSpreadMs: 0,
      snapshotLogBytes,
      keepBytes: Math.floor(snapshotLogBytes / 4),
      segmentBytes: MiB,
      entryBytes: Math.min(MiB, Math.max(64 * KiB, loadBytes)),
      queueBytes: Math.max(2 * MiB, 4 * loadBytes),
      retainBytes: 16 * MiB,
      valueBytes: 8,
      hasCoordination: false,
      hasMessages: false,
      cacheBytes: undefined,
      hasLockFailover: false,
      historyChange: undefined,
    },
    faults: drawLimits(random, nodes, load),
    operations: drawOperations(options.seed, random, SLOWNESS_MS, 0.05),
    watches: drawWatches(new Stream(options.seed, 'watches')).slice(0, 1),
    horizonMs: SLOWNESS_MS,
  }
}
