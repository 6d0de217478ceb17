/** Removes the first revisions from the records that `recorder.ts` has written, without decoding keys and values. */
import { Reader, Writer } from '../codec/bytes.ts'
import { readEncoded } from '../codec/index.ts'
import { restoreMarkIn } from './recorded.ts'
import { CALLER_FLAG, CHANGE_FLAG, RECORD, writeRestoreMark } from './recorder.ts'

/** Cluster time and wall time of an entry. */
const TIMES_BYTES = 16

/**
 * The records of the changes after a revision, without any byte of the earlier ones. The data of an entry may have several
 * revisions, so it is left out, and each put gets its key and value.
 */
export function recordedAfter(bytes: Uint8Array, after: number): Buffer {
  const writer = new Writer()
  const mark = restoreMarkIn(bytes)
  if (mark !== undefined && mark.revision > after)
    writeRestoreMark(writer, { ...mark, after: Math.max(mark.after, after) })
  const reader = new Reader(bytes)
  let revision = 0
  let writtenRevision = 0
  let dataAt = 0
  // The times of the entry, and the record of the caller, until a change that is kept needs them.
  let times: Uint8Array | undefined
  let caller: Uint8Array | undefined
  while (reader.remaining > 0) {
    const from = reader.offset
    const first = reader.u8()
    const kind = first & 7
    if (kind === RECORD.entry) {
      times = reader.bytes(TIMES_BYTES)
      revision = reader.varint()
      caller = undefined
    } else if (kind === RECORD.data) {
      dataAt = reader.skip(reader.varint())
    } else if (kind === RECORD.caller) {
      for (const flag of Object.values(CALLER_FLAG)) if ((first & flag) !== 0) reader.skip(reader.varint())
      caller = bytes.subarray(from, reader.offset)
    } else {
      revision += reader.varint()
      const parts = partsOfChange(reader, first, dataAt)
      if (revision <= after) continue
      if (times !== undefined) {
        writer.u8(RECORD.entry)
        writer.bytes(times)
        writer.varint(revision)
        writtenRevision = revision
      }
      if (caller !== undefined) writer.bytes(caller)
      writer.u8(first & ~CHANGE_FLAG.inData)
      writer.varint(revision - writtenRevision)
      for (const part of parts) writer.bytes(part)
      writtenRevision = revision
      times = caller = undefined
    }
  }
  return Buffer.from(writer.take())
}

/** Reads the rest of a change after its revision: its numbers, its key with a value, and the value that a put replaced. */
function partsOfChange(reader: Reader, first: number, dataAt: number): Uint8Array[] {
  const { buffer, offset: from } = reader
  const wasThere = (first & CHANGE_FLAG.previous) !== 0
  if ((first & CHANGE_FLAG.deadline) !== 0) reader.f64le()
  for (let left = wasThere ? 3 : 0; left > 0; left--) reader.varint()
  const numbers = buffer.subarray(from, reader.offset)
  const source = (first & CHANGE_FLAG.inData) === 0 ? reader : new Reader(buffer, dataAt + reader.varint())
  const keyAt = source.offset
  source.skip(source.varint())
  const parts = [numbers, buffer.subarray(keyAt, readEncoded(source).to)]
  if (!wasThere || (first & 7) !== RECORD.put) return parts
  const previous = readEncoded(reader)
  return [...parts, buffer.subarray(previous.from, previous.to)]
}
