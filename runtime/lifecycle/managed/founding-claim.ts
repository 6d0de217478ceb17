/**
 * Keeps empty instances from founding a cluster beside a last voter that has just returned, and that DNS does not list yet.
 * They first tell the keeper, the part of a plugin that stores the state outside the cluster. A last voter that comes later then
 * gives way; for one that was earlier, they wait until DNS lists it.
 */
import { messageOf } from '../../../core/errors.ts'
import type { EndKeeper } from '../../../engine/plugin-host/restore/whole-state-types.ts'
import type { Clock } from '../../../engine/ports.ts'
import { LIST_LAG_MS } from '../../../engine/raft-driver/cluster/founding-protocol.ts'

/** The last round of the search may have asked DNS some seconds ago. */
const LISTED_AFTER_MS = LIST_LAG_MS + 5000
/** The keeper is asked again after this time, because a cluster may have stopped since. */
const VALID_MS = 60_000
const RETRY_MS = 1000
const NO_ANSWER = 'the backup destination to say whether the former cluster has ended'

export class FoundingClaim {
  readonly #clock: Clock
  readonly #keeper: EndKeeper
  readonly #signal: AbortSignal
  #isAsking = false
  #answeredAtMs = -Infinity
  /** The end that a last voter has taken back, and when this node learned of that. */
  #resumed: { readonly id: string; readonly atMs: number } | undefined
  /** Why the keeper's last answers have failed, and since when. */
  #failure: { readonly problem: string; readonly sinceMs: number } | undefined

  constructor(clock: Clock, keeper: EndKeeper, signal: AbortSignal) {
    this.#clock = clock
    this.#keeper = keeper
    this.#signal = signal
  }

  /** See `FoundingRule.obstacle`. Only while enough instances for a founding run. */
  obstacle(): string | undefined {
    const nowMs = this.#clock.monotonicMs()
    // Wait as if a last voter had resumed, and then go on: a read-only place can still be restored from.
    if (this.#failure !== undefined && nowMs - this.#failure.sinceMs < LISTED_AFTER_MS) {
      if (!this.#isAsking && nowMs - this.#answeredAtMs > RETRY_MS) void this.#ask()
      return `${NO_ANSWER}: ${this.#failure.problem}`
    }
    if (nowMs - this.#answeredAtMs > VALID_MS) {
      if (!this.#isAsking) void this.#ask()
      return NO_ANSWER
    }
    if (this.#resumed === undefined || nowMs - this.#resumed.atMs >= LISTED_AFTER_MS) return undefined
    return `DNS to list the former cluster, which has continued after its last orderly stop, or for ${LISTED_AFTER_MS / 1000} s to pass`
  }

  async #ask(): Promise<void> {
    this.#isAsking = true
    try {
      const id = await this.#keeper.beforeFounding(this.#signal)
      this.#failure = undefined
      if (id !== this.#resumed?.id)
        this.#resumed = id === undefined ? undefined : { id, atMs: this.#clock.monotonicMs() }
    } catch (error) {
      this.#failure = {
        problem: messageOf(error),
        sinceMs: this.#failure?.sinceMs ?? this.#clock.monotonicMs(),
      }
    }
    this.#answeredAtMs = this.#clock.monotonicMs()
    this.#isAsking = false
  }
}
