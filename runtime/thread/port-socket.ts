/**
 * A `MessagePort` with those methods of a socket that the client and the node's sessions use. It needs no file and no address,
 * so a node in memory can be reached, too.
 */
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import type { MessagePort } from 'node:worker_threads'

/** A port queues without a bound. Writes wait while this much is unread, as they do for the buffer of a socket. */
const WINDOW_BYTES = 8 * 1024 * 1024
const CONFIRM_BYTES = WINDOW_BYTES / 8

/** Data, or the number of bytes that have been read since the last such number. */
type PortMessage = Uint8Array | number

export const socketOver = (port: MessagePort): Socket => new PortSocket(port) as unknown as Socket

/* oxlint-disable no-underscore-dangle -- the interface of Node.js for implementing a stream */
class PortSocket extends Duplex {
  readonly #port: MessagePort
  /** Sent, and not yet confirmed as read. */
  #sentBytes = 0
  /** Received, and not yet confirmed. */
  #receivedBytes = 0
  /** Completes the write that has filled the window. */
  #resumeWriting: (() => void) | undefined

  constructor(port: MessagePort) {
    super({ allowHalfOpen: false })
    this.#port = port
    port.on('message', (message: PortMessage) => this.#receive(message))
    // After the last message, which is still read.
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

  /** The other side is a thread of this process: silence means that it is busy, and its end closes the port. */
  setTimeout(): this {
    return this
  }

  destroySoon(): void {
    this.end(() => this.destroy())
  }

  override _writev(chunks: { readonly chunk: Buffer }[], done: () => void): void {
    // A copy, because the chunks are views of larger buffers, which a message would copy as a whole.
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
