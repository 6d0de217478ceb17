/** Finds the changes of one key in the bytes of a block. */
import type { TimeSlice } from '../../core/base/time.ts'
import { Writer } from '../../core/codec/bytes.ts'
import { RecordedReader } from '../../core/machine/index.ts'
import type { ChangeBatch } from './types.ts'

/** The clock is read after about this many changes. */
const CHANGES_PER_CHECK = 256

/** The batches after the revision `after`, up to `through`, with only the changes of this key; newest first. */
export async function changesOfKey(
  bytes: Buffer,
  key: string,
  { after, through }: { readonly after: number; readonly through: number },
  slice: TimeSlice,
): Promise<ChangeBatch[]> {
  const batches: ChangeBatch[] = []
  // Most blocks do not have the key, and searching their bytes is much faster than decoding them.
  if (!bytes.includes(asRecorded(key))) return batches
  const reader = new RecordedReader(bytes)
  let unchecked = 0
  for (let batch = reader.next(); batch !== undefined && batch.revision <= through; batch = reader.next()) {
    const changes = batch.changes.filter((change) => change.key === key)
    if (changes.length > 0 && batch.revision > after)
      batches.push(Object.freeze({ ...batch, changes: Object.freeze(changes) }))
    unchecked += batch.changes.length
    if (unchecked < CHANGES_PER_CHECK) continue
    unchecked = 0
    if (slice.isOver) await slice.next()
  }
  return batches.reverse()
}

/** Records and commands both have a key as its length, followed by its UTF-8. */
function asRecorded(key: string): Buffer {
  const writer = new Writer(64)
  writer.utf8(key.toWellFormed())
  return writer.buffer.subarray(0, writer.length)
}
