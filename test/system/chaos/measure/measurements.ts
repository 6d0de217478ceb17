/** All measurements by name. */
import { busy, follower, idle } from './load.ts'
import { failover, partition, transfer } from './leadership.ts'
import { locks } from './locks.ts'
import type { Measurement } from './measure.ts'
import { pauses } from './pause.ts'
import { readers } from './readers.ts'

export const MEASUREMENTS: Readonly<Record<string, Measurement>> = {
  failover,
  partition,
  transfer,
  pause: pauses,
  follower,
  busy,
  idle,
  readers,
  locks,
}
