/** What the requests of one client take of its node, and the requests that wait because they would take more. */
import { Fifo } from '../protocol/fifo.ts'
import type { RequestLimit } from './request-limit.ts'

/**
 * Most requests of one client that run at a time. More than both of its windows hold (client/send-window.ts), so that
 * reads which wait for a write never keep that write out.
 */
const MAX_RUNNING = 5000

interface Sized {
  readonly id: number
  /** Of its frame. */
  readonly bytes: number
}

export class RequestQueue<Request extends Sized> {
  readonly #limit: RequestLimit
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
    this.#limit = limit
    this.#maxBytes = maxBytes
    this.#onCapacity = onCapacity
  }

  /** No further request may run. */
  get isFull(): boolean {
    const running = this.#running
    return running >= MAX_RUNNING || this.#runningBytes >= this.#maxBytes || this.#limit.isFullFor(running)
  }

  get hasWaiting(): boolean {
    return this.#waiting.size > 0
  }

  /** @param isCounted false for a request that waits for a record of a stream: streams have a limit of their own. */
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
    this.waitingBytes += request.bytes
  }

  /** Removes the request that has waited longest. There must be one. */
  shift(): Request {
    const request = this.#waiting.shift()!
    this.waitingBytes -= request.bytes
    return request
  }

  /** False if no such request waits. */
  remove(id: number): boolean {
    const request = this.#waiting.remove(id)
    this.waitingBytes -= request?.bytes ?? 0
    return request !== undefined
  }

  /** Asks for `onCapacity`, if the limit of all clients is the reason why requests wait. */
  awaitCapacity(): void {
    if (this.hasWaiting && this.#limit.isFullFor(this.#running))
      this.#limit.await(this.#onCapacity, this.#running)
  }

  /** Drops the requests that wait. */
  clear(): void {
    this.#waiting.clear()
    this.waitingBytes = 0
    this.#limit.forget(this.#onCapacity)
  }
}
