/**
 * Decides when a node without a leader next checks whether its cluster has ended (end-watch.ts), and from when on such a
 * check may claim the saved state. It sets no timer, and does no I/O.
 *
 * Example: a node restarts at 0 s, and checks at once. Its data is current, so it is `idle` until a claim is due at 5 s.
 * If there is still no leader then, and that check is `blocked`, more follow after 1 s, 2 s, 4 s, and so on up to 15 s.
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

type CheckState =
  /** No check has begun yet, or nothing was in the way at the last one, or a leader has been seen since. */
  | { readonly name: 'idle' }
  /** A check has begun since the state was `idle`, and has found no obstacle so far. */
  | { readonly name: 'asking' }
  /** A check has found an obstacle, which is a text for people. The state lasts while the check is repeated. */
  | { readonly name: 'blocked'; readonly obstacle: string }

export class CheckSchedule {
  readonly #clock: Clock
  readonly #pauses = new Backoff(FIRST_PAUSE_MS, LONGEST_PAUSE_MS)
  #state: CheckState = { name: 'idle' }
  #checkAtMs = 0
  #claimAtMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get state(): CheckState {
    return this.#state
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

  idleUntilClaim(): void {
    this.#state = { name: 'idle' }
    this.#checkAtMs = this.#claimAtMs
  }

  startOver(): void {
    if (this.#state.name !== 'idle') this.#pauses.reset()
    this.postponeClaim()
    this.idleUntilClaim()
  }

  beginCheck(): void {
    if (this.#state.name === 'idle') this.#state = { name: 'asking' }
  }

  block(obstacle: string): void {
    this.#state = { name: 'blocked', obstacle }
  }

  /** Delays the next check by the next pause. Never brings it forward. */
  backOff(): void {
    this.#checkAtMs = Math.max(this.#checkAtMs, this.#clock.monotonicMs() + this.#pauses.next())
  }
}
