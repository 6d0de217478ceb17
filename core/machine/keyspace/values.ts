/**
 * Reads and writes the values of a space (one set of keys). A value is not kept as a JavaScript object. It is kept in
 * its encoded form, called an envelope, with exactly the bytes that it has in the log and in a snapshot. The functions
 * identify a record by its slot, which is its number in columns.ts.
 *
 * An envelope of up to 32 KiB is stored in the arena (arena.ts), which divides buffers, called slabs, into cells. A
 * larger envelope has a `Buffer` of its own, or stays in the buffer of its log entry (see `ownBytes`).
 *
 * Later writes can overwrite or move a cell, so readers get a copy of its bytes, except from `encodedAt`. The bytes of
 * a large value are never modified, so they can be shared.
 *
 * Each write also stores a hash of the key and the value. It goes into the state hash (hash.ts), with which nodes can
 * compare their data.
 */
import type { Writer } from '../../codec/bytes.ts'
import { isPooled } from '../../codec/slabs.ts'
import type { Stored } from '../../codec/index.ts'
import {
  Encoded,
  Packed,
  WORDS_LIMIT_BYTES,
  codeUnitAt,
  hashLong,
  hashWords,
  openEncoded,
  pack,
  storedAt,
} from '../../codec/index.ts'
import { MAX_CELL_BYTES, lengthAt, release, slabAt, startAt, store, storeOver } from './arena.ts'
import type { Columns } from './columns.ts'
import {
  LARGE,
  cellAt,
  createRevisionAt,
  expiresAt,
  keyAt,
  keyHashAt,
  largeAt,
  revisionAt,
  setCell,
  setContent,
  setLarge,
  versionAt,
} from './columns.ts'
import type { RecordView } from '../commands/result.ts'

/** The minimum size of a value that `ownBytes` leaves in its original buffer instead of copying it. */
const MIN_SHARED_BYTES = 256 * 1024
/** Such a value must also fill at least this fraction of the buffer. */
const MIN_USED_SHARE = 0.75
/** Up to this size a loop copies faster than `copy`, which creates an object for each call. */
const LOOP_BYTES = 48

/** A record whose envelope stays valid after later writes. cow-view.ts saves old records in this form. */
export interface RawRecord extends Omit<RecordView, 'value'> {
  readonly envelope: Packed
}

// ---------------------------------------------------------------------------------------------- reading

/**
 * The result of `locateValue`: the envelope is in `valueBuffer`, from offset `from` up to `to`. Use these variables
 * at once, because the next call overwrites them.
 */
let valueBuffer: Buffer
let from = 0
let to = 0

function locateValue(columns: Columns, slot: number): void {
  const cell = cellAt(columns, slot)
  if (cell === LARGE) {
    valueBuffer = largeAt(columns, slot)
    from = 0
    to = valueBuffer.length
  } else {
    const slab = slabAt(columns.arena, cell)
    valueBuffer = slab.bytes
    from = startAt(slab, cell)
    to = from + lengthAt(slab, from)
  }
}

/** Size of a line of the processor's cache, in bytes. */
const LINE_BYTES = 64
/** `loadValue` loads about this many bytes of a value at most. */
const LOADED_BYTES = 256

/**
 * Loads a record's key and the start of its value into the processor's cache, by reading one byte in each cache line. A
 * value outside the arena is not loaded. The result has no meaning. See preload.ts.
 */
export function loadValue(columns: Columns, slot: number): number {
  const key = keyAt(columns, slot)
  const read = codeUnitAt(key, key.length - 1)
  const cell = cellAt(columns, slot)
  if (cell === LARGE) return read
  const slab = slabAt(columns.arena, cell)
  const start = startAt(slab, cell)
  const end = start + Math.min(slab.cellBytes, LOADED_BYTES) - LINE_BYTES / 4
  let sum = read ^ slab.bytes[end]!
  for (let at = start; at < end; at += LINE_BYTES) sum ^= slab.bytes[at]!
  return sum
}

/**
 * Decodes the value, and returns a copy that the reader may change. Throws `MalformedError` if its bytes are invalid.
 */
export function openAt(columns: Columns, slot: number): unknown {
  locateValue(columns, slot)
  return openEncoded(valueBuffer, from, to)
}

/** Returns a copy of the value as a `Stored`, in which an object or an array is still encoded. */
export function valueAt(columns: Columns, slot: number): Stored {
  locateValue(columns, slot)
  return storedAt(valueBuffer, from, to)
}

/** Points at the stored envelope without copying it. The result is valid only until the space changes. */
export function encodedAt(columns: Columns, slot: number): Encoded {
  locateValue(columns, slot)
  return new Encoded(valueBuffer, from, to)
}

/** Size of the envelope. */
export function bytesAt(columns: Columns, slot: number): number {
  locateValue(columns, slot)
  return to - from
}

/** A copy of one record. It shares the bytes of a large value, which are never modified. */
export const recordAt = (columns: Columns, slot: number): RecordView => ({
  key: keyAt(columns, slot),
  value: cellAt(columns, slot) === LARGE ? new Packed(largeAt(columns, slot)) : valueAt(columns, slot),
  revision: revisionAt(columns, slot),
  createRevision: createRevisionAt(columns, slot),
  version: versionAt(columns, slot),
  expiresAt: expiresAt(columns, slot),
})

/** The record without its value. */
export const aboutAt = (columns: Columns, slot: number): Omit<RecordView, 'value'> => ({
  key: keyAt(columns, slot),
  revision: revisionAt(columns, slot),
  createRevision: createRevisionAt(columns, slot),
  version: versionAt(columns, slot),
  expiresAt: expiresAt(columns, slot),
})

/** Like `recordAt`, without decoding the value. */
export const rawAt = (columns: Columns, slot: number): RawRecord => ({
  key: keyAt(columns, slot),
  envelope: envelopeAt(columns, slot),
  revision: revisionAt(columns, slot),
  createRevision: createRevisionAt(columns, slot),
  version: versionAt(columns, slot),
  expiresAt: expiresAt(columns, slot),
})

/** Returns a copy of a small envelope. A large envelope is shared instead, because it is never modified. */
function envelopeAt(columns: Columns, slot: number): Packed {
  if (cellAt(columns, slot) === LARGE) return new Packed(largeAt(columns, slot))
  locateValue(columns, slot)
  return pack(valueBuffer, from, to)
}

/** Appends the record's envelope to `writer`. */
export function writeAt(writer: Writer, columns: Columns, slot: number): void {
  locateValue(columns, slot)
  writer.reserve(to - from)
  if (to - from > LOOP_BYTES) {
    valueBuffer.copy(writer.buffer, writer.length, from, to)
    writer.length += to - from
    return
  }
  const { buffer } = writer
  let at = writer.length
  for (let i = from; i < to; i++) buffer[at++] = valueBuffer[i]!
  writer.length = at
}

// --------------------------------------------------------------------------------------------- changing

/** Stores a value for a record, and sets its hash. Does not release an earlier cell: `overwriteValue` does that. */
export function writeValue(columns: Columns, slot: number, value: Encoded): void {
  const { bytes } = value
  const isSmall = bytes <= MAX_CELL_BYTES
  setCell(columns, slot, isSmall ? store(columns.arena, slot, value.buffer, value.from, bytes) : LARGE)
  if (!isSmall) setLarge(columns, slot, ownBytes(value))
  setContent(columns, slot, contentAt(columns, slot))
}

/** Replaces a record's value. If the new value needs a cell of the same size, it is written over the old value. */
export function overwriteValue(columns: Columns, slot: number, value: Encoded): void {
  const { bytes } = value
  const cell = cellAt(columns, slot)
  const isCell = cell !== LARGE && bytes <= MAX_CELL_BYTES
  if (isCell && storeOver(columns.arena, cell, value.buffer, value.from, bytes)) {
    setContent(columns, slot, contentAt(columns, slot))
    return
  }
  writeValue(columns, slot, value)
  // Release the old cell last, because that may move other values, including the one that was just written.
  if (cell !== LARGE) release(columns.arena, cell)
  // The old value was large. If the new one is large too, `writeValue` has already replaced the buffer.
  else if (bytes <= MAX_CELL_BYTES) setLarge(columns, slot, undefined)
}

export function dropValue(columns: Columns, slot: number): void {
  const cell = cellAt(columns, slot)
  if (cell === LARGE) setLarge(columns, slot, undefined)
  else release(columns.arena, cell)
}

/**
 * Returns the bytes to store for a large value. Normally they are a copy. But a very large value that fills most of its
 * buffer stays in that buffer, because copying it would cost more.
 *
 * That is safe only if the buffer is never overwritten. So the value must be marked as `lasting`, as the bytes of a log
 * entry are. The buffer must also not belong to a pool of reused buffers.
 */
function ownBytes({ buffer, from: start, to: end, bytes, lasting }: Encoded): Buffer {
  const isShared = lasting && bytes >= MIN_SHARED_BYTES && bytes >= buffer.buffer.byteLength * MIN_USED_SHARE
  if (isShared && !isPooled(buffer)) return buffer.subarray(start, end)
  const copy = Buffer.allocUnsafeSlow(bytes)
  buffer.copy(copy, 0, start, end)
  return copy
}

/** Hashes the stored bytes of a value, with the key's hash as the seed. Nodes with the same log get the same result. */
function contentAt(columns: Columns, slot: number): number {
  const seed = keyHashAt(columns, slot)
  const cell = cellAt(columns, slot)
  if (cell === LARGE) return hashLong(seed, largeAt(columns, slot))
  const slab = slabAt(columns.arena, cell)
  const start = startAt(slab, cell)
  const length = lengthAt(slab, start)
  if (length > WORDS_LIMIT_BYTES) return hashLong(seed, slab.bytes.subarray(start, start + length))
  return hashWords(seed, slab.view, start, length)
}
