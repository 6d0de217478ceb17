/**
 * Turns the bytes of the change log back into objects, for readers of past changes such as watches. recorder.ts writes
 * these bytes, and describes their format. Incomplete or damaged bytes cause a `MalformedError`.
 *
 * The bytes are a sequence of records. The lower three bits of a record's first byte give its kind, and the other bits
 * are flags. A `put`, `touch`, `delete` or `expire` record is one change of a key. A touch changes the key's deadline,
 * which is the time at which it expires, and keeps its value. The other three kinds of record apply to the changes that
 * follow them:
 * - `entry` begins the changes of one Raft log entry, with their times and first revision (the store's write counter);
 * - `caller` says who made the changes;
 * - `data` is a copy of the log entry's data, into which a `put` can point instead of repeating its key and value.
 *
 * `RecordedReader` returns the changes in batches, one for each revision. For example, a transaction that sets two keys
 * gives one batch with two changes. Values stay encoded until a reader accesses them.
 *
 * The change log is stored in blocks. The restore of a backup is not recorded key by key. Instead, a block begins with
 * a "restore mark", which says that any key with a certain prefix may have changed.
 */
import { MalformedError, Reader } from '../codec/bytes.ts'
import { Encoded, type Stored, openEncoded, openedBytes, pack, readEncoded } from '../codec/index.ts'
import { ConcordError } from '../errors.ts'
import { CALLER_FLAG, CHANGE_FLAG, OMITTED, RECORD, RESTORE_MARK, type RestoreMark } from './recorder.ts'

/** All changes of one revision, in the order in which they were made. */
export interface RecordedBatch {
  readonly revision: number
  readonly clusterTime: number
  readonly wallTime: number
  readonly changes: readonly RecordedChange[]
  /**
   * Set if the batch stands for a restore, which may have changed any key with this prefix. Such a batch has no
   * changes, and its times are 0.
   */
  readonly restoredPrefix?: string
}

/** Returns the restore mark at the start of a block, or undefined if the block does not begin with one. */
export function restoreMarkIn(bytes: Uint8Array): RestoreMark | undefined {
  return bytes[0] === RESTORE_MARK ? readRestoreMark(new Reader(bytes)) : undefined
}

function readRestoreMark(reader: Reader): RestoreMark {
  reader.u8()
  const body = new Reader(reader.bytes(reader.varint()))
  return { after: body.varint(), revision: body.varint(), prefix: body.utf8() }
}

interface Caller {
  readonly actor: string | undefined
  readonly requestId: string | undefined
  readonly trace: string | undefined
}

interface EntryHead {
  readonly clusterTime: number
  readonly wallTime: number
}

const NO_CALLER: Caller = { actor: undefined, requestId: undefined, trace: undefined }
const TYPES = ['put', 'touch', 'delete', 'expire'] as const

/** Where an encoded value is in the buffer. `from` is -1 if there is no value. */
interface ByteRange {
  readonly from: number
  readonly to: number
}

const NO_VALUE: ByteRange = { from: -1, to: -1 }
/** Stands for a value that the recorder left out to save room. It looks like `NO_VALUE`, so compare it with `===`. */
const OMITTED_VALUE: ByteRange = { from: -1, to: -1 }

/** Reads the value that a key had before a change, or the placeholder that the recorder wrote instead. */
function readPrevious(reader: Reader): ByteRange {
  const value = readEncoded(reader)
  const isOmitted = value.bytes === OMITTED.length && value.buffer[value.from] === OMITTED[0]
  return isOmitted ? OMITTED_VALUE : value
}

/**
 * One change of a key. Several readers share this object, so it is frozen. If a value is an object, each access decodes
 * a new copy, so that one reader cannot change what another sees.
 */
export class RecordedChange {
  readonly type: (typeof TYPES)[number]
  readonly key: string
  readonly revision: number
  readonly createRevision: number
  readonly version: number
  readonly previousRevision: number
  readonly expiresAt: number | undefined
  readonly actor: string | undefined
  readonly requestId: string | undefined
  readonly trace: string | undefined
  readonly #buffer: Buffer
  readonly #value: ByteRange
  readonly #previous: ByteRange
  /** Caches the decoded `value` if it is a primitive, which readers cannot modify. */
  #opened: unknown

  constructor(
    type: RecordedChange['type'],
    key: string,
    revision: number,
    before: Before,
    deadline: number,
    caller: Caller,
    buffer: Buffer,
    value: ByteRange,
    previous: ByteRange,
  ) {
    const isGone = type === 'delete' || type === 'expire'
    this.type = type
    this.key = key
    this.revision = revision
    this.createRevision = before.createRevision
    this.version = isGone ? before.version : before.version + 1
    this.previousRevision = before.revision
    this.expiresAt = deadline === 0 ? undefined : deadline
    this.actor = caller.actor
    this.requestId = caller.requestId
    this.trace = caller.trace
    this.#buffer = buffer
    this.#value = value
    this.#previous = previous
    Object.freeze(this)
  }

  get value(): unknown {
    if (this.#opened !== undefined) return this.#opened
    const value = open(this.#buffer, this.#kept('value'))
    if (typeof value !== 'object') this.#opened = value
    return value
  }

  get previous(): unknown {
    return open(this.#buffer, this.#kept('previous'))
  }

  /**
   * Returns where a value is. Throws `COMPACTED` if the recorder omitted the value. Returning undefined instead would
   * wrongly tell the reader that the key did not exist.
   */
  #kept(field: 'value' | 'previous'): ByteRange {
    const range = field === 'value' ? this.#value : this.#previous
    if (range !== OMITTED_VALUE) return range
    const { revision } = this
    const [verb, part] = this.type === 'touch' ? ['touched', 'touches'] : ['replaced or removed', 'previous']
    throw new ConcordError(
      'COMPACTED',
      `${field}: the values that revision ${revision} ${verb} were too large to keep. Read the changes without ${part}, or continue after ${revision}`,
      { details: { field, after: revision - 1, oldest: revision } },
    )
  }

  /** A copy of `value` or `previous` that is not decoded. */
  stored(field: 'value' | 'previous'): Stored | undefined {
    const { from, to } = this.#kept(field)
    return from < 0 ? undefined : pack(this.#buffer, from, to)
  }

  get valueBytes(): number {
    return this.#value.to - this.#value.from
  }

  get previousBytes(): number {
    return this.#previous.to - this.#previous.from
  }

  get uncompressedValueBytes(): number {
    return uncompressedBytes(this.#buffer, this.#value)
  }

  get uncompressedPreviousBytes(): number {
    return uncompressedBytes(this.#buffer, this.#previous)
  }
}

const uncompressedBytes = (buffer: Buffer, { from, to }: ByteRange): number =>
  from < 0 ? 0 : openedBytes(new Encoded(buffer, from, to))

const open = (buffer: Buffer, { from, to }: ByteRange): unknown =>
  from < 0 ? undefined : openEncoded(buffer, from, to)

/** The key's state before the change. `revision` and `version` are 0 if the key did not exist. */
interface Before {
  readonly revision: number
  readonly createRevision: number
  readonly version: number
}

/** Reads recorded bytes from their beginning, and returns the changes of one revision at a time. */
export class RecordedReader {
  #reader: Reader
  #entry: EntryHead | undefined
  #caller = NO_CALLER
  /** The revision of the last change or `entry` record. The next change stores only its difference from this. */
  #revision = 0
  /** Revision of the last batch. */
  #read = -1
  /** Where the content of the last `data` record begins in the buffer. -1 if the current log entry has had none yet. */
  #dataAt = -1
  /** @param bytes contains whole entries in its first `length` bytes. */
  constructor(bytes: Buffer, length = bytes.length) {
    this.#reader = new Reader(bytes, 0, length)
  }

  /** The number of bytes that the reader covers, including those that it has already read. */
  get length(): number {
    return this.#reader.end
  }

  /**
   * Lets the reader continue into bytes that were appended after it was created. It keeps its position. `bytes` may be
   * a new, larger buffer that begins with the same bytes.
   */
  extend(bytes: Buffer, length: number): void {
    this.#reader = new Reader(bytes, this.#reader.offset, length)
  }

  /** The changes of the next revision; undefined after the last. */
  next(): RecordedBatch | undefined {
    const { offset, remaining, buffer } = this.#reader
    if (offset === 0 && remaining > 0 && buffer[0] === RESTORE_MARK) return this.#restore()
    const first = this.#readChange()
    if (first === undefined) return undefined
    const { revision } = first
    // Reject revisions that do not rise, because readers rely on that order to find their position.
    if (revision <= this.#read || !Number.isSafeInteger(revision))
      throw new MalformedError(
        `expected a revision above ${this.#read}, found ${revision}`,
        this.#reader.offset,
      )
    this.#read = revision
    const { clusterTime, wallTime } = this.#entry!
    const changes = [first]
    while (this.#isSameRevision()) changes.push(this.#readChange()!)
    return Object.freeze({ revision, clusterTime, wallTime, changes: Object.freeze(changes) })
  }

  #restore(): RecordedBatch {
    const { revision, prefix } = readRestoreMark(this.#reader)
    this.#read = revision
    return { revision, clusterTime: 0, wallTime: 0, changes: [], restoredPrefix: prefix }
  }

  /** Whether the next change belongs to the current batch. Consumes any `caller` and `data` records before it. */
  #isSameRevision(): boolean {
    const reader = this.#reader
    while (reader.remaining > 0) {
      const kind = reader.buffer[reader.offset]! & 7
      if (kind === RECORD.entry) return false
      // The kinds up to `expire` are changes. From its second byte on, a change stores how far its revision is above
      // that of the previous change. So a zero byte there means that both have the same revision.
      if (kind <= RECORD.expire) return reader.buffer[reader.offset + 1] === 0
      this.#head()
    }
    return false
  }

  #readChange(): RecordedChange | undefined {
    while (this.#reader.remaining > 0) {
      if ((this.#reader.buffer[this.#reader.offset]! & 7) <= RECORD.expire) return this.#change()
      this.#head()
    }
    return undefined
  }

  /** Reads an `entry`, `data` or `caller` record, and remembers its content for the changes after it. */
  #head(): void {
    const reader = this.#reader
    const from = reader.offset
    const first = reader.u8()
    const kind = first & 7
    if (kind === RECORD.entry) {
      this.#entry = { clusterTime: reader.f64le(), wallTime: reader.f64le() }
      this.#revision = reader.varint()
      this.#caller = NO_CALLER
      this.#dataAt = -1
    } else if (kind === RECORD.data) {
      this.#dataAt = reader.skip(reader.varint())
    } else if (kind === RECORD.caller) {
      this.#caller = {
        actor: (first & CALLER_FLAG.actor) === 0 ? undefined : reader.utf8(),
        requestId: (first & CALLER_FLAG.requestId) === 0 ? undefined : reader.utf8(),
        trace: (first & CALLER_FLAG.trace) === 0 ? undefined : reader.utf8(),
      }
    } else {
      throw new MalformedError(`expected a change record, found kind ${kind}`, from)
    }
  }

  #change(): RecordedChange {
    const reader = this.#reader
    if (this.#entry === undefined) throw new MalformedError('expected an entry header', reader.offset)
    const first = reader.u8()
    const type = TYPES[first & 7]!
    const revision = this.#revision + reader.varint()
    this.#revision = revision
    const deadline = (first & CHANGE_FLAG.deadline) === 0 ? 0 : reader.f64le()
    const wasThere = (first & CHANGE_FLAG.previous) !== 0
    // The key's earlier revisions are stored as differences from the revision of this change.
    const before = wasThere
      ? {
          revision: revision - reader.varint(),
          createRevision: revision - reader.varint(),
          version: reader.varint(),
        }
      : { revision: 0, createRevision: revision, version: 0 }
    const { buffer } = reader
    if (type !== 'put') {
      const key = reader.utf8()
      const previous = readPrevious(reader)
      // A touch keeps the value, so the one recorded value is both the old and the new one.
      const value = type === 'touch' ? previous : NO_VALUE
      return new RecordedChange(type, key, revision, before, deadline, this.#caller, buffer, value, previous)
    }
    const source = (first & CHANGE_FLAG.inData) === 0 ? reader : this.#inData(reader.varint())
    const key = source.utf8()
    const value = readEncoded(source)
    const previous = wasThere ? readPrevious(reader) : NO_VALUE
    return new RecordedChange(type, key, revision, before, deadline, this.#caller, buffer, value, previous)
  }

  /**
   * Passes over the next change, and tells `visit` where the UTF-8 of its key is in the bytes. Returns false if there is
   * none. It follows the same steps as `#change`, but decodes nothing, and so is several times faster. Do not mix it
   * with `next`.
   */
  visitNextKey(visit: (from: number, length: number) => void): boolean {
    const reader = this.#reader
    while (reader.remaining > 0 && (reader.buffer[reader.offset]! & 7) > RECORD.expire) this.#head()
    if (reader.remaining === 0) return false
    const first = reader.u8()
    const isPut = (first & 7) === RECORD.put
    const wasThere = (first & CHANGE_FLAG.previous) !== 0
    reader.varint()
    if ((first & CHANGE_FLAG.deadline) !== 0) reader.skip(8)
    if (wasThere) for (let field = 0; field < 3; field++) reader.varint()
    const source = isPut && (first & CHANGE_FLAG.inData) !== 0 ? this.#inData(reader.varint()) : reader
    const length = source.varint()
    visit(source.skip(length), length)
    if (isPut && source === reader) readEncoded(reader)
    if (!isPut || wasThere) readEncoded(reader)
    return true
  }

  /** Returns a reader for a put's key and value, which begin at `offset` in the entry's `data` record. */
  #inData(offset: number): Reader {
    const { buffer, offset: end } = this.#reader
    const at = this.#dataAt + offset
    if (this.#dataAt < 0 || at > end) throw new MalformedError('expected an offset inside the entry', end)
    return new Reader(buffer, at, end)
  }
}
