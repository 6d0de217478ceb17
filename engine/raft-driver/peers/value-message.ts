/**
 * Messages between nodes that contain a single encoded value. The first byte distinguishes their kinds from each other, and
 * from the calls between members (peer-calls.ts), which begin with 1.
 */
import { MalformedError, Writer } from '../../../core/codec/bytes.ts'
import { decodeValue, encodeValue } from '../../../core/codec/index.ts'

const FIRST_BYTE = { join: 2, history: 3, standing: 4 } as const
const MAX_BYTES = 256 * 1024

export type MessageKind = keyof typeof FIRST_BYTE

export const isOfKind = (kind: MessageKind, bytes: Uint8Array): boolean => bytes[0] === FIRST_BYTE[kind]

export function encodeMessage(kind: MessageKind, value: unknown): Uint8Array {
  const writer = new Writer()
  writer.u8(FIRST_BYTE[kind])
  encodeValue(writer, value, MAX_BYTES)
  return writer.take()
}

/** The value, which the caller has to check. Throws `MalformedError`. */
export function decodeMessage(kind: MessageKind, bytes: Uint8Array): unknown {
  if (!isOfKind(kind, bytes)) throw new MalformedError(`expected a ${kind} message`, 0)
  return decodeValue(bytes.subarray(1))
}
