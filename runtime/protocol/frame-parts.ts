/**
 * Splits a large frame into parts, between which other frames can be sent (see pacer.ts), and joins the parts again.
 * Each part is itself a frame:
 *
 *   length (u32, little-endian) | `PART_KIND` (u8) | mark (u8) | bytes
 *
 * Together, the bytes of the parts make up the large frame without its length. Only one frame is in parts at a time.
 */
import { MalformedError, type Writer } from '../../core/codec/bytes.ts'

/** The size of the field with which every frame begins. */
export const LENGTH_BYTES = 4
/** No kind of message (`KIND` in frames.ts) has this number. */
export const PART_KIND = 9
/** The least size of any part but the last. A flood of tiny parts would take far more memory than their bytes. */
export const MIN_PART_BYTES = 16 * 1024
/** Well below the lowest limit on the size of a frame. */
export const MAX_PART_BYTES = 512 * 1024
/** `withdrawn` says that the rest of the frame will not come. */
const MARK = { more: 0, last: 1, withdrawn: 2 } as const
/** The kind and the mark. */
const HEADER_BYTES = 2

/** Appends the fields that precede the bytes of a part. */
export function writePartHeader(writer: Writer, bytes: number, isLast: boolean): void {
  writeHeader(writer, isLast ? MARK.last : MARK.more, bytes)
}

export function writeWithdrawal(writer: Writer): void {
  writeHeader(writer, MARK.withdrawn, 0)
}

function writeHeader(writer: Writer, mark: number, bytes: number): void {
  writer.u32le(HEADER_BYTES + bytes)
  writer.u8(PART_KIND)
  writer.u8(mark)
}

/** Collects the parts of a frame as they arrive. */
export class FrameParts {
  #parts: Uint8Array[] = []
  heldBytes = 0

  /**
   * Takes a part without its length field. Returns the whole frame if this was its last part.
   *
   * @throws `MalformedError` - also if the whole frame exceeds `maxBytes`.
   */
  add(part: Uint8Array, maxBytes: number): Uint8Array | undefined {
    const mark = part[1]
    const bytes = part.subarray(HEADER_BYTES)
    const isSound =
      mark === MARK.more ? bytes.length >= MIN_PART_BYTES : mark === MARK.last || mark === MARK.withdrawn
    if (!isSound) throw new MalformedError('expected a part of a frame', 1)
    this.#parts.push(bytes)
    this.heldBytes += bytes.length
    if (this.heldBytes > maxBytes) throw frameTooLong(this.heldBytes, maxBytes)
    if (mark === MARK.more) return undefined
    const frame = mark === MARK.last ? Buffer.concat(this.#parts) : undefined
    this.#parts = []
    this.heldBytes = 0
    return frame
  }
}

export const frameTooLong = (bytes: number, maxBytes: number): MalformedError =>
  new MalformedError(`expected a frame of at most ${maxBytes} bytes, found ${bytes}`, 0)
