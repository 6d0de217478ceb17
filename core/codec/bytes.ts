/**
 * Writes and reads bytes: the basis of every binary format of Concord.
 *
 * A `Writer` fills slabs and hands out parts of them without copying. A `Reader` reads bytes that may be incomplete,
 * wrong or hostile, and throws a `MalformedError` for everything invalid. Neither knows what the bytes mean: formats
 * are defined where they are used, checksums by the storage.
 */
import { isUtf8 } from 'node:buffer'

import { assert } from '../base/assert.ts'
import { codeUnitAt } from './code-units.ts'
import type { SlabPool } from './slabs.ts'

const SLAB_BYTES = 64 * 1024
const LARGE_SLAB_BYTES = 1024 * 1024
/**
 * Space for lengths that are inserted before data already written, so that a large message is not copied for a few
 * bytes.
 */
const SPARE_BYTES = 1024
/** The rest of a slab is used for the next message if it has at least this size. */
const MIN_REST_BYTES = 512
const MAX_VARINT_BYTES = 8
/** Up to this many bytes or characters, a loop is faster than a call out of JavaScript. */
const FEW = 42
const NO_SLAB = Buffer.allocUnsafeSlow(0)

/** Bytes that do not have the expected format. The message says where, and what was expected there. */
export class MalformedError extends Error {
  override readonly name: string = 'MalformedError'
  /** Offset in the bytes being read. */
  readonly offset: number

  constructor(problem: string, offset: number) {
    super(`malformed bytes at offset ${offset}: ${problem}`)
    this.offset = offset
  }
}

/**
 * Bytes with a version, kind or tag above those that this build knows. If their checksum is correct, a newer version has
 * written them, and they are not damaged.
 */
export class NewerFormatError extends MalformedError {
  override readonly name: string = 'NewerFormatError'
  readonly problem: string

  constructor(problem: string, offset: number) {
    super(problem, offset)
    this.problem = problem
  }
}

/** Ends the messages about such bytes. */
export const NEEDS_NEWER_VERSION = 'The data is not damaged; a newer version of Concord can read it'

/** The error for a number that identifies a format or a kind, and is none of those up to `newest`. */
export const unknownFormat = (
  problem: string,
  offset: number,
  found: number,
  newest: number,
): MalformedError => new (found > newest ? NewerFormatError : MalformedError)(problem, offset)

/** The message that is being built exceeds its limit. */
export class OutgrownError extends Error {
  override readonly name = 'OutgrownError'
}

/**
 * Builds one message after another. `buffer` begins with the current message, `length` bytes long so far;
 * both may be used directly after `reserve`. A position is an offset from the start of the message.
 */
export class Writer {
  buffer: Buffer
  length = 0
  /**
   * True while user code may run in the middle of a message (a getter of a value that is being encoded). Code that
   * shares the writer must not start another message then.
   */
  busy = false
  /** A message stops growing when it is longer than this: memory is limited to about this size plus the last part. */
  limit = Infinity
  /**
   * Whether all readers of the messages can tell a `Buffer` from another `Uint8Array`; earlier versions cannot.
   * COMPAT(wire, b806cff)
   */
  keepsBuffers = false
  /** Set when a `Buffer` was encoded; cleared by the caller that wants to know. */
  metBuffer = false
  /** Minimum size of the next slab. */
  #slabBytes = SLAB_BYTES
  readonly #pool: SlabPool | undefined

  /**
   * @param capacityBytes of the first slab; 0: allocated when the first byte is written.
   * @param pool provides the slabs for messages that fit into one. Such a message is valid only while it is held.
   */
  constructor(capacityBytes = 0, pool?: SlabPool) {
    this.#pool = pool
    this.buffer = capacityBytes === 0 ? NO_SLAB : Buffer.allocUnsafeSlow(capacityBytes)
  }

  /** Makes space for `n` more bytes; afterwards `buffer[length .. length + n)` may be written. */
  reserve(n: number): void {
    if (this.length + n > this.buffer.length) this.#grow(n)
  }

  #grow(n: number): void {
    if (this.length > this.limit) throw new OutgrownError(`a message is longer than ${this.limit} bytes`)
    const doubled = Math.min(this.length * 2, this.limit + SPARE_BYTES)
    const larger =
      this.#pool !== undefined && this.length + n <= this.#pool.slabBytes
        ? this.#pool.next()
        : Buffer.allocUnsafeSlow(Math.max(this.#slabBytes, doubled, this.length + n + SPARE_BYTES))
    this.buffer.copy(larger, 0, 0, this.length)
    this.buffer = larger
  }

  u8(value: number): void {
    this.reserve(1)
    this.buffer[this.length++] = value
  }

  u32le(value: number): void {
    this.reserve(4)
    this.length = this.buffer.writeUInt32LE(value, this.length)
  }

  f64le(value: number): void {
    this.reserve(8)
    this.length = this.buffer.writeDoubleLE(value, this.length)
  }

  /** An integer from 0 to 2^53 - 1 in groups of seven bits, lowest first (LEB128), in as few bytes as possible. */
  varint(value: number): void {
    this.reserve(MAX_VARINT_BYTES)
    const { buffer } = this
    let at = this.length
    let rest = value
    while (rest >= 0x80) {
      buffer[at++] = (rest & 0x7f) | 0x80
      rest = rest < 0x80000000 ? rest >>> 7 : Math.floor(rest / 128)
    }
    buffer[at++] = rest
    this.length = at
  }

  /** The bytes as they are, without a length. */
  bytes(view: Uint8Array): void {
    const { length } = view
    this.reserve(length)
    if (length > FEW) this.buffer.set(view, this.length)
    else for (let at = 0; at < length; at++) this.buffer[this.length + at] = view[at]!
    this.length += length
  }

  /** Characters up to U+00FF, one byte each, without a length. The caller ensures that there are no others. */
  latin1(text: string): void {
    this.reserve(text.length)
    this.length += this.buffer.write(text, this.length, 'latin1')
  }

  /** A string, preceded by its length in bytes. It must be well-formed, because lone surrogates have no UTF-8 encoding. */
  utf8(text: string): void {
    assert(text.isWellFormed(), 'a string with a lone surrogate has no UTF-8')
    const units = text.length
    this.reserve(units * 3 + MAX_VARINT_BYTES)
    if (units <= FEW) {
      if (this.#shortAscii(text)) return
      // At most 126 bytes: the length takes one byte, so it can be filled in afterwards.
      const bytes = this.buffer.write(text, this.length + 1, 'utf8')
      this.buffer[this.length] = bytes
      this.length += bytes + 1
    } else {
      this.varint(Buffer.byteLength(text, 'utf8'))
      this.length += this.buffer.write(text, this.length, 'utf8')
    }
  }

  /**
   * For most keys, and all of Concord's own names. Returns false, with nothing written, when there are other
   * characters.
   */
  #shortAscii(text: string): boolean {
    const { buffer, length: at } = this
    const units = text.length
    for (let i = 0; i < units; i++) {
      const unit = codeUnitAt(text, i)
      if (unit >= 0x80) return false
      buffer[at + 1 + i] = unit
    }
    buffer[at] = units
    this.length = at + 1 + units
    return true
  }

  /**
   * Inserts a varint of `value` before everything written since `position`, moving it. For lengths that are known
   * only afterwards.
   */
  insertVarint(position: number, value: number): void {
    const end = this.length
    const width = varintBytes(value)
    this.reserve(MAX_VARINT_BYTES)
    const { buffer } = this
    if (end - position > FEW) buffer.copyWithin(position + width, position, end)
    else for (let at = end - 1; at >= position; at--) buffer[at + width] = buffer[at]!
    this.length = position
    this.varint(value)
    this.length = end + width
  }

  /**
   * Makes the byte at `position` the varint of the number of bytes after it. Unlike `insertVarint`, it moves them only if there
   * are more than 127.
   */
  fillLength(position: number): void {
    const bytes = this.length - position - 1
    this.buffer[position] = bytes < 0x80 ? bytes : (bytes & 0x7f) | 0x80
    if (bytes >= 0x80) this.insertVarint(position + 1, Math.floor(bytes / 128))
  }

  /** Discards everything written from `length` on. */
  truncate(length: number): void {
    this.length = length
  }

  /** Returns the message without copying it, and starts the next one after it. Only a pool overwrites the returned bytes. */
  take(): Uint8Array {
    const message = this.buffer.subarray(0, this.length)
    const { length } = this
    const rest = this.buffer.length - length
    // The next message probably has about the same size: in a slab that cannot hold it, it would have to be copied. A
    // new slab is allocated only when another message starts, which most writers never do.
    this.#slabBytes = Math.max(SLAB_BYTES, Math.min(4 * length, LARGE_SLAB_BYTES))
    this.buffer =
      rest >= Math.max(MIN_REST_BYTES, length + (length >> 2)) ? this.buffer.subarray(length) : NO_SLAB
    this.length = 0
    return message
  }
}

/** Bytes as characters U+0000 to U+00FF. Node.js's own method behind `toString('latin1')`, which its types omit. */
export const latin1Of = (bytes: Buffer, from: number, to: number): string =>
  (bytes as Buffer & { latin1Slice(from: number, to: number): string }).latin1Slice(from, to)

/** How many bytes `varint` writes for an integer from 0 to 2^53 - 1. */
export function varintBytes(value: number): number {
  let bytes = 1
  for (let rest = value; rest >= 0x80; rest = Math.floor(rest / 128)) bytes++
  return bytes
}

/**
 * Reads from `offset` up to `end`. Never allocates more than the bytes that it has, whatever lengths they claim.
 * Every method throws `MalformedError`, and then leaves `offset` undefined.
 */
export class Reader {
  readonly buffer: Buffer
  offset: number
  end: number

  constructor(bytes: Uint8Array, offset = 0, end = bytes.length) {
    assert(offset >= 0 && offset <= end && end <= bytes.length, 'a reader stays inside its bytes')
    this.buffer = Buffer.isBuffer(bytes)
      ? bytes
      : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
    this.offset = offset
    this.end = end
  }

  get remaining(): number {
    return this.end - this.offset
  }

  /** Skips `n` bytes and returns their start. */
  skip(n: number): number {
    const from = this.offset
    if (n > this.end - from) {
      throw new MalformedError(`expected ${n} bytes, found ${this.end - from}`, from)
    }
    this.offset = from + n
    return from
  }

  u8(): number {
    if (this.offset >= this.end) throw new MalformedError('expected 1 byte, found 0', this.offset)
    return this.buffer[this.offset++]!
  }

  u32le(): number {
    return this.buffer.readUInt32LE(this.skip(4))
  }

  f64le(): number {
    return this.buffer.readDoubleLE(this.skip(8))
  }

  /** Refuses longer encodings than necessary: each number has exactly one. */
  varint(): number {
    const first = this.u8()
    if (first < 0x80) return first
    const second = this.offset < this.end ? this.buffer[this.offset]! : 0
    // Most commands and values have a length of two bytes.
    if (second > 0 && second < 0x80) {
      this.offset++
      return (first & 0x7f) | (second << 7)
    }
    return this.#longVarint(first)
  }

  #longVarint(first: number): number {
    const from = this.offset - 1
    let value = first & 0x7f
    let scale = 128
    for (let i = 1; i < MAX_VARINT_BYTES; i++) {
      const byte = this.u8()
      value += (byte & 0x7f) * scale
      scale *= 128
      if (byte < 0x80) {
        if (byte === 0 || value > Number.MAX_SAFE_INTEGER) break
        return value
      }
    }
    throw new MalformedError('expected a varint of 0 to 2^53 - 1 in its shortest form', from)
  }

  /** A view of the next `n` bytes, which shares their memory. */
  bytes(n: number): Uint8Array {
    const from = this.skip(n)
    return this.buffer.subarray(from, from + n)
  }

  /** The next `n` bytes as characters U+0000 to U+00FF. */
  latin1(n: number): string {
    const from = this.skip(n)
    return latin1Of(this.buffer, from, from + n)
  }

  /** A string, preceded by its length in bytes. Refuses invalid UTF-8. */
  utf8(): string {
    return this.utf8Text(this.varint())
  }

  /** The next `n` bytes as UTF-8. */
  utf8Text(n: number): string {
    const from = this.skip(n)
    const text = this.buffer.toString('utf8', from, from + n)
    // U+FFFD appears only if the decoder found invalid bytes, or the text itself contains it.
    if (text.includes('\ufffd') && !isUtf8(this.buffer.subarray(from, from + n))) {
      throw new MalformedError('expected UTF-8', from)
    }
    return text
  }

  /** Throws unless everything has been read. */
  finish(): void {
    if (this.offset !== this.end) {
      throw new MalformedError(`${this.end - this.offset} bytes after the end`, this.offset)
    }
  }
}
