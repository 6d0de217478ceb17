/**
 * Shows plugins what an entry of the Raft log has changed, without letting them modify it (H67 in
 * docs/internals/hazards.md). After the state machine has applied an entry, the functions that plugins have added to
 * the hook `applied` get a "batch". It describes the entry, and lists its changes to the application's keys.
 *
 * The state machine's own change objects cannot be handed out, because they hold the stored values, which all readers
 * share. So each change is wrapped in a frozen `ChangeView`, which decodes a fresh copy of a value each time it is
 * read. A plugin that modifies its copy affects neither the state machine nor another plugin.
 */
import { openStored, storedBytes } from '../codec/index.ts'
import type { AppliedBatch, Change } from '../api/hook-events.ts'
import { type Change as StoredChange, USERS } from '../machine/index.ts'
import type { Entry } from '../raft/types.ts'

/**
 * Builds the batch for one entry. It is called only if the hook has functions (`hooks.applied.isUsed()`).
 *
 * @param revision the store's revision (its counter of changes) after the entry.
 * @param replay true while a restarted node applies its log again.
 */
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
    // The list is built when it is first read, because many hook functions only count entries or look at the revision.
    // It has only the changes to the application's keys (`USERS`). Plugins' private sets of keys are left out.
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
