/**
 * The values inside an encoded command: finds them, and replaces some with smaller encodings. No length precedes the
 * envelope of a value, so another envelope can replace it. Keys are not read.
 */
import { Reader, Writer } from '../../codec/bytes.ts'
import { type Encoded, type Packed, isCompressible, readEncoded, writeStored } from '../../codec/index.ts'
import { FLAG, KIND, OP } from './command.ts'
import { readGuards } from './decode.ts'

/**
 * The strings and containers of at least `leastBytes` that the command at `buffer[from .. to)` stores, in order. For
 * a transaction, those of both branches.
 */
export function largeValuesIn(buffer: Uint8Array, from: number, to: number, leastBytes: number): Encoded[] {
  const found: Encoded[] = []
  const reader = new Reader(buffer, from, to)
  reader.u8()
  const kind = reader.u8()
  const flags = reader.u8()
  skipHeader(reader, flags)
  const takeValue = (): void => {
    const value = readEncoded(reader)
    if (value.bytes >= leastBytes && isCompressible(value)) found.push(value)
  }
  const takeOps = (): void => {
    for (let left = reader.varint(); left > 0; left--) {
      const op = reader.u8()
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
  return found
}

/** A copy of a command, under a header that only has the space, as `encodeUnder` expects it. */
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

const HEADER_BYTES = 16

/**
 * The command with `packed[i]` in place of `values[i]`, which are parts of it, in order; undefined leaves a value
 * unchanged.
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

/** Returns the id of the space. */
function skipHeader(reader: Reader, flags: number): number {
  const space = reader.varint()
  if ((flags & FLAG.actor) !== 0) skipText(reader)
  if ((flags & FLAG.requestId) !== 0) skipText(reader)
  if ((flags & FLAG.trace) !== 0) skipText(reader)
  if ((flags & FLAG.rights) !== 0) {
    reader.varint()
    skipText(reader)
    reader.varint()
  }
  if ((flags & FLAG.fingerprint) !== 0) skipText(reader)
  if ((flags & FLAG.guard) !== 0) readGuards(reader)
  return space
}

const skipText = (reader: Reader): number => reader.skip(reader.varint())
