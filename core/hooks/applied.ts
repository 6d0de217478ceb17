/**
 * Builds the batch that `applied` taps get for an entry. The changes of the machine hold stored values that all readers
 * share; here every read decodes a fresh copy, so that no plugin can modify the machine's state or another plugin's
 * view (H67).
 */
import { openStored, storedBytes } from '../codec/index.ts'
import type { AppliedBatch, Change } from '../api/hook-events.ts'
import { type Change as StoredChange, USERS } from '../machine/index.ts'
import type { Entry } from '../raft/types.ts'

/** Built only when `hooks.applied.isUsed()`. `revision` is the store's after the entry. */
export function appliedBatch(
  entry: Pick<Entry, 'index' | 'term' | 'clusterTime' | 'wallTime'>,
  changes: readonly StoredChange[],
  revision: number,
  replay: boolean,
): AppliedBatch {
  const { index, term, clusterTime, wallTime } = entry
  let seen: readonly Change[] | undefined
  return Object.freeze({
    index,
    term,
    revision,
    clusterTime,
    wallTime,
    replay,
    // Built when a tap first reads it: many taps only count entries, or look at their revision.
    get changes() {
      seen ??= Object.freeze(
        changes.filter(({ space }) => space === USERS).map((change) => new ChangeView(change)),
      )
      return seen
    },
  })
}

class ChangeView implements Change {
  readonly #stored: StoredChange
  readonly type: Change['type']
  readonly key: string
  readonly revision: number
  readonly createRevision: number
  readonly version: number
  readonly previousRevision: number
  readonly expiresAt: number | undefined
  readonly actor: string | undefined
  readonly requestId: string | undefined
  readonly trace: string | undefined

  constructor(stored: StoredChange) {
    this.#stored = stored
    this.type = stored.type
    this.key = stored.key
    this.revision = stored.revision
    this.createRevision = stored.createRevision
    this.version = stored.version
    this.previousRevision = stored.previous?.revision ?? 0
    this.expiresAt = stored.expiresAt === 0 ? undefined : stored.expiresAt
    this.actor = stored.actor
    this.requestId = stored.requestId
    this.trace = stored.trace
    Object.freeze(this)
  }

  get value(): unknown {
    const { value } = this.#stored
    return value === undefined ? undefined : openStored(value)
  }

  get valueBytes(): number {
    const { value } = this.#stored
    return value === undefined ? 0 : storedBytes(value)
  }

  get previousBytes(): number {
    const { previous } = this.#stored
    return previous === undefined ? 0 : storedBytes(previous.value)
  }

  get previous(): unknown {
    const { previous } = this.#stored
    return previous === undefined ? undefined : openStored(previous.value)
  }
}
