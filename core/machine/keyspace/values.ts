/**
 * The values of a space: exactly the bytes of their envelopes, as in the log and the snapshot. Up to 32 KiB they are
 * in the arena; larger ones have memory of their own, or stay in that of their entry if it contains little else.
 *
 * Reads return copies. A written value is hashed at its final location.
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

const MIN_SHARED_BYTES = 256 * 1024
const MIN_USED_SHARE = 0.75
/** Up to this size a loop copies faster than `copy`, which creates an object for each call. */
const LOOP_BYTES = 48

/** A record with its value in bytes of its own, saved for a view that is being read. */
export interface RawRecord extends Omit<RecordView, 'value'> {
  readonly envelope: Packed
}

// ---------------------------------------------------------------------------------------------- reading

/** Position of the value that was looked up last. Read immediately; never leaves this file. */
let found: Buffer
let from = 0
let to = 0

function locateValue(columns: Columns, slot: number): void {
  const cell = cellAt(columns, slot)
  if (cell === LARGE) {
    found = largeAt(columns, slot)
    from = 0
    to = found.length
  } else {
    const slab = slabAt(columns.arena, cell)
    found = slab.bytes
    from = startAt(slab, cell)
    to = from + lengthAt(slab, from)
  }
}

/** Size of a line of the processor's cache, in bytes. */
const LINE_BYTES = 64
/** Values up to this size are loaded completely. */
const LOADED_BYTES = 256

/** Reads each line of a small value, and its key; see preload.ts. */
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

/** The decoded value: a copy for the reader. Throws `MalformedError` when its bytes are invalid. */
export function openAt(columns: Columns, slot: number): unknown {
  locateValue(columns, slot)
  return openEncoded(found, from, to)
}

export function valueAt(columns: Columns, slot: number): Stored {
  locateValue(columns, slot)
  return storedAt(found, from, to)
}

/** The envelope in place: valid until the space changes. */
export function encodedAt(columns: Columns, slot: number): Encoded {
  locateValue(columns, slot)
  return new Encoded(found, from, to)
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

/** Large bytes are shared: they are never modified. */
function envelopeAt(columns: Columns, slot: number): Packed {
  if (cellAt(columns, slot) === LARGE) return new Packed(largeAt(columns, slot))
  locateValue(columns, slot)
  return pack(found, from, to)
}

/** Appends the envelope. */
export function writeAt(writer: Writer, columns: Columns, slot: number): void {
  locateValue(columns, slot)
  writer.reserve(to - from)
  if (to - from > LOOP_BYTES) {
    found.copy(writer.buffer, writer.length, from, to)
    writer.length += to - from
    return
  }
  const { buffer } = writer
  let at = writer.length
  for (let i = from; i < to; i++) buffer[at++] = found[i]!
  writer.length = at
}

// --------------------------------------------------------------------------------------------- changing

/** Writes the value of a new row. */
export function writeValue(columns: Columns, slot: number, value: Encoded): void {
  const { bytes } = value
  const isSmall = bytes <= MAX_CELL_BYTES
  setCell(columns, slot, isSmall ? store(columns.arena, slot, value.buffer, value.from, bytes) : LARGE)
  if (!isSmall) setLarge(columns, slot, ownBytes(value))
  setContent(columns, slot, contentAt(columns, slot))
}

/** Replaces the value of a row; in place, when the two have about the same size. */
export function overwriteValue(columns: Columns, slot: number, value: Encoded): void {
  const { bytes } = value
  const cell = cellAt(columns, slot)
  const isCell = cell !== LARGE && bytes <= MAX_CELL_BYTES
  if (isCell && storeOver(columns.arena, cell, value.buffer, value.from, bytes)) {
    setContent(columns, slot, contentAt(columns, slot))
    return
  }
  writeValue(columns, slot, value)
  // The old value is released last, because that may move others, including the one that was just written.
  if (cell !== LARGE) release(columns.arena, cell)
  else if (bytes <= MAX_CELL_BYTES) setLarge(columns, slot, undefined)
}

export function dropValue(columns: Columns, slot: number): void {
  const cell = cellAt(columns, slot)
  if (cell === LARGE) setLarge(columns, slot, undefined)
  else release(columns.arena, cell)
}

/** A large value that is nearly all of the buffer that it came in stays there: copying it to new memory would cost more. */
function ownBytes({ buffer, from: start, to: end, bytes, lasting }: Encoded): Buffer {
  const isShared = lasting && bytes >= MIN_SHARED_BYTES && bytes >= buffer.buffer.byteLength * MIN_USED_SHARE
  if (isShared && !isPooled(buffer)) return buffer.subarray(start, end)
  const copy = Buffer.allocUnsafeSlow(bytes)
  buffer.copy(copy, 0, start, end)
  return copy
}

/** Hash of the value's bytes, which includes that of the key: the same on all nodes with the same log. */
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
