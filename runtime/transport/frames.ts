/**
 * Divides the stream of bytes between two nodes into frames, so that the receiver knows where each unit of data ends.
 * Each side first sends the 8 bytes of `MAGIC`, which identify the protocol. Frames follow, in this layout:
 *
 *   length (4 bytes) | checksum (4 bytes) | kind (1 byte) | payload
 *
 * Numbers are little-endian. `length` counts only the payload. The checksum is a CRC-32 of the kind and the payload,
 * with the length as its initial value, so it covers the length too. With TLS, which already detects damage, it is 0.
 *
 * A payload can have megabytes. To avoid copying those, an outgoing frame is a list of buffers, called pieces. For
 * example, a frame with one log entry of 1 MiB has a piece for the header and the fields before the entry's data, and
 * then the data's own buffer. docs/internals/wire-format.md describes the payloads.
 */
import { ChunkBuffer } from '../system/chunk-buffer.ts'
import { crc32 } from '../../core/codec/crc32.ts'
import { MalformedError, Writer } from '../../core/codec/bytes.ts'

export const MAGIC = Buffer.from('CNCDPEER', 'latin1')

/** The versions of the wire format that this program supports. */
export const WIRE_VERSIONS = { min: 1, max: 1 } as const

/** The largest payload during the handshake, while the other side has not been admitted yet. */
export const HANDSHAKE_BYTES = 4096
const HEADER_BYTES = 9
/** Data of at least this length becomes a piece of its own. Shorter data is cheaper to copy than to keep separate. */
const APART_BYTES = 16 * 1024

/**
 * The kinds of frames. The first four make up the handshake. After it, `message` carries a Raft message, `received`
 * says how many messages have arrived, and `call` and `answer` carry a request and its result.
 */
export const KIND = {
  hello: 1,
  welcome: 2,
  ready: 3,
  refusal: 4,
  ping: 5,
  pong: 6,
  message: 7,
  received: 8,
  call: 9,
  answer: 10,
} as const

export interface Frame {
  readonly pieces: readonly Uint8Array[]
  /** Total size, header included. */
  readonly bytes: number
}

/** A writer that keeps long pieces separate, instead of copying them. */
class GatheringWriter extends Writer {
  #pieces: Uint8Array[] = []

  override bytes(view: Uint8Array): void {
    if (view.length < APART_BYTES) return super.bytes(view)
    if (this.length > 0) this.#pieces.push(this.take())
    this.#pieces.push(view)
  }

  takeAll(): Uint8Array[] {
    const pieces = this.#pieces
    if (this.length > 0) pieces.push(this.take())
    this.#pieces = []
    return pieces
  }
}

/** Builds frames, one at a time. Long data given to it must not change until the frame is sent. */
export class FrameWriter {
  readonly #writer = new GatheringWriter()
  readonly #checksums: boolean

  constructor(checksums: boolean) {
    this.#checksums = checksums
  }

  /** Builds a frame whose payload is what `write` writes. */
  frame(kind: number, write?: (writer: Writer) => void): Frame {
    const writer = this.#writer
    // Leave room for the length and the checksum, which are filled in below.
    writer.u32le(0)
    writer.u32le(0)
    writer.u8(kind)
    try {
      write?.(writer)
    } catch (error) {
      // Discard the partial frame, so that it does not become the beginning of the next one.
      writer.takeAll()
      throw error
    }
    const pieces = writer.takeAll()
    const bytes = pieces.reduce((sum, piece) => sum + piece.length, 0)
    const head = pieces[0] as Buffer
    head.writeUInt32LE(bytes - HEADER_BYTES, 0)
    if (this.#checksums) head.writeUInt32LE(checksum(pieces, bytes - HEADER_BYTES), 4)
    return { pieces, bytes }
  }
}

/** Computes the checksum of a frame's pieces. It skips the first 8 bytes, which hold the length and the checksum. */
function checksum([head, ...rest]: readonly Uint8Array[], length: number): number {
  return rest.reduce((sum, piece) => crc32(piece, sum), crc32(head!.subarray(8), length))
}

/** The size of a whole frame whose payload has `bytes` bytes. */
export const frameBytesFor = (bytes: number): number => bytes + HEADER_BYTES

/** Splits incoming data into frames. Call `push` with each chunk, and then `next` until it returns undefined. */
export class PeerFrameReader {
  /** The largest payload that is accepted. It is raised after the handshake. */
  maxPayloadBytes = HANDSHAKE_BYTES
  readonly #checksums: boolean
  readonly #held = new ChunkBuffer()
  #hasMagic = false

  constructor(checksums: boolean) {
    this.#checksums = checksums
  }

  push(chunk: Buffer): void {
    this.#held.push(chunk)
  }

  /** Returns the next frame, or undefined if it has not fully arrived. Throws `MalformedError` for invalid data. */
  next(): { readonly kind: number; readonly payload: Buffer } | undefined {
    if (!this.#hasMagic && !this.#readMagic()) return undefined
    if (this.#held.length < HEADER_BYTES) return undefined
    const head = this.#held.peek(HEADER_BYTES)
    const length = head.readUInt32LE(0)
    if (length > this.maxPayloadBytes) {
      throw new MalformedError(
        `expected a frame of at most ${this.maxPayloadBytes} bytes, found ${length}`,
        0,
      )
    }
    const end = HEADER_BYTES + length
    if (this.#held.length < end) return undefined
    const frame = this.#held.take(end)
    const expected = this.#checksums ? crc32(frame.subarray(8), length) : 0
    if (frame.readUInt32LE(4) !== expected) throw new MalformedError('a frame does not match its checksum', 4)
    return { kind: frame[8]!, payload: frame.subarray(HEADER_BYTES) }
  }

  /**
   * Consumes `MAGIC`, or returns false if it has not fully arrived. Throws as soon as one byte is wrong. The error
   * names the protocol that the other side speaks, if it can be recognized.
   */
  #readMagic(): boolean {
    if (this.#held.length === 0) return false
    const firstBytes = this.#held.peek(Math.min(this.#held.length, MAGIC.length)).subarray(0, MAGIC.length)
    if (!firstBytes.equals(MAGIC.subarray(0, firstBytes.length)))
      throw new MalformedError(unknownProtocol(firstBytes), 0)
    if (firstBytes.length < MAGIC.length) return false
    this.#held.take(MAGIC.length)
    this.#hasMagic = true
    return true
  }
}

function unknownProtocol(firstBytes: Buffer): string {
  const text = firstBytes.toString('latin1')
  // These bytes begin a TLS handshake and a TLS alert.
  if (firstBytes[0] === 0x16 || firstBytes[0] === 0x15) {
    return 'the other side speaks TLS: give this node the same cluster.secret or cluster.tls'
  }
  if (/^(?:GET|POST|PUT|HEAD|HTTP|OPTIONS|PRI) ?/.test(text)) {
    return 'the other side speaks HTTP: this is the port for peers'
  }
  return 'the other side does not speak the protocol of Concord peers'
}
