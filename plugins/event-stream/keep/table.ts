/**
 * Stores past states of keys for the option `keep`. A key's history normally comes from the change log, each node's
 * record of recent changes, but writes to other keys soon push it out of there. So copier.ts copies the changes under
 * the chosen prefixes into this table. Several members (nodes of the cluster) may do that at once.
 *
 * A "version" is the state of a user's key after one write, and is numbered by that write's revision. The "table" of
 * all versions consists of these records in `ctx.space`, the plugin's own replicated keys:
 *
 * - `kept/versions/ID/REVISION` describes a version, and `kept/values/ID/REVISION` holds its value. `ID` stands for the
 *   user's key (see `idOf`).
 * - `kept/cursors/PREFIX` is a "cursor", which says how far the changes under a prefix have been copied here.
 * - `kept/origin` is an empty record that serves to detect the restore of a backup (see `ORIGIN`).
 * - `kept/state` holds four numbers: the three fields of `State`, and the revision at which `kept/origin` was created.
 *
 * To change the table, a member "plans" a transaction: it compares its local copy of the records with what they should
 * be. Every transaction checks that `kept/state` is unchanged, and writes it. So if another member has written first,
 * the transaction writes nothing, and the member plans again. docs/internals/kept-versions.md has more on the format.
 */
import { createHash } from 'node:crypto'
import {
  ConcordError,
  type Context,
  type Key,
  type Revision,
  TimeSlice,
  type TxnRequest,
  type Value,
} from '../../../engine/plugin.ts'
import { MAX_PREFIX_CHARACTERS } from '../options.ts'
import { retained, type Version, weightOf } from './versions.ts'

const STATE = 'kept/state'
/**
 * This record is written only once, and `STATE` stores the revision of that write. Restoring a backup gives the record
 * a new revision. So if its revision differs from the one in `STATE`, the table has come from a backup.
 */
const ORIGIN = 'kept/origin'
const CURSORS = 'kept/cursors/'
const VERSIONS = 'kept/versions/'
const VALUES = 'kept/values/'
const HASH_CHARACTERS = 22
const DIGITS = 16
/** Once a transaction adds this many bytes, further versions go into the next one. */
const TXN_BYTES = 512 * 1024
/** The smallest usable transaction: two operations for a version, one for a cursor, and one for `STATE`. */
const MIN_OPERATIONS = 4
/** Long loops yield to the event loop after this time. */
const SLICE_MS = 2
/** The table may use 1/32 of the store's memory quota, or 1/8 of its heap quota, whichever is less. */
const SHARE = { ofQuota: 1 / 32, ofHeapQuota: 1 / 8 } as const

type Write = TxnRequest['success'][number]

/** The revisions above `after`, up to and including `through`. */
export interface Span {
  readonly after: Revision
  readonly through: Revision
}

/** The range of revisions in which all changes under a prefix have been copied into the table. */
export interface Cursor extends Span {
  /** When it was written, in ms since 1970 UTC. */
  readonly time: number
}

interface State {
  /** The estimated memory of all versions. */
  readonly bytes: number
  /**
   * The user has discarded the history up to this revision, with `compactHistory`. Those changes are "hidden": they may
   * no longer be read or added, although their records may still be in the table.
   */
  readonly compacted: Revision
  /** The hidden changes up to this revision have also been removed from the table. */
  readonly erased: Revision
}

/** A change of the table. Its functions may be called several times, because a failed transaction is planned anew. */
export interface Update {
  /** The ids of the keys to visit. */
  readonly ids?: readonly string[]
  /**
   * Returns the versions that a key should have, newest first. By default they are the stored ones. Versions that
   * `compactHistory` has hidden are removed in any case.
   */
  readonly versions?: (id: string, stored: readonly Version[]) => readonly Version[]
  /** Returns a cursor to write in the update's last transaction. A cursor of null deletes the prefix's cursor. */
  readonly cursor?: () => readonly [prefix: string, cursor: Cursor | null] | undefined
  /** New values for `compacted` and `erased`, written in the update's last transaction. Lower values are ignored. */
  readonly raised?: Partial<Omit<State, 'bytes'>> | undefined
}

/** The writes for one version, which belong in one transaction. */
interface Step {
  readonly writes: readonly Write[]
  readonly addedBytes: number
}

/**
 * Returns the id of a key in the table. The whole key may be too long to be part of a record's name. So the id is a
 * hash of the key, followed by enough of the key's start to match any prefix that `keep` allows.
 */
export const idOf = (key: Key): string =>
  createHash('sha256').update(key).digest('base64url').slice(0, HASH_CHARACTERS) +
  (key.length <= MAX_PREFIX_CHARACTERS ? key : Array.from(key).slice(0, MAX_PREFIX_CHARACTERS).join(''))

export const hasPrefix = (id: string, prefix: string): boolean => id.startsWith(prefix, HASH_CHARACTERS)

/**
 * Pads a number to a fixed length. The names of records then sort by revision. Also, `STATE` never grows, so it can be
 * written even when the store has reached its memory quota.
 */
const padded = (number: number): string => String(number).padStart(DIGITS, '0')
const nameOf = (id: string, revision: Revision): string => `${id}/${padded(revision)}`

export class VersionTable {
  readonly #ctx: Context
  readonly #signal: AbortSignal
  /** Maximum number of operations in a transaction. It is lowered when `limits.batch` refuses one. */
  #maxOperations = 256

  /** @param signal aborts all writes. */
  constructor(ctx: Context, signal: AbortSignal) {
    this.#signal = signal
    this.#ctx = ctx
  }

  get exists(): boolean {
    return this.#ctx.space.local.revision(STATE) > 0
  }

  get state(): State {
    const [bytes = 0, compacted = 0, erased = 0] =
      this.#ctx.space.local.get<string[]>(STATE)?.map(Number) ?? []
    return { bytes, compacted: Math.max(compacted, this.#ctx.changes.range.compacted), erased }
  }

  /** The revision at which the restore of a backup last replaced the table, or 0 if none has. */
  get restoredAt(): Revision {
    const revision = this.#ctx.space.local.revision(ORIGIN)
    return revision === this.#createdAt ? 0 : revision
  }

  /** The revision at which `ORIGIN` was first written, in this store or in the one that was backed up. */
  get #createdAt(): Revision {
    const { local } = this.#ctx.space
    return Number(local.get<string[]>(STATE)?.[3]) || local.revision(ORIGIN)
  }

  /**
   * The limit for `state.bytes`. It ignores the disk's quota, because a disk that is full for a moment must not cause
   * versions to be deleted. Nor must it matter whether an application or `concord start` has opened the store.
   */
  get maxBytes(): number {
    const { store } = this.#ctx.space.local.memory()
    const quotaBytes = store.undividedQuotaBytes ?? store.memoryQuotaBytes ?? store.quotaBytes
    return Math.floor(Math.min(quotaBytes * SHARE.ofQuota, store.heapQuotaBytes * SHARE.ofHeapQuota))
  }

  cursor(prefix: string): Cursor | undefined {
    return this.#ctx.space.local.get<Cursor>(CURSORS + prefix)
  }

  /** The prefixes that have a cursor, whichever member keeps them. */
  prefixes(): string[] {
    return Array.from(this.#ctx.space.local.scan({ prefix: CURSORS }), ({ key }) => key.slice(CURSORS.length))
  }

  /** The ids of all keys. Yields to the event loop. */
  async *ids(): AsyncGenerator<string> {
    const slice = new TimeSlice(this.#ctx.clock, SLICE_MS)
    for (let after: string | undefined; ;) {
      const [next] = this.#ctx.space.local.scan({ prefix: VERSIONS, after, limit: 1 })
      if (next === undefined) return
      const id = next.key.slice(VERSIONS.length, -DIGITS - 1)
      yield id
      // Skip the other versions of this key.
      after = VERSIONS + nameOf(id, Number.MAX_SAFE_INTEGER)
      if (slice.isOver) await slice.next()
    }
  }

  /** Returns the versions of a key, newest first. Leaves out those that `compactHistory` has hidden. */
  versions(id: string): Version[] {
    return retained(this.#stored(id), this.state.compacted)
  }

  /** Returns the value of a version as it is stored. The `read` hooks of plugins have not been applied to it. */
  value(id: string, revision: Revision): unknown {
    return this.#ctx.space.local.get(VALUES + nameOf(id, revision))
  }

  #stored(id: string): Version[] {
    const records = this.#ctx.space.local.scan<Version>({ prefix: `${VERSIONS}${id}/` })
    return Array.from(records, ({ value }) => value).reverse()
  }

  /**
   * Applies an update in as many transactions as it needs. If one of them rejects, the update can safely be repeated.
   *
   * @param makeRoom evicts versions if the table is too large. It is awaited after each transaction that finishes the
   *   writes for a key.
   */
  async update(update: Update, makeRoom?: () => Promise<void>): Promise<void> {
    const slice = new TimeSlice(this.#ctx.clock, SLICE_MS)
    for (let from = 0; ; await slice.next()) {
      const { steps, next } = this.#plan(update, from, slice)
      const isLast = next === (update.ids?.length ?? 0)
      const cursor = isLast ? update.cursor?.() : undefined
      if (cursor !== undefined)
        steps.push({ writes: [writeOf(CURSORS + cursor[0], cursor[1])], addedBytes: 0 })
      const raised = isLast ? update.raised : undefined
      if (steps.length > 0 || raised !== undefined) {
        // A new table gets `ORIGIN` in a transaction of its own, because a revision is known only after its write. The
        // next transaction stores that revision in `STATE`, so no backup can have versions without having it too.
        if (!this.exists) {
          await this.#commit([{ writes: [writeOf(ORIGIN, {})], addedBytes: 0 }])
          continue
        }
        if (!(await this.#commit(steps, raised))) continue
        // Make room only if this transaction has finished the writes for a key. If a key is half written, an eviction
        // could remove its new versions, and the next plan would write them again.
        if (next > from) await makeRoom?.()
      }
      if (isLast) return
      from = next
    }
  }

  /**
   * Plans one transaction for the keys from `ids[from]` on. Returns its steps, and as `next` the index of the first key
   * that these steps do not complete.
   */
  #plan({ ids = [], versions }: Update, from: number, slice: TimeSlice): { steps: Step[]; next: number } {
    const { compacted } = this.state
    const steps: Step[] = []
    let bytes = 0
    for (let next = from; next < ids.length; next++) {
      if (next > from && slice.isOver) return { steps, next }
      const id = ids[next]!
      const stored = this.#stored(id)
      for (const step of stepsBetween(id, stored, retained(versions?.(id, stored) ?? stored, compacted))) {
        // Each step takes up to two operations. `MIN_OPERATIONS` leaves room for this step, a cursor and the state.
        if (bytes >= TXN_BYTES || 2 * steps.length + MIN_OPERATIONS > this.#maxOperations)
          return { steps, next }
        steps.push(step)
        bytes += Math.max(0, step.addedBytes)
      }
    }
    return { steps, next: ids.length }
  }

  /**
   * Writes the steps in one transaction, or returns false if they have to be planned again. Must be called in the pass
   * of the event loop in which they were planned. Otherwise it could check against a newer `STATE` than the plan saw.
   */
  async #commit(
    steps: readonly Step[],
    { compacted = 0, erased = 0 }: Update['raised'] = {},
  ): Promise<boolean> {
    const { space } = this.#ctx
    const { state } = this
    const addedBytes = steps.reduce((sum, step) => sum + step.addedBytes, 0)
    const next = [
      state.bytes + addedBytes,
      Math.max(state.compacted, compacted),
      Math.max(state.erased, erased),
      this.#createdAt,
    ].map(padded)
    const compare = [{ key: STATE, revision: space.local.revision(STATE) }]
    const success = [...steps.flatMap(({ writes }) => writes), writeOf(STATE, next)]
    try {
      return (await space.txn({ compare, success }, { signal: this.#signal })).succeeded
    } catch (error) {
      const limit = ConcordError.is(error) && error.code === 'BATCH_TOO_LARGE' && error.details?.['limit']
      if (typeof limit !== 'number' || limit < MIN_OPERATIONS) throw error
      this.#maxOperations = limit
      return false
    }
  }
}

/** Returns the operation that puts a record, or deletes it if `record` is null. */
const writeOf = (key: Key, record: object | null): Write =>
  record === null ? { op: 'delete', key } : { op: 'put', key, value: record as Value }

/**
 * Yields the steps that turn a key's `stored` versions into the `wanted` ones. Both lists are ordered newest first.
 *
 * The steps may be spread over several transactions, and the table can be read in between. A version that is missing
 * from the middle of the history could then go unnoticed. So the deletions come first and the writes second, and both
 * begin with the oldest version.
 */
function* stepsBetween(id: string, stored: readonly Version[], wanted: readonly Version[]): Generator<Step> {
  const staying = new Set(wanted.map(({ revision }) => revision))
  for (const version of stored.toReversed()) {
    if (staying.has(version.revision)) continue
    const writes = [VERSIONS, VALUES].map((folder) => writeOf(folder + nameOf(id, version.revision), null))
    yield { writes, addedBytes: -weightOf(id, version) }
  }
  const storedByRevision = new Map(stored.map((version) => [version.revision, version]))
  for (const { encoded, ...version } of wanted.toReversed()) {
    const before = storedByRevision.get(version.revision)
    // A stored version is written again only if it gains or loses `change`, the description of the write that made it.
    if (before !== undefined && before.change?.type === version.change?.type) continue
    const name = nameOf(id, version.revision)
    const writes = [writeOf(VERSIONS + name, version)]
    if (before === undefined && encoded !== undefined)
      writes.push({ op: 'put', key: VALUES + name, value: encoded })
    yield { writes, addedBytes: before === undefined ? weightOf(id, version) : 0 }
  }
}
