/**
 * The holder of a directory may be paused, miss a challenge (see challenger.ts), and so lose the directory. So after
 * each look for a challenge, it trusts its claim for only 3 s. That time is the lease. A new challenge takes longer,
 * and cannot succeed while the lease lasts.
 */
import { systemPorts } from '../../../system/system-ports.ts'

export const LEASE_MS = 3000

/** The real clock. The node's own clock may be simulated, but other processes run in real time. */
const { clock } = systemPorts

/** Begins when it is created. It uses both clocks, because the monotonic one may stand still while a machine sleeps. */
export class Lease {
  readonly #endMonotonicMs = clock.monotonicMs() + LEASE_MS
  readonly #endWallMs = clock.wallMs() + LEASE_MS

  get lasts(): boolean {
    return clock.monotonicMs() < this.#endMonotonicMs && clock.wallMs() < this.#endWallMs
  }
}
