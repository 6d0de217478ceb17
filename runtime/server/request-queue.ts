/** What the requests of one client take of its node, and the requests that wait because they would take more. */
import { Fifo } from '../protocol/fifo.ts'
import type { RequestLimit } from './request-limit.ts'

/**
 * Most requests of one client that run at a time. More than its windows for reads and writes hold (client/send-window.ts), so that
 * reads which wait for a write never keep that write out.
 */
const MAX_RUNNING = 5000

/** Bytes of requests that may wait for each client, whatever waits for the others. */
export const OWN_WAITING_BYTES = 64 * 1024
/** Most bytes of one client that wait: its windows for reads and writes, and the openings of its watches. */
const MAX_WAITING_BYTES = 24 * 1024 * 1024
/** Most memory of the requests that wait for all clients together, beyond `OWN_WAITING_BYTES`. */
const SHARED_WAITING_BYTES = 32 * 1024 * 1024
/** Memory of a request that waits, in addition to its frame. */
const REQUEST_BYTES = 256

interface Sized {
  readonly id: number
  /** Of its frame. */
  readonly bytes: number
}

export class RequestQueue<Request extends Sized> {
  readonly limit: RequestLimit
  readonly #maxBytes: number
  readonly #onCapacity: () => void
  readonly #waiting = new Fifo<number, Request>()
  #running = 0
  #runningBytes = 0
  waitingBytes = 0

  /**
   * @param maxBytes of the requests that run.
   * @param onCapacity called when other clients have made room for a request that waits.
   */
  constructor(limit: RequestLimit, maxBytes: number, onCapacity: () => void) {
    this.limit = limit
    this.#maxBytes = maxBytes
    this.#onCapacity = onCapacity
  }

  /** No further request may run. */
  get isFull(): boolean {
    const running = this.#running
    return running >= MAX_RUNNING || this.#runningBytes >= this.#maxBytes || this.limit.isFullFor(running)
  }

  /** The requests that run, without those that another limit bounds. */
  get running(): number {
    return this.#running
  }

  get hasWaiting(): boolean {
    return this.#waiting.size > 0
  }

  /** Id of the request that has waited longest; infinite if none waits. */
  get firstId(): number {
    return this.#waiting.values().next().value?.id ?? Infinity
  }

  /** Whether a further request may wait, of which this many bytes have arrived. */
  hasRoomToWait(arrivedBytes: number): boolean {
    const bytes = this.waitingBytes + arrivedBytes
    if (bytes < OWN_WAITING_BYTES) return true
    return bytes < MAX_WAITING_BYTES && this.limit.waitingBytes + arrivedBytes < SHARED_WAITING_BYTES
  }

  /** @param isCounted false for a request that another limit bounds. */
  began(bytes: number, isCounted: boolean): void {
    this.#runningBytes += bytes
    if (isCounted) this.#running++
  }

  ended(bytes: number, isCounted: boolean): void {
    this.#runningBytes -= bytes
    if (isCounted) this.#running--
  }

  has(id: number): boolean {
    return this.#waiting.has(id)
  }

  push(request: Request): void {
    this.#waiting.push(request.id, request)
    this.#count(request.bytes, 1)
  }

  /** Removes the request that has waited longest. There must be one. */
  shift(): Request {
    const request = this.#waiting.shift()!
    this.#count(-request.bytes, -1)
    return request
  }

  /** False if no such request waits. */
  remove(id: number): boolean {
    const request = this.#waiting.remove(id)
    if (request !== undefined) this.#count(-request.bytes, -1)
    return request !== undefined
  }

  /** Asks for `onCapacity`, if the limit of all clients is the reason why requests wait. */
  awaitCapacity(): void {
    if (this.hasWaiting && this.limit.isFullFor(this.#running))
      this.limit.await(this.#onCapacity, this.#running)
  }

  /** Drops the requests that wait. */
  clear(): void {
    this.#count(-this.waitingBytes, -this.#waiting.size)
    this.#waiting.clear()
    this.limit.forget(this.#onCapacity)
  }

  #count(bytes: number, requests: number): void {
    this.waitingBytes += bytes
    this.limit.waitingBytes += bytes + requests * REQUEST_BYTES
  }
}
