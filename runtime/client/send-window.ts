/**
 * Limits the bytes of the requests that a connection has sent and that are not answered yet. The rest of a burst waits here,
 * in its order. A write that has been sent has an unknown outcome at its deadline; one that is still here certainly has no
 * effect. So a request is sent only while it has time for its answer, and is refused otherwise: as soon as
 * the rate of the answers shows that its turn will come too late.
 */
import { assert } from '../../core/base/assert.ts'
import { decodedBytes } from '../../core/base/to-array.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import type { Clock } from '../../core/ports.ts'
import { Fifo } from '../protocol/fifo.ts'
import { EncodedValue } from '../protocol/frames.ts'
import { DrainRate } from './drain-rate.ts'
import { type ClientRequest, type Reply, late } from './request.ts'
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'

const WINDOW_BYTES = 8 * 1024 * 1024
/** What a request costs the node in addition to its frame. So the window has room for 2048 requests at most. */
const REQUEST_BYTES = 4096
/** The share of its time that a request may wait. The rest is for the node, which has a full window to answer before it. */
const WAITING_SHARE = 2 / 3
/** A new estimate is applied to all requests that wait at most once in this time. */
const RECHECK_MS = 100
/** The shortest wait that is reported to the node. A request with `waitedMs` takes longer to encode. */
const REPORTED_WAIT_MS = 500

export interface Unsent {
  readonly request: ClientRequest
  readonly resolve: (reply: Reply | Promise<never>) => void
}

interface Waiting extends Unsent {
  readonly bytes: number
  readonly sinceMs: number
  /** It is refused from this time on. */
  readonly dueMs: number
  readonly onAbort: () => void
}

export class SendWindow {
  readonly #refuse: (unsent: Unsent, error: Error) => void
  readonly #waiting = new Fifo<Waiting, Waiting>()
  #sentBytes = 0
  /** The part of `#sentBytes` whose callers have given up. */
  #abandonedBytes = 0
  /** Of the current backlog: an earlier one may have had other kinds of calls. */
  #rate = new DrainRate(WINDOW_BYTES)
  #checkedAtMs = -Infinity
  /** Estimated size of the requests that wait. */
  waitingBytes = 0

  /** @param refuse ends the call of a request that was never sent. */
  constructor(refuse: (unsent: Unsent, error: Error) => void) {
    this.#refuse = refuse
  }

  /** The number of requests that wait. */
  get size(): number {
    return this.#waiting.size
  }

  /** Whether a new request may be sent at once. */
  get isOpen(): boolean {
    return this.#sentBytes < WINDOW_BYTES && this.#waiting.size === 0
  }

  /** None of its requests is in flight. */
  get isEmpty(): boolean {
    return this.#sentBytes === 0
  }

  sent(frameBytes: number): void {
    this.#sentBytes += frameBytes + REQUEST_BYTES
  }

  settled(frameBytes: number): void {
    this.#sentBytes -= frameBytes + REQUEST_BYTES
    assert(this.#sentBytes >= this.#abandonedBytes, 'no more bytes are settled than were sent')
  }

  /**
   * Keeps the room of a request that has been settled without an answer, until `heard`. It may still be in the buffer of the
   * socket, which would grow with each failed call while the node hangs.
   */
  abandoned(frameBytes: number): void {
    this.sent(frameBytes)
    this.#abandonedBytes += frameBytes + REQUEST_BYTES
  }

  /** The node has sent something. */
  heard(): void {
    this.#sentBytes -= this.#abandonedBytes
    this.#abandonedBytes = 0
  }

  /** @returns the time at which `refuseDue` has to be called for it; infinite if it was refused. */
  add({ request, resolve }: Unsent, nowMs: number): number {
    const dueMs = nowMs + (request.deadlineMs - nowMs) * WAITING_SHARE
    if (this.size === 0) this.#rate = new DrainRate(WINDOW_BYTES)
    if (nowMs + this.#rate.leastMsFor(this.waitingBytes + this.size * REQUEST_BYTES) > dueMs) {
      this.#refuse({ request, resolve }, this.#tooLate(request))
      return Infinity
    }
    const onAbort = (): void => this.#drop(waiting, new AbortError(request.signal?.reason, 'not-applied'))
    const waiting: Waiting = { request, resolve, sinceMs: nowMs, dueMs, bytes: bytesOf(request), onAbort }
    this.#waiting.push(waiting, waiting)
    this.waitingBytes += waiting.bytes
    addAbortListener(request.signal, onAbort)
    return dueMs
  }

  /** Removes the next request, if there is room for it. */
  take(clock: Clock): Unsent | undefined {
    while (this.#sentBytes < WINDOW_BYTES) {
      const next = this.#waiting.shift()
      if (next === undefined) break
      this.#forget(next)
      const { signal } = next.request
      // The time is read for each, because refusing thousands of requests takes long.
      const nowMs = clock.monotonicMs()
      // The listener of a request in flight has made this room, before the listener of those that wait.
      if (signal?.aborted === true) this.#refuse(next, new AbortError(signal.reason, 'not-applied'))
      else if (next.dueMs <= nowMs) this.#refuse(next, this.#tooLate(next.request))
      else {
        const isEstimateNew = this.#rate.sent(next.bytes + REQUEST_BYTES, nowMs)
        if (isEstimateNew && nowMs - this.#checkedAtMs >= RECHECK_MS) this.refuseDue(nowMs)
        return withWait(next, nowMs)
      }
    }
    return undefined
  }

  /**
   * Refuses the requests that are due, or will be before their turn.
   *
   * @returns the time at which the next request is due; infinite if none waits.
   */
  refuseDue(nowMs: number): number {
    this.#checkedAtMs = nowMs
    let nextMs = Infinity
    let bytesBefore = 0
    for (const waiting of this.#waiting.values()) {
      if (waiting.dueMs <= nowMs + this.#rate.leastMsFor(bytesBefore))
        this.#drop(waiting, this.#tooLate(waiting.request))
      else {
        nextMs = Math.min(nextMs, waiting.dueMs)
        bytesBefore += waiting.bytes + REQUEST_BYTES
      }
    }
    return nextMs
  }

  refuseAll(errorFor: (request: ClientRequest) => Error): void {
    for (const waiting of this.#waiting.values()) this.#drop(waiting, errorFor(waiting.request))
  }

  /** If failed calls fill the window, the node hangs, and making fewer calls would not help. */
  #tooLate(request: ClientRequest): ConcordError {
    return this.#abandonedBytes >= WINDOW_BYTES / 2 ? late(request, 'not-applied') : notInTime()
  }

  #drop(waiting: Waiting, error: Error): void {
    this.#waiting.remove(waiting)
    this.#forget(waiting)
    this.#refuse(waiting, error)
  }

  #forget(waiting: Waiting): void {
    this.waitingBytes -= waiting.bytes
    removeAbortListener(waiting.request.signal, waiting.onAbort)
  }
}

/** Adds the time that an operation has waited here, which the node needs for `CallOrder.joinBacklog`. */
function withWait(waiting: Waiting, nowMs: number): Unsent {
  const { request, resolve, sinceMs } = waiting
  const waitedMs = Math.floor(nowMs - sinceMs)
  if (waitedMs < REPORTED_WAIT_MS || !request.isWrite || request.head.method !== 'operation') return waiting
  return { request: { ...request, head: { ...request.head, waitedMs } }, resolve }
}

/** About the size of its frame, which is written only when the time left is known. */
function bytesOf({ head, values }: ClientRequest): number {
  let bytes = 0
  try {
    bytes += decodedBytes(head)
    for (const value of values)
      bytes += value instanceof EncodedValue ? value.bytes.length : decodedBytes(value)
  } catch {
    // An option that contains itself. Writing the frame reports it.
  }
  return bytes
}

const notInTime = (): ConcordError =>
  new ConcordError(
    'OVERLOADED',
    'earlier calls of this client have left too little time for this one, so it was not sent; make fewer calls at once, or raise timeoutMs',
  )
