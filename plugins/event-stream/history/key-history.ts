/**
 * Follows the changes of a key backwards through the change log. A change names the revision of the one before it, so
 * only the time before the key was created has to be searched from end to end.
 */
import {
  type ChangeBatch,
  type ChangeLog,
  ConcordError,
  type Key,
  type LoggedChange,
  type Revision,
} from '../../../core/plugin.ts'
import { SnapshotLimiter } from '../snapshot.ts'

/** Maximum number of walks that run or wait. */
const MAX_WALKS = 4096

export interface Walk {
  readonly key: Key
  /** The newest revision to look at. */
  readonly through: Revision
  readonly signal: AbortSignal
  /** The walk ends when it has searched this much of the change log. Default: no limit. */
  readonly maxBytes?: number
  /** Awaited when it is the turn of this walk. */
  readonly room?: () => Promise<void> | undefined
  /** Gets the changes of the key at each revision, newest first. False ends the walk before this batch. */
  readonly visit: (batch: ChangeBatch) => boolean
}

export interface WalkEnd {
  /** The changes before this revision have not been visited. Null: none of them is kept. */
  readonly next: Revision | null
  /** The oldest kept change, if it has the value that it replaced: its `previous` is all that is left of that value. */
  readonly cutOff?: LoggedChange | undefined
  /** The walk has ended because the node could not fetch the changes up to this revision in time. */
  readonly missingThrough?: Revision
  /** The walk has ended at a restore of the key, which has this revision. */
  readonly restoredAt?: Revision
}

export class KeyHistory {
  readonly #changes: Pick<ChangeLog, 'search' | 'range'>
  /** Like snapshots, only a few walks run at a time: each holds a block of the change log, and a page of values. */
  readonly #limiter = new SnapshotLimiter()
  #walks = 0

  constructor(changes: Pick<ChangeLog, 'search' | 'range'>) {
    this.#changes = changes
  }

  /** @throws `OVERLOADED`, `STOPPED`, `AbortError` */
  async walk(walk: Walk): Promise<WalkEnd> {
    if (this.#walks >= MAX_WALKS)
      throw new ConcordError(
        'OVERLOADED',
        `${MAX_WALKS} searches of the history are in progress on this node`,
      )
    this.#walks++
    try {
      return await this.#limiter.begin()(async () => {
        await walk.room?.()
        return this.#walk(walk)
      })
    } finally {
      this.#walks--
    }
  }

  async #walk({ key, through: newest, signal, maxBytes = Infinity, visit }: Walk): Promise<WalkEnd> {
    let cutOff: LoggedChange | undefined
    let previousRevision = 0
    let searchedBytes = 0
    for (let through = newest; through > 0;) {
      // At the end of retention the walk must finish: a later one would not find `cutOff`.
      if (searchedBytes >= maxBytes && through > this.#changes.range.oldest) return { next: through + 1 }
      const found = await this.#changes.search({ key, through, signal })
      if (found === undefined) break
      if (found.isMissing === true) return { next: null, cutOff, missingThrough: found.after }
      searchedBytes += found.searchedBytes
      for (const batch of found.batches) {
        if (!visit(batch)) return { next: batch.revision + 1 }
        const first = batch.changes[0]!
        previousRevision = first.previousRevision
        cutOff = first.previousBytes === 0 ? undefined : first
      }
      if (found.restoredAt !== undefined) return { next: null, cutOff, restoredAt: found.restoredAt }
      through = Math.min(found.after, previousRevision || Infinity)
    }
    return { next: null, cutOff }
  }
}
