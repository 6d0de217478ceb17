/**
 * Keeps a read of many keys, such as `getMany`, from exhausting the node's memory or blocking its event loop.
 *
 * Before any value is decoded, `answerBytes` adds up their sizes, and refuses a result that is too large. A small
 * result is then decoded at once. A larger one goes through `readInSteps`, which decodes for a few milliseconds at a
 * time, and lets other work run between these steps.
 *
 * Writes can be applied between two steps, but the result must show the state of one moment. So the read opens a
 * "view", which saves the old record of a key that changes while the view is open.
 *
 * `users` is the table of the application's keys. A "slot" is the position of a record in that table.
 */
import { TimeSlice } from '../../../core/base/time.ts'
import { compareKeys } from '../../../core/codec/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import {
  type Keyspace,
  type RecordView,
  createBudget,
  find,
  openView,
  openedBytesAt,
  recordAt,
  recordOf,
} from '../../../core/machine/index.ts'
import { type Call, throwIfAborted } from '../options/call-options.ts'
import type { Backend } from '../backend.ts'
import type { Key } from '../../../core/api/types.ts'

/** The most bytes of values, encoded but not compressed, that one call returns. */
export const MAX_ANSWER_BYTES = 64 * 1024 * 1024
/** Values up to this total size are decoded at once. */
const STEP_BYTES = 256 * 1024
/** Maximum time before a read or a scan yields to the event loop. */
export const STEP_MS = 2

/**
 * Whether the values of these keys are large enough to be decoded in steps.
 *
 * @throws `BATCH_TOO_LARGE` - see `answerBytes`.
 */
export const needsSteps = (users: Keyspace, keys: readonly Key[]): boolean =>
  // A single key needs neither check: its value cannot be split into steps, and the limit on one value bounds its size.
  keys.length > 1 && answerBytes(users, keys) > STEP_BYTES

/**
 * The size of the values of these keys, encoded but not compressed.
 *
 * @throws `BATCH_TOO_LARGE` - they have more than `MAX_ANSWER_BYTES`. No value has been decoded.
 */
export function answerBytes(users: Keyspace, keys: readonly Key[]): number {
  let bytes = 0
  for (const key of keys) {
    const slot = find(users, key)
    if (slot !== -1) bytes += openedBytesAt(users, slot)
  }
  return checkAnswerBytes(bytes, keys)
}

/** Returns `bytes`, which is the size of the values of `keys`, or throws `BATCH_TOO_LARGE`. */
export function checkAnswerBytes(bytes: number, keys: readonly Key[]): number {
  if (bytes <= MAX_ANSWER_BYTES) return bytes
  throw new ConcordError(
    'BATCH_TOO_LARGE',
    `the values of these ${keys.length} keys have ${bytes} bytes, expected at most ${MAX_ANSWER_BYTES} in one answer: read fewer keys in one call`,
    { details: { found: bytes, limit: MAX_ANSWER_BYTES } },
  )
}

/**
 * Returns the result of `answer` for each key, in the order of `keys`, or undefined for an absent key. All results come
 * from the state at the time of the call, because a view keeps the old values of keys that change between the steps.
 *
 * @param resume called before each step but the first. The caller uses it to check its permissions again.
 * @throws `SNAPSHOT_TOO_OLD` - the old values that the view keeps exceed `MAX_ANSWER_BYTES`. The view may also keep old
 *   values of keys that are not in `keys`.
 */
export async function readInSteps<R>(
  { log, clock }: Backend,
  keys: readonly Key[],
  call: Call,
  resume: () => void,
  answer: (record: RecordView) => R | undefined,
): Promise<(R | undefined)[]> {
  // A key may be listed more than once. Read it once, and remember each place in the result that it has to fill.
  const positions = new Map<Key, number[]>()
  for (const [position, key] of keys.entries()) {
    const keyPositions = positions.get(key)
    if (keyPositions === undefined) positions.set(key, [position])
    else keyPositions.push(position)
  }
  const { users } = log.machine
  const answers = Array.from<R | undefined>({ length: keys.length })
  // Each duplicate of a key gets its own copy of the value.
  const take = (record: RecordView): void => {
    for (const position of positions.get(record.key)!) answers[position] = answer(record)
  }
  // The view calls `slot` for a record that is unchanged, and `kept` with the saved copy of one that has changed.
  const sink = {
    hasRoom: true,
    slot: (slot: number) => take(recordAt(users, slot)),
    kept: (record: Parameters<typeof recordOf>[0]) => take(recordOf(record)),
  }
  // Give the view its own memory budget for saved records. When the node's shared budget runs out, the oldest view is
  // dropped, so sharing it would let this short read make a long-running iterator fail.
  const view = openView(log.machine, { budget: createBudget(MAX_ANSWER_BYTES) })
  const slice = new TimeSlice(clock, STEP_MS)
  try {
    for (const key of [...positions.keys()].sort(compareKeys)) {
      if (slice.isOver) {
        await slice.next()
        throwIfAborted(call)
        resume()
      }
      view.readKey(key, sink)
    }
  } finally {
    view.close()
  }
  return answers
}
