/** Collects the records of a stream in an array of bounded size: decoded values are on the heap of the application. */
import { isMap, isSet } from 'node:util/types'
import { ConcordError } from '../../core/errors.ts'

/** Maximum size of the records in one array. */
const MAX_LIST_BYTES = 32 * 1024 * 1024
/** Memory for a record in addition to its content. */
const OVERHEAD_BYTES = 100

/**
 * Reads the remaining records, and closes the stream.
 *
 * @throws `BATCH_TOO_LARGE` - they take more than 32 MiB.
 */
export async function toArray<T>(records: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = []
  let bytes = 0
  for await (const record of records) {
    bytes += OVERHEAD_BYTES + decodedBytes(record)
    if (bytes > MAX_LIST_BYTES) {
      const text = `toArray: found more than ${MAX_LIST_BYTES} bytes after ${list.length} records, the maximum for an array. Read them with for await, or select fewer`
      throw new ConcordError('BATCH_TOO_LARGE', text, { details: { limitBytes: MAX_LIST_BYTES } })
    }
    list.push(record)
  }
  return list
}

/** Like `decodedBytes`, for an argument that is not checked yet. A cycle has no size, and is refused when it is encoded. */
export function heldBytes(argument: unknown): number {
  try {
    return argument === undefined ? 0 : decodedBytes(argument)
  } catch {
    return 0
  }
}

/** Estimated memory of a decoded value, in bytes. */
export function decodedBytes(value: unknown): number {
  if (typeof value === 'string') return value.length
  if (typeof value !== 'object' || value === null) return 8
  if (ArrayBuffer.isView(value)) return value.byteLength
  let bytes = 16
  if (isMap(value) || isSet(value)) {
    for (const [key, item] of value.entries()) bytes += decodedBytes(key) + decodedBytes(item)
  } else {
    for (const [name, item] of Object.entries(value)) bytes += name.length + decodedBytes(item)
  }
  return bytes
}
