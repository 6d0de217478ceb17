/**
 * Encodes and decodes the contents of the log's files, called segments, so that recovery can tell complete writes from
 * interrupted or damaged ones. The exact bytes are described in docs/internals/disk-format.md.
 *
 * A record has a header and a payload, such as one Raft entry or the hard state (Raft's term and vote). The chain is a
 * running checksum over the segment's records.
 *
 * A batch is the records of one write. It ends with a commit record, which has nothing to do with Raft's commit index.
 * The commit record states where the batch began, how many other records the batch has, and the chain. A batch counts
 * only if all three values match what was read, so it is read whole or not at all.
 *
 * Each header contains the record's own offset, and its checksums are seeded with the salt, a random number of the
 * segment. So bytes from elsewhere, such as a stored value that holds a copy of a log, are not mistaken for records.
 *
 * Each header also says how much of the segment was durable (on stable storage) when the record was written. Suppose
 * that the record at offset 1000 is unreadable, and a later header says that 2000 bytes were durable. Then the record
 * was once safe on disk and has been damaged since. It is not a write that a crash interrupted.
 */
import { crc32 } from '../../../../core/codec/crc32.ts'
import { MalformedError, NewerFormatError, Reader, type Writer } from '../../../../core/codec/bytes.ts'
import { readEntry, readHardState, writeEntry, writeHardState } from '../../../../core/codec/entry.ts'
import type { LogBatch } from '../../../../engine/ports.ts'
import type { Entry, HardState, Index } from '../../../../core/raft/types.ts'

export const RECORD_HEADER_BYTES = 24
/** Records begin at multiples of this. */
export const RECORD_ALIGNMENT = 8
const RECORD_VERSION = 1

/** The kinds of record, each with the number that stands for it in a header. */
export const RECORD = { entry: 1, hardState: 2, truncate: 3, commit: 4, seal: 5, close: 6 } as const
const LAST_KIND = RECORD.close

/** What the writer must know about a segment in order to encode its next batch. */
export interface Frame {
  /** The seed of the records' checksums. It is random, so that no client can forge a record inside a value. */
  readonly salt: number
  /** Offset of the batch in the segment: the end of the previous batch. */
  readonly start: number
  /** The segment up to this offset is on stable storage. */
  readonly durable: number
  /** Running checksum over the headers of all records of the segment. */
  readonly chain: number
}

export interface RecordHeader {
  readonly kind: number
  readonly version: number
  /** Checksum of the payload and its padding. */
  readonly payloadCrc: number
  readonly payloadBytes: number
  /** The segment was on stable storage up to this offset when the record was written. */
  readonly durable: number
}

/** The offsets at which a record begins and ends in its segment. */
export interface RecordSpan {
  readonly start: number
  readonly end: number
}

export const aligned = (bytes: number): number => Math.ceil(bytes / RECORD_ALIGNMENT) * RECORD_ALIGNMENT

/** Bytes that a record takes in the file. */
export const recordBytes = (payloadBytes: number): number => RECORD_HEADER_BYTES + aligned(payloadBytes)

// ------------------------------------------------------------------------------------------------ writing

/**
 * Encodes one batch into `writer`, which must be empty. Returns the chain after the batch.
 *
 * @param spans receives the offsets of each entry's record in the segment.
 */
export function writeBatch(
  writer: Writer,
  frame: Frame,
  batch: Omit<LogBatch, 'mustSync'>,
  spans: RecordSpan[] = [],
): number {
  return writeRecords(writer, frame, (record) => {
    const { truncateFrom, hardState } = batch
    if (truncateFrom !== undefined) record(RECORD.truncate, () => writer.varint(truncateFrom))
    for (const entry of batch.entries) {
      const start = frame.start + writer.length
      record(RECORD.entry, () => writeEntry(writer, entry))
      spans.push({ start, end: frame.start + writer.length })
    }
    if (hardState !== undefined) record(RECORD.hardState, () => writeHardState(writer, hardState))
  })
}

/** Encodes a seal, which ends a segment. `sequence` is the number of the next segment, which is already durable. */
export function writeSeal(writer: Writer, frame: Frame, sequence: number): number {
  return writeRecords(writer, frame, (record) => record(RECORD.seal, () => writer.varint(sequence)))
}

/**
 * Encodes a closing mark, which says that the node stopped cleanly. `runId` identifies the run that ends here, which is
 * the time from one start of the node to its stop.
 */
export function writeClose(writer: Writer, frame: Frame, runId: string): number {
  return writeRecords(writer, frame, (record) => record(RECORD.close, () => writer.utf8(runId)))
}

/**
 * Encodes an idle mark, which says that everything before it is on stable storage, and that no write is in progress. It
 * is stored as a closing mark with `rest ` before the run's id. That text matches no run, so recovery does not take the
 * mark for a clean stop.
 */
export function writeIdleMark(writer: Writer, frame: Frame, runId: string): number {
  return writeClose(writer, frame, `rest ${runId}`)
}

/** Adds one record to a batch. The callback `payload` writes the payload to the writer. */
type Put = (kind: number, payload: () => void) => void

/** Encodes the records that `fill` adds, followed by the commit record. Returns the chain after the batch. */
function writeRecords(writer: Writer, frame: Frame, fill: (record: Put) => void): number {
  const base = writer.length
  let chain = frame.chain
  let count = 0
  const record: Put = (kind, payload) => {
    const at = writer.length
    // Leave room for the header. It is filled in afterwards, because it has the payload's length and checksum.
    writer.reserve(RECORD_HEADER_BYTES)
    writer.length = at + RECORD_HEADER_BYTES
    payload()
    chain = closeRecord(writer, at, frame, frame.start + at - base, kind, chain)
    count++
  }
  fill(record)
  record(RECORD.commit, () => {
    writer.u32le(frame.start)
    writer.u32le(count)
    writer.u32le(chain)
  })
  return chain
}

/**
 * Completes a record whose payload has just been written: pads the payload, and fills in the header. The record begins
 * at `at` in the writer, and will lie at `position` in the segment. Returns the chain after the record.
 *
 * The header begins with five numbers of 4 bytes: the checksum of the rest of the header, the payload's checksum, the
 * payload's length, `position` and `durable`. Then come one byte for the kind, one for the version, and two zeros.
 */
function closeRecord(
  writer: Writer,
  at: number,
  { salt, durable }: Frame,
  position: number,
  kind: number,
  chain: number,
): number {
  const payloadAt = at + RECORD_HEADER_BYTES
  const payloadBytes = writer.length - payloadAt
  const padding = aligned(payloadBytes) - payloadBytes
  writer.reserve(padding)
  const { buffer } = writer
  buffer.fill(0, writer.length, writer.length + padding)
  writer.length += padding

  buffer.writeUInt32LE(crc32(buffer.subarray(payloadAt, writer.length), salt), at + 4)
  buffer.writeUInt32LE(payloadBytes, at + 8)
  buffer.writeUInt32LE(position, at + 12)
  buffer.writeUInt32LE(durable, at + 16)
  buffer[at + 20] = kind
  buffer[at + 21] = RECORD_VERSION
  buffer.writeUInt16LE(0, at + 22)
  const headerCrc = crc32(buffer.subarray(at + 4, payloadAt), salt)
  buffer.writeUInt32LE(headerCrc, at)
  return nextChain(chain, headerCrc)
}

/**
 * Adds a record to the chain. The header's checksum is enough for this, because the header contains the checksum of the
 * payload.
 */
function nextChain(chain: number, headerCrc: number): number {
  return (Math.imul(chain, 0x9e3779b1) + headerCrc) >>> 0
}

// ------------------------------------------------------------------------------------------------ reading

/**
 * Decodes the record header that begins at `at` in `buffer`. `position` is the offset of that same byte in the segment.
 * Returns undefined unless the bytes are a header that was written at this position with this salt.
 */
export function readRecordHeader(
  buffer: Buffer,
  at: number,
  position: number,
  salt: number,
): RecordHeader | undefined {
  if (buffer.readUInt32LE(at + 12) !== position) return undefined
  const headerCrc = buffer.readUInt32LE(at)
  if (crc32(buffer.subarray(at + 4, at + RECORD_HEADER_BYTES), salt) !== headerCrc) return undefined
  return {
    kind: buffer[at + 20]!,
    version: buffer[at + 21]!,
    payloadCrc: buffer.readUInt32LE(at + 4),
    payloadBytes: buffer.readUInt32LE(at + 8),
    durable: buffer.readUInt32LE(at + 16),
  }
}

export function isKnownRecord({ kind, version }: RecordHeader): boolean {
  return version === RECORD_VERSION && kind >= 1 && kind <= LAST_KIND
}

/** Receives the contents of complete batches, in order. */
export interface BatchSink {
  /**
   * Returns what `entry` gets for an entry that was just read. The entry's data lies in a buffer that is about to be
   * overwritten, so this must copy the data if it is needed later.
   */
  detach?(entry: Entry): Entry
  truncate(from: Index): void
  entry(entry: Entry, span: RecordSpan): void
  setHardState(state: HardState): void
}

/** A decoded record that waits for the commit record of its batch. */
type Pending =
  | { readonly kind: 'truncate'; readonly from: Index }
  | { readonly kind: 'entry'; readonly entry: Entry; readonly span: RecordSpan }
  | { readonly kind: 'hardState'; readonly state: HardState }
  | { readonly kind: 'mark'; readonly mark: Mark }

/** A batch that describes the segment instead of changing the log. */
export type Mark =
  | { readonly kind: 'seal'; readonly sequence: number }
  | { readonly kind: 'close'; readonly runId: string }

/**
 * Takes the records of a segment one by one. It holds them back until their batch's commit record has been read and
 * checked, and then passes them to the sink. So the sink sees nothing of an incomplete batch.
 */
export class BatchReader {
  readonly #salt: number
  readonly #sink: BatchSink
  #pending: Pending[] = []
  /** The chain after the last record that was read. The public `chain` advances only with complete batches. */
  #chain = 0
  /** The offset up to which the segment was durable when the last complete batch was written. */
  durable: number
  /** The offset after the last complete batch. A seal does not count: see `#commit`. */
  end: number
  /** The running checksum of the records before `end`. */
  chain = 0
  /** The last complete batch, if it was a mark. */
  mark: Mark | undefined

  constructor(salt: number, start: number, sink: BatchSink) {
    this.#salt = salt
    this.#sink = sink
    this.end = start
    this.durable = start
  }

  /**
   * Reads the record at `at` in `buffer`, which must contain all of it. `position` is the record's offset in the
   * segment. Returns false if the payload's checksum is wrong, or if a commit record does not match its batch. Throws a
   * `MalformedError` if the record is intact but unknown to this version.
   */
  take(header: RecordHeader, buffer: Buffer, at: number, position: number): boolean {
    const from = at + RECORD_HEADER_BYTES
    const payload = buffer.subarray(from, at + recordBytes(header.payloadBytes))
    if (crc32(payload, this.#salt) !== header.payloadCrc) return false
    if (!isKnownRecord(header)) {
      const isNewer = header.kind > LAST_KIND || header.version > RECORD_VERSION
      const problem = `unknown record kind ${header.kind}, version ${header.version}`
      throw new (isNewer ? NewerFormatError : MalformedError)(problem, 0)
    }
    const reader = new Reader(buffer, from, from + header.payloadBytes)
    if (header.kind === RECORD.commit) {
      const whole =
        reader.u32le() === this.end &&
        reader.u32le() === this.#pending.length &&
        reader.u32le() === this.#chain
      if (!whole) return false
      this.#chain = nextChain(this.#chain, buffer.readUInt32LE(at))
      this.#commit(position + recordBytes(header.payloadBytes), header.durable)
      return true
    }
    const span = { start: position, end: position + recordBytes(header.payloadBytes) }
    const record = readPayload(header.kind, reader, span, this.#sink)
    this.#pending.push(record)
    reader.finish()
    this.#chain = nextChain(this.#chain, buffer.readUInt32LE(at))
    return true
  }

  /** Passes the records of a complete batch to the sink, and notes where the batch ends. */
  #commit(end: number, durable: number): void {
    this.mark = undefined
    for (const record of this.#pending) {
      if (record.kind === 'entry') this.#sink.entry(record.entry, record.span)
      else if (record.kind === 'truncate') this.#sink.truncate(record.from)
      else if (record.kind === 'hardState') this.#sink.setHardState(record.state)
      else this.mark = record.mark
    }
    this.#pending = []
    // Do not count a seal in `end` and `chain`. Recovery compares both values with the copies in the next segment's
    // header, and that header was written before the seal.
    if (this.mark?.kind === 'seal') return
    this.end = end
    this.durable = durable
    this.chain = this.#chain
  }
}

function readPayload(kind: number, reader: Reader, span: RecordSpan, sink: BatchSink): Pending {
  switch (kind) {
    case RECORD.entry: {
      const entry = readEntry(reader)
      return { kind: 'entry', entry: sink.detach?.(entry) ?? entry, span }
    }
    case RECORD.truncate:
      return { kind: 'truncate', from: reader.varint() }
    case RECORD.hardState:
      return { kind: 'hardState', state: readHardState(reader) }
    case RECORD.seal:
      return { kind: 'mark', mark: { kind: 'seal', sequence: reader.varint() } }
    default:
      return { kind: 'mark', mark: { kind: 'close', runId: reader.utf8() } }
  }
}
