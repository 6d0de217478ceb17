/** Copies and fingerprints of the caller's arguments, which the caller may change while its call waits. */
import { createHash } from 'node:crypto'
import { nameKeyIn } from '../../../core/base/arguments.ts'
import { Writer } from '../../../core/codec/bytes.ts'
import { decodeValue, encodeValue } from '../../../core/codec/index.ts'
import { MAX_VALUE_BYTES } from '../../../core/codec/format.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Write } from '../../../core/api/hook-events.ts'
import type { Call } from '../options/call-options.ts'

/** A copy of the value, as the store would return it. */
export function copyOf(value: unknown): unknown {
  return decodeValue(encoded(value))
}

/** Larger values do not fit into one command of the log (core/machine/commands/command-bytes.ts). */
const MAX_CALL_BYTES = MAX_VALUE_BYTES + 64 * 1024

/** Copies the values of one call. It stops as soon as they are too large, so that the copies cannot fill the memory. */
export class ValueCopier {
  /** The encoded size of the values so far. */
  bytes = 0

  /** @throws `INVALID_VALUE`, `VALUE_TOO_LARGE`, `BATCH_TOO_LARGE` */
  copy(key: string, value: unknown): unknown {
    const copy = encodedFor(key, value)
    this.bytes += copy.length
    if (this.bytes <= MAX_CALL_BYTES) return decodeValue(copy)
    const text = `one call has more than ${MAX_CALL_BYTES} bytes: write fewer keys, or smaller values`
    throw new ConcordError('BATCH_TOO_LARGE', text, { details: { limit: MAX_CALL_BYTES } })
  }
}

/** The writes with copied values, and the encoded size of these values. */
export function copyWrites(writes: readonly Write[]): {
  readonly own: readonly Write[]
  readonly bytes: number
} {
  const copier = new ValueCopier()
  const copies = writes.map((write) =>
    write.op === 'put' ? { ...write, value: copier.copy(write.key, write.value) } : write,
  )
  return { own: copies, bytes: copier.bytes }
}

function encodedFor(key: string, value: unknown): Uint8Array {
  try {
    return encoded(value)
  } catch (error) {
    throw nameKeyIn(error, key)
  }
}

function encoded(value: unknown): Uint8Array {
  const writer = new Writer(256)
  writer.keepsBuffers = true
  encodeValue(writer, value)
  return writer.take()
}

/**
 * A hash of the caller's arguments, which distinguishes calls with the same request id if their commands do not. Undefined for
 * a call without a request id.
 */
export function fingerprintOf(call: Call, args: unknown): string | undefined {
  if (call.requestId === undefined) return undefined
  const writer = new Writer(256)
  encodeValue(writer, args)
  return createHash('sha256').update(writer.take()).digest('base64url')
}
