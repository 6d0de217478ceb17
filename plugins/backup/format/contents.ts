/** Reads the records in a backup, and computes what a restore would change. */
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
import { type Header, damaged } from './header.ts'

/** Number of records between two pauses. */
const STEP_RECORDS = 512

/**
 * The records of users' keys, in key order. Reads the whole state, and throws if it does not match the header.
 *
 * @param other called with each record that is not a user's key.
 */
export async function* usersKeys(
  { keys }: Pick<Header, 'keys'>,
  state: AsyncIterable<Uint8Array>,
  other?: (record: StateRecord) => void,
): AsyncGenerator<StateRecord, void, undefined> {
  const parser = new StateParser()
  let found = 0
  for await (const chunk of state) {
    for (const record of recordsIn(parser, chunk)) {
      if (record.space !== 'users') {
        other?.(record)
        continue
      }
      found++
      yield record
    }
  }
  if (parser.isCut || found !== keys) throw damaged(`it has ${found} keys, but its header says ${keys}`)
}

function* recordsIn(parser: StateParser, chunk: Uint8Array): Generator<StateRecord, void, undefined> {
  try {
    for (const record of parser.records(chunk)) yield new BackupRecord(record)
  } catch (error) {
    throw ConcordError.is(error) && error.code === 'UNSUPPORTED' ? error : damaged((error as Error).message)
  }
}

/**
 * A value is decoded only when it is read, so that is when its damage is found. It is a class because an object literal
 * would allocate a getter for each record, which doubles the memory that reading a backup takes.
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

/** A key of the store. `value` is absent if a `read` tap refuses it. */
interface CurrentKey {
  readonly key: string
  readonly value?: unknown
}

/** The store's keys below a prefix, in order. A refused value does not end the list: a restore is the way to replace it. */
export async function* currentKeys(
  store: Store,
  prefix: string,
  pause: () => Promise<void>,
): AsyncGenerator<CurrentKey, void, undefined> {
  let after: string | undefined
  for (;;) {
    try {
      // Only the first listing waits for a read point.
      yield* store.entries({ prefix, ...(after !== undefined && { after, consistency: 'eventual' }) })
      return
    } catch (error) {
      if (!isFromReadTap(error) || !isBefore(after ?? '', error.details.key)) throw error
      after = error.details.key
    }
    yield { key: after }
    await pause()
  }
}

/** How a restore would change the keys. */
export interface Difference {
  readonly restored: number
  readonly expired: number
  readonly added: number
  readonly changed: number
  readonly removed: number
}

/**
 * @param saved the keys of the backup, in key order, like `standing`, the current keys of the store.
 * @param readHooks those that the values in `standing` have passed.
 * @param dueMs in the clusterTime of the backup: keys that expire by then are left out.
 */
export async function differenceOf(
  saved: AsyncIterable<StateRecord>,
  standing: AsyncIterable<CurrentKey>,
  {
    prefix,
    dueMs,
    readHooks,
    pause,
  }: {
    readonly prefix: string
    readonly dueMs: number
    readonly readHooks: ReadHooks
    readonly pause: () => Promise<void>
  },
): Promise<Difference> {
  const difference = { restored: 0, expired: 0, added: 0, changed: 0, removed: 0 }
  const entries = standing[Symbol.asyncIterator]()
  try {
    let { value: entry } = await entries.next()
    let count = 0
    for await (const record of saved) {
      if (++count % STEP_RECORDS === 0) await pause()
      if (!record.key.startsWith(prefix)) continue
      if (record.expiresAt !== undefined && record.expiresAt <= dueMs) {
        difference.expired++
        continue
      }
      difference.restored++
      while (entry !== undefined && isBefore(entry.key, record.key)) {
        difference.removed++
        ;({ value: entry } = await entries.next())
      }
      if (entry === undefined || entry.key !== record.key) difference.added++
      else {
        if (!readsAs(entry, record, readHooks)) difference.changed++
        ;({ value: entry } = await entries.next())
      }
    }
    while (entry !== undefined) {
      difference.removed++
      ;({ value: entry } = await entries.next())
    }
    return difference
  } finally {
    await entries.return?.()
  }
}

/** Whether a read would return the same after the restore. It would not if a tap refuses either value. */
function readsAs(entry: CurrentKey, { key, value }: StateRecord, readHooks: ReadHooks): boolean {
  if (!('value' in entry)) return false
  try {
    return deepEqualValues(entry.value, readHooks({ key, revision: 0, value }))
  } catch (error) {
    if (isFromReadTap(error)) return false
    throw error
  }
}

const isBefore = (a: string, b: string): boolean => compareKeys(a, b) < 0
