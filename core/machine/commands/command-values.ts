/**
 * Lets a write's large values be compressed after the write has been encoded as a command for the log.
 * `engine/calls/write/bare-command.ts` finds the values with `largeValuesIn`, has a plugin compress them, and puts the
 * results into a copy of the command with `withValues`. Neither keys nor values are decoded for this.
 *
 * An encoded value shows by itself where it ends, and the command does not store the value's length elsewhere. So a
 * shorter value can take its place, and the other bytes of the command stay the same.
 *
 * command.ts describes the layout of a command. The code here skips over the fields that decode.ts reads, so the two
 * files must agree.
 */
import { Reader, Writer } from '../../codec/bytes.ts'
import { type Encoded, type Packed, isCompressible, readEncoded, writeStored } from '../../codec/index.ts'
import { FLAG, KIND, OP } from './command.ts'
import { readGuards, readPermissions } from './decode.ts'

/**
 * Returns the values worth compressing in the command at `buffer[from .. to)`, in order. A value qualifies if it
 * belongs to a `put`, is an uncompressed string or container (such as an object or an array), and has at least
 * `leastBytes` bytes. In a transaction, both the `success` and the `failure` operations are searched.
 */
export function largeValuesIn(buffer: Uint8Array, from: number, to: number, leastBytes: number): Encoded[] {
  const largeValues: Encoded[] = []
  const reader = new Reader(buffer, from, to)
  reader.u8()
  const kind = reader.u8()
  const flags = reader.u8()
  skipHeader(reader, flags)
  const takeValue = (): void => {
    const value = readEncoded(reader)
    if (value.bytes >= leastBytes && isCompressible(value)) largeValues.push(value)
  }
  const takeOps = (): void => {
    for (let left = reader.varint(); left > 0; left--) {
      const op = reader.u8()
      // The operation's flags say whether a TTL of 8 bytes comes before its key.
      if ((reader.u8() & FLAG.ttl) !== 0) reader.skip(8)
      skipText(reader)
      if (op === OP.put) takeValue()
      else if (op === OP.increment) readEncoded(reader)
    }
  }
  if (kind === KIND.put) {
    if ((flags & FLAG.ttl) !== 0) reader.skip(8)
    skipText(reader)
    takeValue()
  } else if (kind === KIND.batch) {
    takeOps()
  } else if (kind === KIND.txn) {
    for (let left = reader.varint(); left > 0; left--) {
      skipText(reader)
      reader.varint()
    }
    takeOps()
    takeOps()
  }
  return largeValues
}

/**
 * Returns a "bare" copy of a command, for a write that has to wait, as for compression. The copy lacks the optional
 * fields of the header, such as the actor (who makes the call) and the request id. `encodeUnder` gives it a full header
 * when it goes into the log. The copy keeps the id of its space (the set of keys that the command works on). It also
 * keeps the TTL flag, because the TTL is in the body.
 */
export function bareCommand(command: Uint8Array): Uint8Array {
  const reader = new Reader(command)
  const version = reader.u8()
  const kind = reader.u8()
  const flags = reader.u8()
  const space = skipHeader(reader, flags)
  const writer = new Writer(reader.remaining + HEADER_BYTES)
  writer.u8(version)
  writer.u8(kind)
  writer.u8(flags & FLAG.ttl)
  writer.varint(space)
  writer.bytes(reader.bytes(reader.remaining))
  return writer.take()
}

/** Enough room for the header of a bare command. */
const HEADER_BYTES = 16

/**
 * Returns a copy of the command in which the compressed value `packed[i]` replaces `values[i]`. If `packed[i]` is
 * undefined, that value stays as it is. The `values` must point into `command`, in ascending order.
 */
export function withValues(
  command: Uint8Array,
  values: readonly Encoded[],
  packed: readonly (Packed | undefined)[],
): Uint8Array {
  const saved = values.reduce((sum, { bytes }, i) => sum + bytes - (packed[i]?.content.length ?? bytes), 0)
  const writer = new Writer(command.length - saved)
  let at = 0
  for (const [i, { from, to }] of values.entries()) {
    const smaller = packed[i]
    if (smaller === undefined) continue
    writer.bytes(command.subarray(at, from))
    writeStored(writer, smaller)
    at = to
  }
  writer.bytes(command.subarray(at))
  return writer.take()
}

/** Moves the reader from just after the flags to the start of the body. Returns the id of the space. */
function skipHeader(reader: Reader, flags: number): number {
  const space = reader.varint()
  if ((flags & FLAG.actor) !== 0) skipText(reader)
  if ((flags & FLAG.requestId) !== 0) skipText(reader)
  if ((flags & FLAG.trace) !== 0) skipText(reader)
  if ((flags & FLAG.permissions) !== 0) readPermissions(reader)
  if ((flags & FLAG.fingerprint) !== 0) skipText(reader)
  if ((flags & FLAG.guard) !== 0) readGuards(reader)
  return space
}

const skipText = (reader: Reader): number => reader.skip(reader.varint())
