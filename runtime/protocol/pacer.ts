/**
 * Keeps a slow link from hiding a long queue. The buffers of the operating systems and the network accept megabytes,
 * which a slow link needs many seconds to carry. The renewal of a lock would wait behind them, and so would every later
 * call, even if nobody wanted those bytes any more.
 *
 * So over TCP, each side writes only as much as its `LinkWindow` allows, and holds further frames here, in their order.
 * An urgent frame overtakes them, and a frame whose call has been given up can be withdrawn. A frame that exceeds the
 * room in the window is sent in parts (frame-parts.ts), so the same is possible in the middle of a large frame.
 *
 * The `Outbox` owns the pacer, and does the writing.
 */
import type { Writer } from '../../core/codec/bytes.ts'
import { Fifo } from './fifo.ts'
import {
  LENGTH_BYTES,
  MAX_PART_BYTES,
  MIN_PART_BYTES,
  writePartHeader,
  writeWithdrawal,
} from './frame-parts.ts'
import type { LinkWindow } from './link-window.ts'

/** A part takes at least this share of the window. Parts cost copies, so a fast link should get whole frames. */
const MIN_PART_SHARE = 1 / 4

interface HeldFrame {
  readonly frame: Uint8Array
  /** The id by which the frame can be withdrawn, if it can. */
  readonly id: number | undefined
  /** How much of the frame has been released as parts. */
  releasedBytes: number
}

export class Pacer {
  readonly window: LinkWindow
  readonly #writer: Writer
  readonly #append: (bytes: Uint8Array) => void
  /** The held frames after `#next`. The key is the frame's `id`, or the object itself if it has none. */
  readonly #waiting = new Fifo<number | HeldFrame, HeldFrame>()
  /** The frame that is being sent. Its first parts may have been released. */
  #next: HeldFrame | undefined
  /** Whether the other side still has to be told that a frame of which it has parts is withdrawn. */
  #owesWithdrawal = false
  /** While true, nothing is held. That is needed whenever this side cannot wait for receipts. */
  isSuspended = false
  heldBytes = 0

  /**
   * @param writer has the bytes that the outbox will write next.
   * @param append sends bytes after those of the writer.
   */
  constructor(window: LinkWindow, writer: Writer, append: (bytes: Uint8Array) => void) {
    this.#writer = writer
    this.#append = append
    this.window = window
  }

  /** Whether this many bytes may be written without being held. */
  admits(bytes: number): boolean {
    return this.heldBytes === 0 && (this.isSuspended || this.window.hasRoomFor(bytes))
  }

  hold(frame: Uint8Array, id: number | undefined): void {
    const heldFrame: HeldFrame = { frame, id, releasedBytes: 0 }
    // A faulty client may use an id again while the answer is still held.
    this.#waiting.push(id === undefined || this.#waiting.has(id) ? heldFrame : id, heldFrame)
    this.heldBytes += frame.length
  }

  /** Drops a held frame, so that the other side never handles it. Returns false if no frame with this id is held. */
  withdraw(id: number): boolean {
    const heldFrame = this.#next?.id === id ? this.#next : this.#waiting.remove(id)
    if (heldFrame === undefined) return false
    this.heldBytes -= heldFrame.frame.length - heldFrame.releasedBytes
    if (heldFrame === this.#next) this.#next = undefined
    if (heldFrame.releasedBytes > 0) this.#owesWithdrawal = true
    return true
  }

  /** Passes on as much of the held frames as the window has room for. */
  release(): void {
    if (this.#owesWithdrawal) writeWithdrawal(this.#writer)
    this.#owesWithdrawal = false
    while (this.heldBytes > 0) {
      const roomBytes = this.isSuspended ? Infinity : this.window.roomBytes - this.#writer.length
      if (!this.#releaseNext(roomBytes)) return
    }
  }

  /** Releases the next frame, or a part of it. Returns false if there is too little room for either. */
  #releaseNext(roomBytes: number): boolean {
    const heldFrame = (this.#next ??= this.#waiting.shift()!)
    const { frame, releasedBytes } = heldFrame
    const leastPartBytes = Math.max(MIN_PART_BYTES, this.window.limitBytes * MIN_PART_SHARE)
    if (roomBytes < Math.min(frame.length - releasedBytes, leastPartBytes)) return false
    if (releasedBytes === 0 && frame.length <= roomBytes) {
      heldFrame.releasedBytes = frame.length
      this.#append(frame)
    } else {
      const start = Math.max(releasedBytes, LENGTH_BYTES)
      const part = frame.subarray(start, start + Math.min(roomBytes, MAX_PART_BYTES))
      heldFrame.releasedBytes = start + part.length
      writePartHeader(this.#writer, part.length, heldFrame.releasedBytes === frame.length)
      this.#append(part)
    }
    this.heldBytes -= heldFrame.releasedBytes - releasedBytes
    if (heldFrame.releasedBytes === frame.length) this.#next = undefined
    return true
  }
}
