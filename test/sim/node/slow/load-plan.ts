/** The load of a run with slowness, as data. load.ts offers it. */
import type { Stream } from '../../../../runtime/testing/prng.ts'

export interface Load {
  /** The puts at all members together. There are as many gets. */
  readonly putsPerSecond: number
  readonly putBytes: number
  /** The size of one further put in every `LARGE_EVERY_MS`, or 0 for none. */
  readonly largeBytes: number
  /** For the first `BURST_MS` of the slowness, values are this many times as large. */
  readonly burstFactor: number
}

export const LARGE_EVERY_MS = 5000
export const BURST_MS = 1500
/** What a put and a get need besides the value, in the log and in the messages about them. */
const OVERHEAD_BYTES = 600
/** Heartbeats, and the ordinary operations of the simulator. */
const BACKGROUND_BYTES_PER_SECOND = 10_000

export function drawLoad(random: Stream, nodes: number): Load {
  const putsPerSecond = random.between(12, 24)
  // A heavy load costs much time and memory for each simulated node.
  const isHeavy = random.chance(0.4) && nodes <= 3
  const bytesPerSecond = isHeavy ? random.between(1e6, 2e6) : random.scaled(1e4, 5e5)
  return {
    putsPerSecond,
    putBytes: Math.floor(bytesPerSecond / putsPerSecond),
    largeBytes: random.chance(0.5) ? Math.floor(random.between(2e5, 1e6)) : 0,
    burstFactor: random.chance(0.5) ? random.between(2, isHeavy ? 4 : 10) : 1,
  }
}

/** What the steady load needs of each link from the leader. */
export function bytesPerSecondOf({ putsPerSecond, putBytes, largeBytes }: Load): number {
  const largeBytesPerSecond = (1000 * largeBytes) / LARGE_EVERY_MS
  return putsPerSecond * (putBytes + OVERHEAD_BYTES) + largeBytesPerSecond + BACKGROUND_BYTES_PER_SECOND
}

/** What the burst adds to the steady load. */
export const burstBytesOf = ({ putsPerSecond, putBytes, burstFactor }: Load): number =>
  (putsPerSecond * putBytes * (burstFactor - 1) * BURST_MS) / 1000
