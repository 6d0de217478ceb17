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
 * Measures for how long this node has had no leader: an isolated node receives no changes, and its watchers could not
 * tell why.
 */
export class LeaderContact {
  readonly #clock: Clock
  /** When the leader was lost; undefined while there is one. */
  #lostMs: number | undefined

  constructor({ clock, on }: Pick<Context, 'clock' | 'on'>) {
    this.#clock = clock
    this.#lostMs = clock.monotonicMs()
    on('leader', ({ leader }) => {
      this.#lostMs = leader === null ? (this.#lostMs ?? clock.monotonicMs()) : undefined
    })
  }

  /** In ms; 0 while there is a leader. */
  get leaderlessMs(): number {
    return this.#lostMs === undefined ? 0 : Math.round(this.#clock.monotonicMs() - this.#lostMs)
  }
}
