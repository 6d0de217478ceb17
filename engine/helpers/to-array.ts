/** Collects the records of a stream in an array of bounded size: decoded values are on the heap of the application. */
import { isMap, isSet } from 'node:util/types'
import { ConcordError } from '../../core/errors.ts'

/** Maximum size of the records in one array. */
const MAX_LIST_BYTES = 32 * 1024 * 1024
/** Memory for a record in addition to its content. */
const OVERHEAD_BYTES = 100
/** Far more levels than the store accepts, and few enough for the stack. A walk ends here if a value has a cycle. */
export const MAX_WALKED_DEPTH = 256
/** An estimate stops at this size, because a few objects that refer to each other many times can stand for terabytes. */
const MAX_ESTIMATE_BYTES = 64 * 1024 * 1024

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

/**
 * Like `decodedBytes`, for an argument that is not checked yet. A value with a cycle, too deep a nesting or a getter that
 * throws has no size, and is refused when it is encoded.
 */
export function heldBytes(argument: unknown): number {
  try {
    return argument === undefined ? 0 : decodedBytes(argument)
  } catch {
    return 0
  }
}

/** Estimated memory of a decoded value, in bytes, up to about 64 MiB. */
export const decodedBytes = (value: unknown): number => addBytes(0, value, 0)

/** Returns `countedBytes` plus the size of `value`, which lies inside `depth` containers. */
function addBytes(countedBytes: number, value: unknown, depth: number): number {
  if (typeof value === 'string') return countedBytes + value.length
  if (typeof value !== 'object' || value === null) return countedBytes + 8
  if (ArrayBuffer.isView(value)) return countedBytes + value.byteLength
  if (depth > MAX_WALKED_DEPTH) throw new RangeError('a decoded value is never nested so deeply')
  let bytes = countedBytes + 16
  if (Array.isArray(value)) {
    for (let at = 0; at < value.length && bytes <= MAX_ESTIMATE_BYTES; at++)
      bytes = addBytes(bytes + 2, value[at], depth + 1)
  } else if (isMap(value) || isSet(value)) {
    for (const [key, item] of value.entries()) {
      if (bytes > MAX_ESTIMATE_BYTES) break
      bytes = addBytes(addBytes(bytes, key, depth + 1), item, depth + 1)
    }
  } else {
    const names = Object.keys(value)
    // Count all names first. Otherwise each lap around a cycle would hold another list of uncounted names.
    for (const name of names) bytes += name.length
    for (let at = 0; at < names.length && bytes <= MAX_ESTIMATE_BYTES; at++)
      bytes = addBytes(bytes, (value as Record<string, unknown>)[names[at]!], depth + 1)
  }
  return bytes
}
