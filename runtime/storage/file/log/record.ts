/**
 * The records of a segment, and batches: records that are valid only together.
 *
 * A record contains its own offset, and how much of its segment was durable when it was written. Its checksums are seeded with
 * the segment's salt. So bytes from elsewhere, such as a value with a copy of a log, are never taken for a record; and an
 * intact record after a damaged one shows whether the damaged one had been acknowledged. Format:
 * docs/internals/disk-format.md.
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

export const RECORD = { entry: 1, hardState: 2, truncate: 3, commit: 4, seal: 5, close: 6 } as const
const LAST_KIND = RECORD.close

/** The position of the next batch, and what its records state about the data before it. */
export interface Frame {
  /** Seeds every checksum of the segment; random, so that no client can forge a record inside a value. */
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
 * Appends one batch to an empty writer. Returns the chain after it.
 *
 * @param spans receives the span of each entry.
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

/** Marks the segment as full; `sequence` is that of the next one, which is already durable. */
export function writeSeal(writer: Writer, frame: Frame, sequence: number): number {
  return writeRecords(writer, frame, (record) => record(RECORD.seal, () => writer.varint(sequence)))
}

/** Marks the end of a run that was stopped cleanly. */
export function writeClose(writer: Writer, frame: Frame, runId: string): number {
  return writeRecords(writer, frame, (record) => record(RECORD.close, () => writer.utf8(runId)))
}

/**
 * Marks an idle log: everything before is on stable storage, and no write is in progress. It is a closing mark without the id
 * of a run, so it does not count as the closing mark of one.
 */
export function writeIdleMark(writer: Writer, frame: Frame, runId: string): number {
  return writeClose(writer, frame, `rest ${runId}`)
}

type Put = (kind: number, payload: () => void) => void

function writeRecords(writer: Writer, frame: Frame, fill: (record: Put) => void): number {
  const base = writer.length
  let chain = frame.chain
  let count = 0
  const record: Put = (kind, payload) => {
    const at = writer.length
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

/** Fills in the header of the record that begins at `at`, and pads it. Returns the chain after it. */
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

/** The header's checksum covers the payload's, so chaining it chains all. */
function nextChain(chain: number, headerCrc: number): number {
  return (Math.imul(chain, 0x9e3779b1) + headerCrc) >>> 0
}

// ------------------------------------------------------------------------------------------------ reading

/**
 * The header at `at` in `buffer`, which is at `position` in the segment. Undefined if the bytes are not a record that was
 * written at this position with this salt.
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
  truncate(from: Index): void
  entry(entry: Entry, span: RecordSpan): void
  setHardState(state: HardState): void
}

type Pending =
  | { readonly kind: 'truncate'; readonly from: Index }
  | { readonly kind: 'entry'; readonly entry: Entry; readonly span: RecordSpan }
  | { readonly kind: 'hardState'; readonly state: HardState }
  | { readonly kind: 'mark'; readonly mark: Mark }

/** A batch that describes the segment instead of changing the log. */
export type Mark =
  | { readonly kind: 'seal'; readonly sequence: number }
  | { readonly kind: 'close'; readonly runId: string }

/** Collects the records of a segment, and passes a batch on when its commit marker has been read. */
export class BatchReader {
  readonly #salt: number
  readonly #sink: BatchSink
  #pending: Pending[] = []
  #chain = 0
  /** The offset up to which the segment was durable when the last complete batch was written. */
  durable: number
  /** Offset after the last complete batch other than a seal, and the chain at that offset. */
  end: number
  chain = 0
  /** The last complete batch, if it was a mark. */
  mark: Mark | undefined
  /** The highest index of the entries that were read, also in an incomplete batch. */
  maxIndex = 0

  constructor(salt: number, start: number, sink: BatchSink) {
    this.#salt = salt
    this.#sink = sink
    this.end = start
    this.durable = start
  }

  /**
   * Reads the record at `at` in `buffer`, which must contain all of it. False if the checksum of the payload or the commit
   * marker is wrong. Throws a `MalformedError` if the record is intact but unknown to this version.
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
    const record = readPayload(header.kind, reader, span)
    if (record.kind === 'entry') this.maxIndex = Math.max(this.maxIndex, record.entry.index)
    this.#pending.push(record)
    reader.finish()
    this.#chain = nextChain(this.#chain, buffer.readUInt32LE(at))
    return true
  }

  #commit(end: number, durable: number): void {
    this.mark = undefined
    for (const record of this.#pending) {
      if (record.kind === 'entry') this.#sink.entry(record.entry, record.span)
      else if (record.kind === 'truncate') this.#sink.truncate(record.from)
      else if (record.kind === 'hardState') this.#sink.setHardState(record.state)
      else this.mark = record.mark
    }
    this.#pending = []
    // A seal does not count: the next segment was created before it was written, and records the end without it.
    if (this.mark?.kind === 'seal') return
    this.end = end
    this.durable = durable
    this.chain = this.#chain
  }
}

function readPayload(kind: number, reader: Reader, span: RecordSpan): Pending {
  switch (kind) {
    case RECORD.entry:
      return { kind: 'entry', entry: readEntry(reader), span }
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
