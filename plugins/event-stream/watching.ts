/** State that all watches and searches of a node share. */
import type { Clock, Context } from '../../engine/plugin.ts'
import type { EqualSelections } from './equal-selections.ts'
import type { KeyHistory } from './history/key-history.ts'
import type { OpenWatches } from './open-watches.ts'
import type { SnapshotLimiter } from './snapshot.ts'

export interface Watching {
  readonly changes: Context['changes']
  readonly clock: Clock
  readonly contact: LeaderContact
  readonly limiter: SnapshotLimiter
  readonly open: OpenWatches
  readonly equals: EqualSelections
  readonly keyHistory: KeyHistory
}

/**
 * Measures for how long this node has had no leader, and how far it is behind. An isolated or slow node delivers no
 * changes, and its watchers could not tell that from a store in which nothing changes.
 */
export class LeaderContact {
  readonly #clock: Clock
  /** When the leader was lost; undefined while there is one. */
  #lostMs: number | undefined
  readonly #contactMs: Context['contactMs']
  /** The latest time at which the node was found to be current. `contactMs` alone forgets it in an election. */
  #currentAtMs: number

  constructor({ clock, on, contactMs }: Pick<Context, 'clock' | 'on' | 'contactMs'>) {
    this.#clock = clock
    this.#contactMs = contactMs
    this.#currentAtMs = clock.monotonicMs()
    this.#lostMs = clock.monotonicMs()
    on('leader', ({ leader }) => {
      this.#lostMs = leader === null ? (this.#lostMs ?? clock.monotonicMs()) : undefined
    })
  }

  /** In ms; 0 while there is a leader. */
  get leaderlessMs(): number {
    return this.#lostMs === undefined ? 0 : Math.round(this.#clock.monotonicMs() - this.#lostMs)
  }

  /**
   * Returns how many ms ago this node was last known to have applied all committed writes. The normal pause between two
   * polls or heartbeats does not count, or a long `pollMs` would make every idle mirror stale.
   */
  measureBehindMs(): number {
    const nowMs = this.#clock.monotonicMs()
    this.#currentAtMs = Math.max(this.#currentAtMs, nowMs - this.#contactMs({ withoutPause: true }))
    return nowMs - this.#currentAtMs
  }
}
