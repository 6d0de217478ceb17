/** Distinguishes calls with the same request id if their commands alone do not. */
import { createHash } from 'node:crypto'
import { Writer } from '../../codec/bytes.ts'
import type { Call } from '../call-options.ts'
import { encodeValue } from '../../codec/index.ts'

/** A hash of the caller's arguments; undefined for a call without a request id, which needs none. */
export function fingerprintOf(call: Call, given: unknown): string | undefined {
  if (call.requestId === undefined) return undefined
  const writer = new Writer(256)
  encodeValue(writer, given)
  return createHash('sha256').update(writer.take()).digest('base64url')
}
