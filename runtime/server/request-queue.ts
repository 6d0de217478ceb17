/**
 * Keeps one client from overloading its node. A `RequestQueue` counts the client's running requests and their bytes.
 * When a limit is reached, further requests wait here in their order. The limit may be the client's own, or the
 * `RequestLimit` that all clients share.
 *
 * The waiting requests take memory too, so `hasRoomToWait` limits them as well. Beyond that limit, the client's session
 * stops reading from the socket. client-requests.ts has two of these queues, for normal and for urgent requests,
 * and it starts the requests itself. The limits in this file apply to each of the two kinds separately.
 *
 * Concord's client also limits itself. A "window" is its budget for the requests that it has sent and that are not
 * answered yet (client/send-window.ts). Reads, writes and urgent operations have a window each. The limits here are
 * chosen to fit those windows.
 */
import { Fifo } from '../protocol/fifo.ts'
import type { RequestLimit } from './request-limit.ts'

/**
 * No further request starts while this many are running. This is more than the client's windows for reads and writes
 * hold together. So reads that wait for a write cannot take all the room and keep that write from starting.
 */
const MAX_RUNNING = 5000

/** Each client may have this many bytes of waiting requests, however much the other clients have waiting. */
export const OWN_WAITING_BYTES = 64 * 1024
/**
 * The most bytes of one client's waiting requests. It covers the client's windows for reads and writes, and the
 * requests that open its watches.
 */
const MAX_WAITING_BYTES = 24 * 1024 * 1024
/** The assumed memory of a waiting request, in addition to its size on the wire. */
const REQUEST_BYTES = 256

interface Sized {
  readonly id: number
  /** The size of the request on the wire. */
  readonly bytes: number
}

/** A request that has started. */
export interface Running extends Sized {
  /** What it counts against the shared limit on running writes: either `bytes` or 0. */
  readonly writeBytes: number
  /**
   * The limits on the number of requests in which it takes a place. Its bytes count in any case. After the start, only
   * the queue changes this.
   *
   * - `client-and-node`: the client's own limit, and the one that all clients share. This is the normal case.
   * - `client`: its answer waits to be sent. A client that reads slowly must not hold up the others.
   * - `none`: it is a `next`, which may wait indefinitely for a stream's next page. Iterators have a limit of their own.
   */
  countsIn: 'client-and-node' | 'client' | 'none'
}

export class RequestQueue<Request extends Sized> {
  readonly limit: RequestLimit
  readonly #maxBytes: number
  readonly #onCapacity: () => void
  readonly #waiting = new Fifo<number, Request>()
  #running = 0
  #runningBytes = 0
  #writeBytes = 0
  /**
   * Invariant: this is the sum of `bytes` over `#waiting`. The queue's share of `limit.waitingBytes` is this sum plus
   * `REQUEST_BYTES` for each waiting request.
   */
  waitingBytes = 0

  /**
   * @param maxBytes no further request starts while the running requests have this many bytes together.
   * @param onCapacity called when the shared limit has room again for a request that waits.
   */
  constructor(limit: RequestLimit, maxBytes: number, onCapacity: () => void) {
    this.limit = limit
    this.#maxBytes = maxBytes
    this.#onCapacity = onCapacity
  }

  /** Whether a limit is reached, so that no further request may start. */
  get isFull(): boolean {
    const running = this.#running
    if (running >= MAX_RUNNING || this.#runningBytes >= this.#maxBytes) return true
    return this.limit.isFullFor(running) || this.limit.isFullOfWrites(this.#writeBytes)
  }

  /** Whether no request runs or waits here besides this one. */
  isAlone({ countsIn }: Running): boolean {
    return countsIn !== 'none' && this.#running === 1 && !this.hasWaiting
  }

  get hasWaiting(): boolean {
    return this.#waiting.size > 0
  }

  /** Id of the request that has waited longest; infinite if none waits. */
  get firstId(): number {
    return this.#waiting.values().next().value?.id ?? Infinity
  }

  /**
   * Whether there is room for another waiting request. `arrivedBytes` is how much has been received but not parsed yet.
   */
  hasRoomToWait(arrivedBytes: number): boolean {
    const bytes = this.waitingBytes + arrivedBytes
    if (bytes < OWN_WAITING_BYTES) return true
    return bytes < MAX_WAITING_BYTES && this.limit.waitingBytes + arrivedBytes < this.limit.maxWaitingBytes
  }

  began({ bytes, writeBytes, countsIn }: Running): void {
    this.#runningBytes += bytes
    this.#writeBytes += writeBytes
    this.limit.beginWrite(writeBytes)
    if (countsIn === 'none') return
    this.#running++
    this.limit.begin()
  }

  /** Gives up the request's place in the limit that all clients share, if it has one. */
  leaveSharedLimit(request: Running): void {
    if (request.countsIn !== 'client-and-node') return
    request.countsIn = 'client'
    this.limit.end()
  }

  ended(request: Running): void {
    this.#runningBytes -= request.bytes
    if (request.countsIn !== 'none') this.#running--
    this.#writeBytes -= request.writeBytes
    this.leaveSharedLimit(request)
    this.limit.endWrite(request.writeBytes)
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

  /** Removes a waiting request. Returns false if no request with this id waits. */
  remove(id: number): boolean {
    const request = this.#waiting.remove(id)
    if (request !== undefined) this.#count(-request.bytes, -1)
    return request !== undefined
  }

  /** Registers `onCapacity` with the shared limit, if requests wait and that limit is reached. */
  awaitCapacity(): void {
    if (!this.hasWaiting) return
    if (this.limit.isFullFor(this.#running)) this.limit.await(this.#onCapacity, this.#running)
    if (this.limit.isFullOfWrites(this.#writeBytes)) this.limit.awaitWrites(this.#onCapacity)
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
