/**
 * The frames that two nodes exchange. See docs/internals/wire-format.md.
 *
 *   length u32 | crc32 u32 | kind u8 | payload          length: of the payload; crc32: over kind and payload,
 *                                                       seeded with the length; 0 where TLS already checks
 *
 * Each side's stream begins with `MAGIC`. Writing copies no large piece of data: a frame is a list of pieces.
 */
import { ChunkBuffer } from '../system/chunk-buffer.ts'
import { crc32 } from '../../core/codec/crc32.ts'
import { MalformedError, Writer } from '../../core/codec/bytes.ts'

export const MAGIC = Buffer.from('CNCDPEER', 'latin1')

/** The versions of the wire format that this program supports. */
export const WIRE_VERSIONS = { min: 1, max: 1 } as const

/** The largest frame before the two sides know each other. */
export const HANDSHAKE_BYTES = 4096
const HEADER_BYTES = 9
/** Data of at least this length is not copied; copying shorter data costs less than keeping it separate. */
const APART_BYTES = 16 * 1024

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

  frame(kind: number, write?: (writer: Writer) => void): Frame {
    const writer = this.#writer
    writer.u32le(0)
    writer.u32le(0)
    writer.u8(kind)
    try {
      write?.(writer)
    } catch (error) {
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

function checksum([head, ...rest]: readonly Uint8Array[], length: number): number {
  return rest.reduce((sum, piece) => crc32(piece, sum), crc32(head!.subarray(8), length))
}

/** The largest frame that carries a payload of `bytes`: what a limit on payloads allows in all. */
export const frameBytesFor = (bytes: number): number => bytes + HEADER_BYTES

/** Splits incoming data into frames. Holds at most one incomplete frame, and what has arrived with it. */
export class PeerFrameReader {
  /** Maximum size of a frame without its header; raised once the other side is known. */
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

  /** The next complete frame, kind and payload. Throws `MalformedError`. */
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
   * Checks the first bytes. At the first wrong one, the error names the protocol of the other side, if it can
   * be recognized.
   */
  #readMagic(): boolean {
    if (this.#held.length === 0) return false
    const found = this.#held.peek(Math.min(this.#held.length, MAGIC.length)).subarray(0, MAGIC.length)
    if (!found.equals(MAGIC.subarray(0, found.length))) throw new MalformedError(unknownProtocol(found), 0)
    if (found.length < MAGIC.length) return false
    this.#held.take(MAGIC.length)
    this.#hasMagic = true
    return true
  }
}

function unknownProtocol(found: Buffer): string {
  const text = found.toString('latin1')
  if (found[0] === 0x16 || found[0] === 0x15) {
    return 'the other side speaks TLS: give this node the same cluster.secret or cluster.tls'
  }
  if (/^(?:GET|POST|PUT|HEAD|HTTP|OPTIONS|PRI) ?/.test(text)) {
    return 'the other side speaks HTTP: this is the port for peers'
  }
  return 'the other side does not speak the protocol of Concord peers'
}
