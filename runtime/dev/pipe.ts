/**
 * One direction of one connection through a link (links.ts): what comes in goes out in order, and waits
 * while the lane is silent or the target is full. What waits is bounded; beyond that
 * the source is not read, and its own sender waits.
 */
import type { Socket } from 'node:net'

/** Most bytes that wait for one direction of one connection. */
const HELD_BYTES = 1024 * 1024

/** The state of one direction, for all connections. */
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
  readonly #held: Buffer[] = []
  #heldBytes = 0
  /** The target accepts no more at present. */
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

  /** The source has ended. */
  hasEnded = false
  /** The end has been passed on to the target. */
  isDone = false

  /** Something about the lane has changed. */
  wake(): void {
    this.#pump()
  }

  stop(): void {
    this.#isStopped = true
  }

  #pump(): void {
    while (!this.#isFull && !this.#isStopped && !this.#lane.isSilent) {
      const bytes = this.take(this.#held)
      if (bytes === undefined) break
      this.#heldBytes -= bytes.length
      this.#isFull = !this.#target.write(bytes)
    }
    if (this.#lane.isSilent || this.#heldBytes >= HELD_BYTES) this.#source.pause()
    else this.#source.resume()
    if (!this.hasEnded || this.#held.length > 0 || this.#lane.isSilent || this.isDone) return
    this.isDone = true
    this.#target.end()
  }

  /** Removes from `held` the bytes to send now, if there are any. */
  protected take(held: Buffer[]): Buffer | undefined {
    return held.shift()
  }
}
