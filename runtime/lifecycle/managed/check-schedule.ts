/**
 * Decides when a node without a leader next checks whether its cluster has ended (end-watch.ts), and from when on such a
 * check may claim the saved state. It sets no timer, and does no I/O.
 *
 * Example: a node restarts at 0 s, and checks at once. Its data is current, so it skips checks until a claim is due at 5 s.
 * If there is still no leader then, and that check meets an obstacle, more follow after 1 s, 2 s, 4 s, and so on up to 15 s.
 * As soon as there is a leader, the 5 s and the pauses start over.
 */
import { Backoff } from '../../../core/base/time.ts'
import type { Clock } from '../../../engine/ports.ts'

/**
 * How long a node must be without a leader before it claims. A last voter that starts within this time of the others
 * resumes the cluster, which saves a restore.
 */
const LEADERLESS_MS = 5000
const FIRST_PAUSE_MS = 500
const LONGEST_PAUSE_MS = 15_000

export class CheckSchedule {
  readonly #clock: Clock
  readonly #pauses = new Backoff(FIRST_PAUSE_MS, LONGEST_PAUSE_MS)
  #checkAtMs = 0
  #claimAtMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isCheckDue(): boolean {
    return this.#clock.monotonicMs() >= this.#checkAtMs
  }

  get isClaimDue(): boolean {
    return this.#clock.monotonicMs() >= this.#claimAtMs
  }

  /** Gives the cluster `LEADERLESS_MS` from now to elect a leader. */
  postponeClaim(): void {
    this.#claimAtMs = this.#clock.monotonicMs() + LEADERLESS_MS
  }

  /** For a node that has nothing to ask the keeper until it may claim. */
  skipChecksUntilClaim(): void {
    this.#checkAtMs = this.#claimAtMs
  }

  /** Delays the next check by the next pause. Never brings it forward. */
  backOff(): void {
    this.#checkAtMs = Math.max(this.#checkAtMs, this.#clock.monotonicMs() + this.#pauses.next())
  }

  resetBackOff(): void {
    this.#pauses.reset()
  }
}
