/**
 * Records the changes of the users' keys as bytes, in `apply`, where each change is made: the same on every node, for
 * every kind of write (H72). `recorded.ts` decodes them.
 *
 * The entry already contains most of a plain put. So its data is copied once, as a whole, and the record of a put
 * refers to the key and the value in it: copying both for each change would cost several times as much.
 */
import { Writer } from '../codec/bytes.ts'
import { BROTLI } from '../codec/format.ts'
import type { Encoded } from '../codec/index.ts'
import type { Entry } from '../raft/types.ts'
import type { CommandHeader } from './commands/command.ts'
import type { Keyspace } from './keyspace/keyspace.ts'
import { expiresAt, revisionAt } from './keyspace/keyspace.ts'
import { createRevisionAt, keyAt, versionAt } from './keyspace/columns.ts'
import { bytesAt, writeAt } from './keyspace/values.ts'

/** The lower three bits of a record's first byte. Part of the format on disk. */
export const RECORD = { put: 0, touch: 1, delete: 2, expire: 3, entry: 4, data: 5, caller: 6 } as const
/** Flags of a change: a deadline follows; the key existed before; key and value are in the entry's data. */
export const CHANGE_FLAG = { deadline: 8, previous: 16, inData: 32 } as const
/** Flags of a caller: which of its fields are known. */
export const CALLER_FLAG = { actor: 8, requestId: 16, trace: 32 } as const
/** The first byte of a `RestoreMark`. Earlier versions take it for data to which no change refers. COMPAT(data, a02cb9ec) */
export const RESTORE_MARK = RECORD.data | 8

/**
 * Stands for a previous value that was omitted: a compressed value without data, which no encoder writes. Earlier versions
 * read the rest of the change, and fail only if they decode this value. COMPAT(data, 37fcb066)
 */
export const OMITTED: Buffer = Buffer.from([BROTLI, 1, 0])

/** Stands for the changes of a restore, which are not recorded one by one. Only as the first record of a block. */
export interface RestoreMark {
  /** Revision of the store before the restore. */
  readonly after: number
  /** Revision of the restore. */
  readonly revision: number
  /** Any key that starts with this may have changed. */
  readonly prefix: string
}

export function writeRestoreMark(writer: Writer, { after, revision, prefix }: RestoreMark): void {
  const body = new Writer(64)
  body.varint(after)
  body.varint(revision)
  // A prefix that ends inside a surrogate pair has no UTF-8, and the shorter one covers its keys.
  body.utf8(prefix.isWellFormed() ? prefix : prefix.slice(0, -1).toWellFormed())
  writer.u8(RESTORE_MARK)
  writer.varint(body.length)
  writer.bytes(body.take())
}

/**
 * Maximum size of the records of one entry, including the values that it replaces: with 500 values of up to 16 MiB
 * they could exceed the available memory. The same on every node.
 */
const MAX_ENTRY_BYTES = 64 * 1024 * 1024
/**
 * The sizes above which previous values are omitted when an entry's records exceed their limit: first `LARGE_VALUE_BYTES`,
 * and if that is not enough, `SMALL_VALUE_BYTES`. Smaller values stay, because the entry may also have the writes of other
 * callers.
 */
const LARGE_VALUE_BYTES = 4096
const SMALL_VALUE_BYTES = 128

/** Maximum size of a change without its key and values: a byte, a deadline, and four numbers. */
const MAX_HEAD_BYTES = 1 + 8 + 4 * 8

const NO_CALLER = { actor: undefined, requestId: undefined, trace: undefined }
type Caller = Pick<CommandHeader, 'actor' | 'requestId' | 'trace'>

export class Recorder {
  /** Where the records are written. May be replaced between two entries. */
  writer: Writer
  /** The changes of the current entry exceed the limit even without previous values; its records are incomplete. */
  isTooLarge = false
  /** A further limit on the size of an entry's records, above which previous values are omitted. It may change between entries. */
  roomBytes = MAX_ENTRY_BYTES
  /** Number of changes recorded so far. */
  count = 0
  #entry: Entry | undefined
  #clusterTime = 0
  /** Start of the entry's records. */
  #start = 0
  /** Revision of the previous record, or in the entry header. */
  #revision = 0
  #hasHead = false
  #hasData = false
  #mayCopyData = false
  #caller: Caller = NO_CALLER
  /** The size above which previous values are omitted from the current entry. */
  #maxPreviousBytes = Infinity
  /** Where `writer` has the entry's previous values above `SMALL_VALUE_BYTES`. */
  #omittable: { readonly from: number; readonly bytes: number }[] = []

  constructor(writer: Writer) {
    this.writer = writer
  }

  /** Revision of the last recorded change. */
  get revision(): number {
    return this.#revision
  }

  /** Cluster time of the last entry, as it is recorded. */
  get clusterTime(): number {
    return this.#clusterTime
  }

  /**
   * Starts an entry. Nothing is written unless it changes users' keys.
   *
   * @param mayCopyData false if the entry has commands of plugins, whose values must not take up the history.
   */
  begin(entry: Entry, clusterTime: number, mayCopyData: boolean): void {
    this.#mayCopyData = mayCopyData
    this.#entry = entry
    this.#clusterTime = clusterTime
    this.#start = this.writer.length
    this.#hasHead = false
    this.#hasData = false
    this.isTooLarge = false
    this.#maxPreviousBytes = Infinity
    if (this.#omittable.length > 0) this.#omittable = []
  }

  /** Called before the change is made. `slot` is that of the key, or -1. */
  put(
    space: Keyspace,
    slot: number,
    key: string,
    value: Encoded,
    deadline: number,
    revision: number,
    caller: Caller,
  ): void {
    if (!this.#hasRoom()) return
    const inData = this.#mayCopyData && value.lasting && isKeyBefore(value, key)
    if (!this.#hasHead) this.#writeEntryHead(revision)
    if (inData) this.#copyData()
    const flags = inData ? CHANGE_FLAG.inData : 0
    this.#writeChangeHead(RECORD.put | flags, space, slot, deadline, revision, caller)
    const { writer } = this
    if (inData) {
      writer.varint(value.from - key.length - 1)
    } else {
      writer.utf8(key)
      writer.reserve(value.bytes)
      value.buffer.copy(writer.buffer, writer.length, value.from, value.to)
      writer.length += value.bytes
    }
    if (slot >= 0) this.#writePrevious(space, slot)
  }

  /** Called before the change is made. */
  touch(space: Keyspace, slot: number, deadline: number, revision: number, caller: Caller): void {
    if (!this.#hasRoom()) return
    this.#writeChangeHead(RECORD.touch, space, slot, deadline, revision, caller)
    this.writer.utf8(keyAt(space.columns, slot))
    // This value is never omitted, because it is also the value after the change.
    writeAt(this.writer, space.columns, slot)
  }

  /**
   * Called before the key is removed. An expired key has no caller: it expires because of its deadline, not because
   * of the command that found it.
   */
  gone(space: Keyspace, slot: number, type: 'delete' | 'expire', revision: number, caller: Caller): void {
    if (!this.#hasRoom()) return
    const known = type === 'expire' ? NO_CALLER : caller
    this.#writeChangeHead(RECORD[type], space, slot, expiresAt(space, slot), revision, known)
    this.writer.utf8(keyAt(space.columns, slot))
    this.#writePrevious(space, slot)
  }

  #hasRoom(): boolean {
    if (this.writer.length - this.#start > MAX_ENTRY_BYTES) this.isTooLarge = true
    return !this.isTooLarge
  }

  /** Writes the value that a change replaces or removes. */
  #writePrevious({ columns }: Keyspace, slot: number): void {
    const { writer } = this
    const from = writer.length
    const most = this.#maxPreviousBytes
    if (most !== Infinity && bytesAt(columns, slot) > most) writer.bytes(OMITTED)
    else writeAt(writer, columns, slot)
    const bytes = writer.length - from
    if (bytes > SMALL_VALUE_BYTES) this.#omittable.push({ from, bytes })
    const end = this.#start + Math.min(this.roomBytes, MAX_ENTRY_BYTES)
    if (writer.length > end) this.#omitAbove(LARGE_VALUE_BYTES)
    if (writer.length > end) this.#omitAbove(SMALL_VALUE_BYTES)
  }

  /** Omits the entry's previous values above a size: those that have been written, and those that follow. */
  #omitAbove(maxBytes: number): void {
    if (this.#maxPreviousBytes <= maxBytes) return
    this.#maxPreviousBytes = maxBytes
    const { writer } = this
    const { buffer, length } = writer
    const written = this.#omittable
    this.#omittable = []
    // A new buffer releases the large one, and leaves readers the bytes of earlier entries.
    writer.buffer = Buffer.alloc(0)
    writer.length = 0
    let copied = 0
    for (const { from, bytes } of written) {
      writer.bytes(buffer.subarray(copied, from))
      copied = from + bytes
      if (bytes <= maxBytes) this.#omittable.push({ from: writer.length, bytes })
      writer.bytes(bytes <= maxBytes ? buffer.subarray(from, copied) : OMITTED)
    }
    writer.bytes(buffer.subarray(copied, length))
  }

  #writeChangeHead(
    kind: number,
    space: Keyspace,
    slot: number,
    deadline: number,
    revision: number,
    caller: Caller,
  ): void {
    if (!this.#hasHead) this.#writeEntryHead(revision)
    if (caller !== this.#caller) this.#setCaller(caller)
    this.count++
    const { writer } = this
    const isThere = slot >= 0
    writer.reserve(MAX_HEAD_BYTES)
    const { buffer } = writer
    let at = writer.length
    buffer[at++] = kind | (deadline === 0 ? 0 : CHANGE_FLAG.deadline) | (isThere ? CHANGE_FLAG.previous : 0)
    at = writeVarint(buffer, at, revision - this.#revision)
    this.#revision = revision
    if (deadline !== 0) at = buffer.writeDoubleLE(deadline, at)
    if (isThere) {
      at = writeVarint(buffer, at, revision - revisionAt(space, slot))
      at = writeVarint(buffer, at, revision - createRevisionAt(space.columns, slot))
      at = writeVarint(buffer, at, versionAt(space.columns, slot))
    }
    writer.length = at
  }

  /** Writes what all changes of the entry have in common. */
  #writeEntryHead(revision: number): void {
    const { writer } = this
    this.#hasHead = true
    this.#revision = revision
    this.#caller = NO_CALLER
    writer.u8(RECORD.entry)
    writer.f64le(this.#clusterTime)
    writer.f64le(this.#entry!.wallTime)
    writer.varint(revision)
  }

  #copyData(): void {
    if (this.#hasData) return
    this.#hasData = true
    const { data } = this.#entry!
    this.writer.u8(RECORD.data)
    this.writer.varint(data.length)
    this.writer.bytes(data)
  }

  #setCaller(caller: Caller): void {
    const { actor, requestId, trace } = caller
    const before = this.#caller
    this.#caller = caller
    if (actor === before.actor && requestId === before.requestId && trace === before.trace) return
    const { writer } = this
    writer.u8(
      RECORD.caller |
        (actor === undefined ? 0 : CALLER_FLAG.actor) |
        (requestId === undefined ? 0 : CALLER_FLAG.requestId) |
        (trace === undefined ? 0 : CALLER_FLAG.trace),
    )
    if (actor !== undefined) writer.utf8(actor)
    if (requestId !== undefined) writer.utf8(requestId)
    if (trace !== undefined) writer.utf8(trace)
  }
}

/** Like `Writer.varint`, with space already reserved. */
function writeVarint(buffer: Buffer, from: number, value: number): number {
  let at = from
  let rest = value
  while (rest >= 0x80) {
    buffer[at++] = (rest & 0x7f) | 0x80
    rest = rest < 0x80000000 ? rest >>> 7 : Math.floor(rest / 128)
  }
  buffer[at++] = rest
  return at
}

/**
 * Whether an ASCII key, preceded by its length in one byte, stands directly before the value. If as many bytes as the
 * key has characters are below 128, they can only be the whole key: the last byte of any other character is above.
 */
function isKeyBefore({ buffer, from }: Encoded, key: string): boolean {
  const { length } = key
  if (length > 127) return false
  for (let at = from - length; at < from; at++) if (buffer[at]! > 127) return false
  return true
}
