/** Reads the records in a backup, and computes what a restore would change. */
import {
  ConcordError,
  type Entry,
  type ReadHooks,
  type StateRecord,
  StateParser,
  compareKeys,
  deepEqualValues,
  isFromReadTap,
} from '../../../core/plugin.ts'
import type { Header } from './header.ts'
import { damaged } from './header.ts'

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
    yield* parser.records(chunk)
  } catch (error) {
    throw ConcordError.is(error) && error.code === 'UNSUPPORTED' ? error : damaged((error as Error).message)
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
  standing: AsyncIterable<Entry>,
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
}

/** Whether a read would return the same after the restore. It would not if a tap refuses the saved value. */
function readsAs(entry: Entry, { key, value }: StateRecord, readHooks: ReadHooks): boolean {
  try {
    return deepEqualValues(entry.value, readHooks({ key, revision: 0, value }))
  } catch (error) {
    if (isFromReadTap(error)) return false
    throw error
  }
}

const isBefore = (a: string, b: string): boolean => compareKeys(a, b) < 0
