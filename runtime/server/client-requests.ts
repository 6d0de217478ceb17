/**
 * Holds the requests of one client from their arrival until they are answered, and keeps them from exhausting the node.
 * If too many requests are running, or the client does not read its answers, new requests wait in a queue. If these take
 * too much memory, `blocksReading` tells the session to stop reading from the socket.
 *
 * Running requests may be waiting for a later request, such as one that releases a lock. So such "urgent" requests have
 * a separate queue with separate limits, and overtake the others.
 */
import { reusableAbort } from '../../core/base/abort-listeners.ts'
import { MalformedError } from '../../core/codec/bytes.ts'
import { ReadMemory } from '../../engine/calls/read-memory.ts'
import { inMicrotask } from '../../engine/helpers/deferred.ts'
import type { Message } from '../protocol/frames.ts'
import { passesAll } from '../protocol/messages.ts'
import { RequestTable } from '../protocol/request-table.ts'
import { deliver, fail, leaveSharedLimit } from './answers.ts'
import { checkHead, GAVE_UP, type InFlight, isWrite, type Received } from './client-calls.ts'
import { releasesSignal } from './methods.ts'
import { OWN_WAITING_BYTES, RequestQueue } from './request-queue.ts'
import type { SessionParts } from './session-options.ts'

/** The most abort controllers that a node keeps for reuse. Creating one costs more than a read. */
const MAX_SPARE_ABORTS = 4096

type Queue = RequestQueue<Received>

export class ClientRequests {
  readonly #session: SessionParts
  readonly #running = new RequestTable<InFlight>()
  readonly #normal: Queue
  readonly #urgent: Queue
  /** The ids of the writes that wait in `#normal`. Some urgent requests may overtake reads, but not these writes. */
  readonly #waitingWrites = new Set<number>()
  /** The highest id received. A request with a higher id cannot be a duplicate, which saves looking for it. */
  #highestId = 0
  /** The highest id that has started, and the last one received that does not pass all others. See `ClosingNotice`. */
  readonly #closingIds = { lastId: 0, lastOrderedId: 0 }

  /** @param onRoom called when a limit that all clients share has room again. */
  constructor(session: SessionParts, onRoom: () => void) {
    const { requestLimit, urgentLimit, hello } = session.options
    this.#session = session
    this.#normal = new RequestQueue(requestLimit, hello.frameBytes, onRoom)
    this.#urgent = new RequestQueue(urgentLimit, hello.frameBytes, onRoom)
  }

  get hasWaiting(): boolean {
    return this.#normal.hasWaiting || this.#urgent.hasWaiting
  }

  /** Starts or queues a request that has arrived. `bytes` is its size on the wire. */
  add({ id, head, values }: Message, bytes: number): void {
    const { options, output } = this.#session
    if (id > this.#highestId) this.#highestId = id
    else if (this.#running.get(id) !== undefined || this.#normal.has(id) || this.#urgent.has(id))
      throw new MalformedError(`request ${id} is already in flight`, 1)
    const request = { id, head: checkHead(head), values, bytes }
    if (passesAll(request.head, options.hello)) {
      // A renewal must not wait until the client has read its other answers, because its own answer overtakes them.
      if (!this.#urgent.isFull && !output.isSocketFull) return this.#start(request, this.#urgent)
    } else {
      this.#closingIds.lastOrderedId = id
    }
    this.#startOrQueue(request)
  }

  #startOrQueue(request: Received): void {
    const isWriteWaiting = this.#waitingWrites.size > 0
    const isUrgent = this.#session.calls.isUrgent(request.head, isWriteWaiting)
    const queue = isUrgent ? this.#urgent : this.#normal
    if (!queue.hasWaiting && this.#mayStartFrom(queue)) return this.#start(request, queue)
    if (!isUrgent && isWrite(request.head)) this.#waitingWrites.add(request.id)
    queue.push(request)
    this.#startWaitingIn(queue)
  }

  /** Starts as many waiting requests as the limits allow. */
  startWaiting(): void {
    this.#startWaitingIn(this.#urgent)
    this.#startWaitingIn(this.#normal)
  }

  #startWaitingIn(queue: Queue): void {
    while (queue.hasWaiting && this.#mayStartFrom(queue) && !this.#session.output.hasEnded) {
      const request = queue.shift()
      this.#waitingWrites.delete(request.id)
      this.#start(request, queue)
    }
    queue.awaitCapacity()
  }

  #mayStartFrom(queue: Queue): boolean {
    return !queue.isFull && !this.#session.output.blocksRequests
  }

  /** Starts a request, and counts it against the limits of `queue`. */
  #start({ id, head, values, bytes }: Received, queue: Queue): void {
    const { options, output, calls } = this.#session
    const abort = options.spareAborts?.pop() ?? reusableAbort()
    const isCounted = head.method !== 'next'
    // The node compares the field `expected` with the decoded value. Other requests need not decode what they read.
    const keepsEncoded = !('expected' in head)
    const memory = new ReadMemory(options.reads, output, keepsEncoded)
    const { timeoutMs = Infinity } = head
    const dueMs = output.isPaced ? options.clock.monotonicMs() + timeoutMs : Infinity
    const request = { id, abort, dueMs, memory, bytes, queue, isCounted, isLimited: isCounted, head }
    if (id > this.#closingIds.lastId) this.#closingIds.lastId = id
    this.#running.add(request)
    queue.began(bytes, isCounted)
    if (isCounted) queue.limit.begin()

    const onError = (error: unknown): void => fail(this.#session, request, error)
    try {
      calls.run(request, values).then((answer) => deliver(this.#session, request, answer), onError)
    } catch (error) {
      // Fail in a microtask. The end of a request starts the next one, so a series of failures would otherwise recurse.
      inMicrotask(() => onError(error))
    }
  }

  /** Releases what an answered request held. */
  release(request: InFlight): void {
    const { output, iterators } = this.#session
    this.#running.remove(request)
    // The request may have opened an iterator after the connection had ended, which nothing else would close.
    if (output.hasEnded) iterators.closeAll()
    iterators.answered(request.memory)
    this.#recycleAbort(request)
    request.queue.ended(request.bytes, request.isCounted)
    leaveSharedLimit(request)
  }

  #recycleAbort({ abort, head }: InFlight): void {
    const { spareAborts, hello } = this.#session.options
    if (spareAborts === undefined || spareAborts.length >= MAX_SPARE_ABORTS) return
    if (releasesSignal(head, hello) && !abort.signal.aborted) spareAborts.push(abort)
  }

  /** Cancels a request, whether it is running, has an answer that waits, or has not started. */
  cancel(id: number): void {
    this.#running.get(id)?.abort.abort(GAVE_UP)
    this.#session.output.withdraw(id)
    this.#waitingWrites.delete(id)
    if (this.#normal.remove(id) || this.#urgent.remove(id)) this.#session.output.sendCancelled(id)
  }

  /**
   * Whether no more requests have room to wait. Until then the session goes on reading, even if no request can start.
   * Otherwise it would miss urgent requests, cancellations, and the end of the connection.
   *
   * @param unparsedBytes what has arrived, but has not been parsed yet.
   */
  blocksReading(unparsedBytes: number): boolean {
    const { output } = this.#session
    const waitingBytes = this.#normal.waitingBytes + this.#urgent.waitingBytes + unparsedBytes
    if (waitingBytes < OWN_WAITING_BYTES) return false
    // A client that does not read its answers gets no more room than that. But on a paced connection, the answers may
    // be waiting for receipts, which the session has to read.
    if (output.blocksRequests && !output.isPaced) return true
    if (this.#urgent.hasWaiting && !this.#urgent.hasRoomToWait(unparsedBytes)) return true
    return !this.#mayStartFrom(this.#normal) && !this.#normal.hasRoomToWait(unparsedBytes)
  }

  /**
   * Empties the queues for a node that closes, and returns the ids for its `ClosingNotice`. If the urgent request 9 has
   * overtaken request 7, `lastId` is 9, and the client expects an answer to 7 too. So overtaken requests start now,
   * regardless of the limits. The other waiting requests are dropped.
   */
  close(): { readonly lastId: number; readonly lastOrderedId: number } {
    for (const queue of [this.#urgent, this.#normal]) {
      while (queue.firstId < this.#closingIds.lastId) this.#start(queue.shift(), queue)
    }
    this.dropWaiting()
    return { ...this.#closingIds }
  }

  abortReads(reason: Error): void {
    for (const { abort, head } of this.#running.all()) if (!isWrite(head)) abort.abort(reason)
  }

  abortAll(reason: Error): void {
    for (const { abort } of this.#running.all()) abort.abort(reason)
  }

  get hasRunning(): boolean {
    return this.#running.size > 0
  }

  get hasRunningWrites(): boolean {
    return this.#running.all().some(({ head }) => isWrite(head))
  }

  dropWaiting(): void {
    this.#normal.clear()
    this.#urgent.clear()
  }
}
