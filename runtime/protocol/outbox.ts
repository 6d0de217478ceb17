/**
 * Collects the frames that one side of a connection sends, and writes them to its socket together at the end of the tick. A
 * write costs more than everything else in a call, and no frame waits for another pass of the event loop.
 */
import type { Socket } from 'node:net'
import { atEndOfTick } from '../../core/base/deferred.ts'
import { Writer } from '../../core/codec/bytes.ts'
import type { MessageEncoder } from './encoder.ts'
import { type Message, writeMessage } from './frames.ts'

/** A longer burst is written in parts, so that the other side works on one while this side makes the next. */
const PART_FRAMES = 64
const PART_BYTES = 64 * 1024

export class Outbox {
  readonly #socket: Socket
  readonly #encoder: Pick<MessageEncoder, 'formats'>
  readonly #writer = new Writer(4096)
  /** Frames that a getter of a value has caused in the middle of another frame. They follow that one. */
  readonly #nested: Uint8Array[] = []
  #frames = 0
  #isScheduled = false

  constructor(socket: Socket, encoder: Pick<MessageEncoder, 'formats'>) {
    this.#socket = socket
    this.#encoder = encoder
  }

  /** Bytes that the operating system has not accepted yet. */
  get unsentBytes(): number {
    return this.#writer.length + this.#socket.writableLength
  }

  /**
   * @returns the size of the frame.
   * @throws like `writeMessage`; nothing of the message is sent then.
   */
  send(message: Message, maxBytes: number): number {
    const isNested = this.#writer.busy
    const writer = isNested ? new Writer(256) : this.#writer
    const start = writer.length
    writer.keepsBuffers = this.#encoder.formats.keepsBuffers
    if (!this.#isScheduled) {
      this.#isScheduled = true
      atEndOfTick(this.#onEndOfTick)
    }
    writeMessage(writer, message, maxBytes)
    const bytes = writer.length - start
    if (isNested) this.#nested.push(writer.take())
    else if (++this.#frames >= PART_FRAMES || writer.length >= PART_BYTES || this.#nested.length > 0)
      this.flush()
    return bytes
  }

  readonly #onEndOfTick = (): void => {
    this.#isScheduled = false
    this.flush()
  }

  /** Writes the collected frames now. */
  flush(): void {
    const writer = this.#writer
    if (writer.busy) return
    while (this.#nested.length > 0) writer.bytes(this.#nested.shift()!)
    if (writer.length === 0) return
    this.#frames = 0
    const bytes = writer.take()
    if (this.#socket.writable) this.#socket.write(bytes)
  }
}
