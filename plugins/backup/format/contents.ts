/**
 * Reads the keys in a backup (`usersKeys`), which is needed to verify it. For the dry run of a restore, this file also
 * counts how the restore would change the store (`differenceOf`).
 *
 * The "state" is the content of a backup after decryption and decompression. It is a stream of records, each with one
 * key and its value. A record's `space` says whether the key belongs to the users or to a plugin.
 *
 * The backup and the store both give their keys in order, so `differenceOf` walks through them side by side, and holds
 * neither in memory. If the backup has the keys a and b, and the store has b and c, a restore adds a and removes c. It
 * changes b if the two values differ, or if b would expire at another time.
 *
 * An application can install `read` hooks (also called taps), which transform a value when it is read, or refuse it by
 * throwing. The store's values come through these hooks, so the backup's values are put through them too.
 */
import {
  ConcordError,
  type ReadHooks,
  type StateRecord,
  StateParser,
  type Store,
  compareKeys,
  deepEqualValues,
  isFromReadTap,
} from '../../../engine/plugin.ts'
import type { RestoreReport } from '../methods.ts'
import { PausedSchedules } from '../paused-schedules.ts'
import { type Header, damaged } from './header.ts'

/** `differenceOf` lets other work run each time that it has read this many records. */
const STEP_RECORDS = 512
/** Two times of expiry count as the same if they are this close, because they come from different clocks. */
const SAME_EXPIRY_MS = 1000

/**
 * Yields the records of users' keys, in key order. At the end it throws `CORRUPTED` if the state stops in the middle of
 * a record, or if the number of keys is not the number in the backup's header.
 *
 * @param onOtherRecord called with each record that is not a user's key.
 */
export async function* usersKeys(
  { keys }: Pick<Header, 'keys'>,
  state: AsyncIterable<Uint8Array>,
  onOtherRecord?: (record: StateRecord) => void,
): AsyncGenerator<StateRecord, void, undefined> {
  const parser = new StateParser()
  let keyCount = 0
  for await (const chunk of state) {
    for (const record of recordsIn(parser, chunk)) {
      if (record.space !== 'users') {
        onOtherRecord?.(record)
        continue
      }
      keyCount++
      yield record
    }
  }
  if (parser.isCut || keyCount !== keys) throw damaged(`it has ${keyCount} keys, but its header says ${keys}`)
}

/** Yields the records that this chunk completes. Any error but `UNSUPPORTED` is reported as damage of the backup. */
function* recordsIn(parser: StateParser, chunk: Uint8Array): Generator<StateRecord, void, undefined> {
  try {
    for (const record of parser.bareRecords(chunk)) yield new BackupRecord(record)
  } catch (error) {
    throw ConcordError.is(error) && error.code === 'UNSUPPORTED' ? error : damaged((error as Error).message)
  }
}

/**
 * Wraps a record, so that a value which cannot be decoded is reported as damage of the backup. A value is decoded only
 * when `value` is read, so `recordsIn` cannot catch that error.
 *
 * This is a class because an object literal would allocate a getter for each record, which doubles the memory that
 * reading a backup takes.
 */
class BackupRecord implements StateRecord {
  readonly space: StateRecord['space']
  readonly key: string
  readonly bytes: number
  readonly expiresAt: number | undefined
  readonly #record: StateRecord

  constructor(record: StateRecord) {
    this.space = record.space
    this.key = record.key
    this.bytes = record.bytes
    this.expiresAt = record.expiresAt
    this.#record = record
  }

  get value(): unknown {
    try {
      return this.#record.value
    } catch (error) {
      throw damaged((error as Error).message)
    }
  }
}

/** A key that is in the store now. `value` and `ttl` are absent if a `read` hook refuses the value. */
interface CurrentKey {
  readonly key: string
  readonly value?: unknown
  /** The seconds that were left when the key was read, or null if it does not expire. */
  readonly ttl?: number | null
}

/**
 * Yields the store's keys that begin with `prefix`, in order.
 *
 * If a `read` hook refuses a value, `store.entries` throws. This function then yields that key without a value, and
 * lists again from the next key on. It must not fail there, because a restore is the way to replace such a value.
 */
export async function* currentKeys(
  store: Store,
  prefix: string,
  pause: () => Promise<void>,
): AsyncGenerator<CurrentKey, void, undefined> {
  let after: string | undefined
  for (;;) {
    try {
      // The first listing waits until the node is up to date. A listing that resumes after a refused key skips that
      // wait, by using 'eventual'.
      yield* store.entries({ prefix, ...(after !== undefined && { after, consistency: 'eventual' }) })
      return
    } catch (error) {
      // Go on only if a hook has refused a key beyond `after`. Otherwise the loop would make no progress.
      if (!isFromReadTap(error) || !isBefore(after ?? '', error.details.key)) throw error
      after = error.details.key
    }
    yield { key: after }
    await pause()
  }
}

/** How a restore would change the keys. */
export interface Difference extends Pick<RestoreReport, 'resumedSchedules' | 'pausedSchedules'> {
  /** The number of the backup's keys that would be restored. It includes those in `added` and `changed`. */
  readonly restored: number
  /** The number of the backup's keys that would be left out because they have expired. */
  readonly expired: number
  readonly added: number
  readonly changed: number
  readonly removed: number
}

/**
 * Counts how a restore would change the keys that begin with `prefix`.
 *
 * @param saved the keys of the backup, in key order.
 * @param standing the current keys of the store below `prefix`, in key order.
 * @param readHooks the `read` hooks through which the values in `standing` have come.
 * @param dueMs keys that expire by this time are left out. It is a time on the clock of the cluster that made the
 *   backup, like each record's `expiresAt`.
 * @param sinceDueMs returns the time that has passed since `dueMs` was computed.
 * @param pause lets other work run.
 */
export async function differenceOf(
  saved: AsyncIterable<StateRecord>,
  standing: AsyncIterable<CurrentKey>,
  {
    prefix,
    dueMs,
    sinceDueMs,
    readHooks,
    pause,
  }: {
    readonly prefix: string
    readonly dueMs: number
    readonly sinceDueMs: () => number
    readonly readHooks: ReadHooks
    readonly pause: () => Promise<void>
  },
): Promise<Difference> {
  const difference = { restored: 0, expired: 0, added: 0, changed: 0, removed: 0 }
  const entries = standing[Symbol.asyncIterator]()
  const schedules = new PausedSchedules()
  const nextEntry = async (): Promise<CurrentKey | undefined> => {
    const next = await entries.next()
    if (next.done === true) return undefined
    schedules.note('current', next.value.key, () => next.value.value)
    return next.value
  }
  try {
    let entry = await nextEntry()
    let count = 0
    for await (const record of saved) {
      if (++count % STEP_RECORDS === 0) await pause()
      if (!record.key.startsWith(prefix)) continue
      if (record.expiresAt !== undefined && record.expiresAt <= dueMs) {
        difference.expired++
        continue
      }
      difference.restored++
      schedules.note('saved', record.key, () =>
        readHooks({ key: record.key, revision: 0, value: record.value }),
      )
      // The store's keys that sort before this record have no match in the backup, so a restore would remove them.
      while (entry !== undefined && isBefore(entry.key, record.key)) {
        difference.removed++
        entry = await nextEntry()
      }
      if (entry === undefined || entry.key !== record.key) difference.added++
      else {
        const isSame = readsAs(entry, record, readHooks) && expiresAs(entry, record, dueMs, sinceDueMs)
        if (!isSame) difference.changed++
        entry = await nextEntry()
      }
    }
    while (entry !== undefined) {
      difference.removed++
      entry = await nextEntry()
    }
    return { ...difference, ...schedules.changes }
  } finally {
    await entries.return?.()
  }
}

/** Whether a read of the key would return the same after the restore. False if a hook refuses either value. */
function readsAs(entry: CurrentKey, { key, value }: StateRecord, readHooks: ReadHooks): boolean {
  if (!('value' in entry)) return false
  try {
    return deepEqualValues(entry.value, readHooks({ key, revision: 0, value }))
  } catch (error) {
    if (isFromReadTap(error)) return false
    throw error
  }
}

/** Whether the key would expire at the same time after the restore, or would stay permanent. */
function expiresAs(
  { ttl = null }: CurrentKey,
  { expiresAt }: StateRecord,
  dueMs: number,
  sinceDueMs: () => number,
): boolean {
  if (ttl === null || expiresAt === undefined) return ttl === null && expiresAt === undefined
  const gainedMs = expiresAt - dueMs - ttl * 1000
  // The store's key was read at some moment since `dueMs` was computed, and its TTL has run down until that moment.
  return gainedMs >= -SAME_EXPIRY_MS && gainedMs <= SAME_EXPIRY_MS + sinceDueMs()
}

const isBefore = (a: string, b: string): boolean => compareKeys(a, b) < 0
