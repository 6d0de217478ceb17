/**
 * Turns the result of a command into bytes and back, so that a retried write can get the answer of its first attempt.
 * The bytes are kept in the request table (core/machine/requests.ts), under the write's request id. The table stores
 * only the results of commands that took effect, so refusals and failed increments have no encoding.
 *
 * An encoded result is a tag byte that gives its kind, followed by its fields. For example, the result
 * `{ deleted: true, revision: 7 }` becomes the three bytes `TAG.delete`, 1 and 7. The result objects (result.ts) have
 * no field that names their kind, so the writing functions recognize the kind by the fields that are present.
 *
 * Some results concern plugins. A space is a separate set of keys that a plugin can have. A slice is a plugin's part of
 * the state machine, and its answer is what it returns for a command. To retire a slice means to deactivate it.
 */
import { assert } from '../../base/assert.ts'
import { MalformedError, type Reader, type Writer } from '../../codec/bytes.ts'
import { type Stored, encodeValue, decodeValue, readStored, writeStored } from '../../codec/index.ts'
import { readNumeric } from './decode.ts'
import type { BatchDone, CommandResult, OpResult, RecordView, TxnDone } from './result.ts'

const TAG = {
  put: 1,
  delete: 2,
  touch: 3,
  increment: 4,
  get: 5,
  batch: 6,
  txn: 7,
  space: 8,
  retire: 9,
  slice: 10,
} as const

/** The size limit for a slice's answer. It is the fixed maximum for any value, whatever limit is configured. */
const MAX_ANSWER_BYTES = 16 * 1024 * 1024

/** Appends the encoded result. The command must have taken effect. */
export function writeResult(writer: Writer, result: CommandResult): void {
  if ('results' in result) {
    if ('succeeded' in result) writeTxn(writer, result)
    else writeBatch(writer, result)
  } else if ('space' in result) {
    writer.u8(TAG.space)
    writer.varint(result.space)
    writer.varint(result.revision)
  } else if ('retired' in result) {
    writer.u8(TAG.retire)
    writer.u8(result.retired ? 1 : 0)
    writer.varint(result.revision)
  } else if ('answer' in result) {
    writer.u8(TAG.slice)
    writer.varint(result.revision)
    // `undefined` cannot be encoded as a value, but many slices return it. So one byte says whether an answer follows.
    writer.u8(result.answer === undefined ? 0 : 1)
    if (result.answer !== undefined) encodeValue(writer, result.answer, MAX_ANSWER_BYTES)
  } else {
    assert(!('refused' in result) && !('expired' in result), 'only results that took effect are stored')
    writeOp(writer, result)
  }
}

/** Reads a result, which must be the last thing in the reader: a slice's answer takes all remaining bytes. */
export function readResult(reader: Reader): CommandResult {
  const tag = reader.u8()
  switch (tag) {
    case TAG.batch:
      return { revision: reader.varint(), results: readOps(reader) }
    case TAG.txn:
      return readTxn(reader)
    case TAG.space:
      return { space: reader.varint(), revision: reader.varint() }
    case TAG.retire:
      return { retired: reader.u8() === 1, revision: reader.varint() }
    case TAG.slice: {
      const revision = reader.varint()
      return { answer: reader.u8() === 0 ? undefined : decodeValue(reader.bytes(reader.remaining)), revision }
    }
    default: {
      const result = readOp(reader, tag)
      // A `get` occurs only inside a list of operations. It is not a command of its own.
      if ('entry' in result) throw new MalformedError('expected the result of a command', reader.offset)
      return result
    }
  }
}

function writeBatch(writer: Writer, { revision, results }: BatchDone): void {
  writer.u8(TAG.batch)
  writer.varint(revision)
  writeOps(writer, results)
}

function writeTxn(writer: Writer, { succeeded, revision, results, conflict }: TxnDone): void {
  writer.u8(TAG.txn)
  // One byte holds two flags: 1 if the transaction succeeded, and 2 if `conflict` is written after the results.
  writer.u8((succeeded ? 1 : 0) | (conflict === undefined ? 0 : 2))
  writer.varint(revision)
  writeOps(writer, results)
  if (conflict === undefined) return
  writer.varint(conflict.index)
  writeRecord(writer, conflict.current)
}

function readTxn(reader: Reader): TxnDone {
  const flags = reader.u8()
  const revision = reader.varint()
  const done = { succeeded: (flags & 1) !== 0, revision, results: readOps(reader) }
  if ((flags & 2) === 0) return done
  return { ...done, conflict: { index: reader.varint(), current: readRecord(reader) } }
}

function writeOps(writer: Writer, results: readonly OpResult[]): void {
  writer.varint(results.length)
  for (const result of results) writeOp(writer, result)
}

function readOps(reader: Reader): OpResult[] {
  const results: OpResult[] = []
  for (let left = reader.varint(); left > 0; left--) results.push(readOp(reader, reader.u8()))
  return results
}

function writeOp(writer: Writer, result: OpResult): void {
  if ('entry' in result) {
    writer.u8(TAG.get)
    writeRecord(writer, result.entry)
  } else if ('ok' in result) {
    assert(result.ok, 'an increment that failed has no effect')
    writer.u8(TAG.increment)
    writeStored(writer, result.value)
    writer.varint(result.revision)
  } else if ('deleted' in result) {
    writer.u8(TAG.delete)
    writer.u8(result.deleted ? 1 : 0)
    writer.varint(result.revision)
  } else if ('touched' in result) {
    writer.u8(TAG.touch)
    writer.u8(result.touched ? 1 : 0)
    writer.varint(result.revision)
  } else {
    writer.u8(TAG.put)
    writer.varint(result.revision)
  }
}

function readOp(reader: Reader, tag: number): OpResult {
  switch (tag) {
    case TAG.put:
      return { revision: reader.varint() }
    case TAG.delete:
      return { deleted: reader.u8() === 1, revision: reader.varint() }
    case TAG.touch:
      return { touched: reader.u8() === 1, revision: reader.varint() }
    case TAG.increment:
      return { ok: true, value: readNumeric(reader), revision: reader.varint() }
    case TAG.get:
      return { entry: readRecord(reader) }
    default:
      throw new MalformedError(`expected the tag of a result, found ${tag}`, reader.offset - 1)
  }
}

/** Writes 0 for an absent key. Otherwise writes 1, followed by the key, its value and its metadata. */
function writeRecord(writer: Writer, record: RecordView | undefined): void {
  writer.u8(record === undefined ? 0 : 1)
  if (record === undefined) return
  writer.utf8(record.key)
  writeStored(writer, record.value)
  writer.varint(record.revision)
  writer.varint(record.createRevision)
  writer.varint(record.version)
  writer.f64le(record.expiresAt)
}

function readRecord(reader: Reader): RecordView | undefined {
  if (reader.u8() === 0) return undefined
  const key = reader.utf8()
  const value: Stored = readStored(reader)
  return {
    key,
    value,
    revision: reader.varint(),
    createRevision: reader.varint(),
    version: reader.varint(),
    expiresAt: reader.f64le(),
  }
}
