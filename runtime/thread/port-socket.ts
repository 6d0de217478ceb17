/**
 * Makes a `MessagePort` look like a socket, so that an application can talk to a node on a worker thread with the same
 * code that serves network connections. Each thread wraps its end of a `MessageChannel`. This needs no socket file and
 * no address, so it also works for a node that keeps its data only in memory. Only the socket methods that the client
 * and the node use are provided.
 *
 * A socket slows down a writer whose reader does not keep up, but a port would queue messages without a bound. So this
 * file adds flow control. The reading side confirms the bytes that it has received, by sending their number back when
 * its stream asks for more data. The writing side pauses while 8 MiB or more are unconfirmed.
 */
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import type { MessagePort } from 'node:worker_threads'

/** Writing pauses while at least this many bytes are sent but not confirmed. */
const WINDOW_BYTES = 8 * 1024 * 1024
/** The reading side sends a confirmation only when it has at least this many bytes to confirm. */
const CONFIRM_BYTES = WINDOW_BYTES / 8

/** A `Uint8Array` is data. A number confirms that many bytes, counted since the previous confirmation. */
type PortMessage = Uint8Array | number

export const socketOver = (port: MessagePort): Socket => new PortSocket(port) as unknown as Socket

/* oxlint-disable no-underscore-dangle -- the interface of Node.js for implementing a stream */
class PortSocket extends Duplex {
  readonly #port: MessagePort
  /** Sent, and not yet confirmed as read. */
  #sentBytes = 0
  /** Received, and not yet confirmed. */
  #receivedBytes = 0
  /** Set while writing is paused: the callback of the last write. The stream writes nothing more until it is called. */
  #resumeWriting: (() => void) | undefined

  constructor(port: MessagePort) {
    super({ allowHalfOpen: false })
    this.#port = port
    port.on('message', (message: PortMessage) => this.#receive(message))
    // A port emits `close` after its last message, so no data is lost by ending the stream here. No confirmation can
    // come any more, so also release a paused write.
    port.on('close', () => {
      this.push(null)
      this.#confirmed(Infinity)
    })
  }

  ref(): this {
    this.#port.ref()
    return this
  }

  unref(): this {
    this.#port.unref()
    return this
  }

  /**
   * Does nothing, because no idle timeout is needed. The other side is a thread of this process. If it is silent, it is
   * merely busy, and if it ends, the port closes.
   */
  setTimeout(): this {
    return this
  }

  destroySoon(): void {
    this.end(() => this.destroy())
  }

  override _writev(chunks: { readonly chunk: Buffer }[], done: () => void): void {
    // Copy the chunks into one new buffer, and transfer that buffer. A chunk may be a view of a larger buffer, and
    // posting the chunk itself would copy all of the larger buffer.
    const { buffer } = Buffer.allocUnsafeSlow(chunks.reduce((sum, { chunk }) => sum + chunk.length, 0))
    const bytes = new Uint8Array(buffer)
    let at = 0
    for (const { chunk } of chunks) {
      bytes.set(chunk, at)
      at += chunk.length
    }
    this.#sentBytes += at
    this.#port.postMessage(bytes, [buffer])
    if (this.#sentBytes < WINDOW_BYTES) done()
    else this.#resumeWriting = done
  }

  /** The stream calls this when it has room for more data. So a reader that has stopped sends no confirmations. */
  override _read(): void {
    if (this.#receivedBytes < CONFIRM_BYTES) return
    this.#port.postMessage(this.#receivedBytes)
    this.#receivedBytes = 0
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#port.close()
    done(error)
  }

  #receive(message: PortMessage): void {
    if (typeof message === 'number') return this.#confirmed(message)
    this.#receivedBytes += message.length
    this.push(Buffer.from(message.buffer))
  }

  #confirmed(bytes: number): void {
    this.#sentBytes -= bytes
    const resume = this.#resumeWriting
    if (resume === undefined || this.#sentBytes >= WINDOW_BYTES) return
    this.#resumeWriting = undefined
    resume()
  }
}
