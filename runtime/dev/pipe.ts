/**
 * Copies bytes from one socket to another, like `source.pipe(target)`, but can hold them back for a while.
 *
 * `concord dev` runs a trial cluster on one machine, and simulates network failures with a TCP proxy between the nodes
 * (links.ts). Each connection through the proxy has two pipes, one for each direction. The proxy can make a direction
 * "silent". The connection then stays up, but nothing arrives in that direction, not even the end of the stream. When
 * the silence is over, the bytes arrive complete and in order.
 *
 * Bytes also wait while the target's write buffer is full. To bound its memory, a pipe stops reading from the source
 * during a silence, or when too many bytes wait. TCP then makes the sending node wait.
 */
import type { Socket } from 'node:net'

/** A pipe stops reading from its source when it holds this many bytes. */
const HELD_BYTES = 1024 * 1024

/**
 * One direction of a proxy. The pipes of all connections in that direction share the lane, so `isSilent` silences them
 * all. After changing `isSilent`, call `wake` on each pipe.
 */
export class Lane {
  isSilent = false

  pipe(source: Socket, target: Socket): Pipe {
    return new Pipe(source, target, this)
  }
}

export class Pipe {
  readonly #source: Socket
  readonly #target: Socket
  readonly #lane: Lane
  /** The bytes that have been read from the source but not yet written to the target, oldest first. */
  readonly #held: Buffer[] = []
  #heldBytes = 0
  /** Whether the target's write buffer is full. It counts as full until the target emits `drain`. */
  #isFull = false
  #isStopped = false

  constructor(source: Socket, target: Socket, lane: Lane) {
    this.#source = source
    this.#target = target
    this.#lane = lane
    source.on('data', (bytes: Buffer) => {
      this.#held.push(bytes)
      this.#heldBytes += bytes.length
      this.#pump()
    })
    source.on('end', () => {
      this.hasEnded = true
      this.#pump()
    })
    target.on('drain', () => {
      this.#isFull = false
      this.#pump()
    })
  }

  /** Whether the source has reached the regular end of its stream. The pipe may still hold bytes from it. */
  hasEnded = false
  /** Whether all bytes have been written to the target, and the target has been ended too. */
  isDone = false

  /** Makes the pipe act on a change of its lane. For example, it sends the held bytes when a silence is over. */
  wake(): void {
    this.#pump()
  }

  /** Stops writing bytes to the target for good. The caller has to close the sockets. */
  stop(): void {
    this.#isStopped = true
  }

  /** Writes as many held bytes as may pass now, and then pauses or resumes the source. */
  #pump(): void {
    while (!this.#isFull && !this.#isStopped && !this.#lane.isSilent) {
      const bytes = this.take(this.#held)
      if (bytes === undefined) break
      this.#heldBytes -= bytes.length
      this.#isFull = !this.#target.write(bytes)
    }
    if (this.#lane.isSilent || this.#heldBytes >= HELD_BYTES) this.#source.pause()
    else this.#source.resume()
    // If the source has ended, end the target too. Do that once, after the last byte, and not during a silence.
    if (!this.hasEnded || this.#held.length > 0 || this.#lane.isSilent || this.isDone) return
    this.isDone = true
    this.#target.end()
  }

  /**
   * Removes from `chunks` the next bytes to send, and returns them. Returns undefined if there is nothing to send now.
   * Tests override this method to simulate a slow network.
   */
  protected take(chunks: Buffer[]): Buffer | undefined {
    return chunks.shift()
  }
}
