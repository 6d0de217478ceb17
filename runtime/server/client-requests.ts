/**
 * Holds the requests of one client from their arrival until they are answered, and keeps them from exhausting the node.
 * If too many requests are running, or the client does not read its answers, new requests wait in a queue. If these take
 * too much memory, `blocksReading` tells the session to stop reading from the socket.
 *
 * Running requests may be waiting for a later request, such as one that releases a lock. So such "urgent" requests have
 * a separate queue with separate limits, and overtake the others.
 *
 * Invariants:
 * - A request is in one place at a time: it waits in `#normal` or `#urgent`, or it is in `#running`.
 * - A running request counts against the limits of its queue, from `#start` until `#onAnswered`.
 */
import { reusableAbort } from '../../core/base/abort-listeners.ts'
import { MalformedError } from '../../core/codec/bytes.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import { ReadMemory } from '../../engine/node/read-memory.ts'
import { inMicrotask } from '../../engine/helpers/deferred.ts'
import type { Message } from '../protocol/frames.ts'
import { passesAll } from '../protocol/messages.ts'
import { RequestTable } from '../protocol/request-table.ts'
import { type AnswerParts, deliver, fail } from './answers.ts'
import {
  checkHead,
  type ClientCalls,
  GAVE_UP,
  type InFlight,
  isWrite,
  type Received,
} from './client-calls.ts'
import { releasesSignal } from './methods.ts'
import { OWN_WAITING_BYTES, RequestQueue } from './request-queue.ts'
import type { ClientSessionOptions } from './session-options.ts'

/** The most abort controllers that a node keeps for reuse. Creating one costs more than a read. */
const MAX_SPARE_ABORTS = 4096
/** More than a client's windows hold, so that cancelling all its calls does not reach it. */
const MAX_UNREAD_CANCELLATIONS = 8192
/** Smaller writes do not count against the shared limit on the bytes of writes, because their number is limited. */
const LARGE_WRITE_BYTES = 1024

const noRoomToWait = (): ConcordError =>
  new ConcordError('OVERLOADED', 'too many requests of clients wait on this node; make fewer calls at once')

type Queue = RequestQueue<Received>

interface RequestParts extends Omit<AnswerParts, 'onAnswered'> {
  readonly options: ClientSessionOptions
  readonly calls: ClientCalls
  /** Called when a limit that all clients share has room again. */
  readonly onSharedRoom: () => void
  /** Called when a request of this client has ended, and so has made room. */
  readonly onOwnRoom: () => void
}

export class ClientRequests {
  readonly #parts: RequestParts & AnswerParts
  readonly #running = new RequestTable<InFlight>()
  readonly #normal: Queue
  readonly #urgent: Queue
  /** The ids of the writes that wait in `#normal`. Some urgent requests may overtake reads, but not these writes. */
  readonly #waitingWrites = new Set<number>()
  /** The highest id received. A request with a higher id cannot be a duplicate, which saves looking for it. */
  #highestId = 0
  /** The highest id that has started, and the last one received that does not pass all others. See `ClosingNotice`. */
  readonly #closingIds = { lastId: 0, lastOrderedId: 0 }
  /**
   * The requests that were cancelled or refused before they started, since the client last had little to read. They
   * have left their queues, but their failures still take memory, so they need a limit of their own.
   */
  #unreadCancellations = 0
  /** These two exist only while the session closes, once `writesAnswered` or `allAnswered` has had to wait. */
  #writesAnswered: PromiseWithResolvers<void> | undefined
  #allAnswered: PromiseWithResolvers<void> | undefined

  constructor(parts: RequestParts) {
    const { requestLimit, urgentLimit, hello } = parts.options
    this.#parts = { ...parts, onAnswered: (request) => this.#onAnswered(request) }
    this.#normal = new RequestQueue(requestLimit, hello.frameBytes, parts.onSharedRoom)
    this.#urgent = new RequestQueue(urgentLimit, hello.frameBytes, parts.onSharedRoom)
  }

  get hasWaiting(): boolean {
    return this.#normal.hasWaiting || this.#urgent.hasWaiting
  }

  /** Starts or queues a request that has arrived. `bytes` is its size on the wire. */
  add({ id, head, values }: Message, bytes: number): void {
    const { options, output, calls } = this.#parts
    if (id > this.#highestId) this.#highestId = id
    else if (this.#running.get(id) !== undefined || this.#normal.has(id) || this.#urgent.has(id))
      throw new MalformedError(`request ${id} is already in flight`, 1)
    const request = { id, head: checkHead(head), values, bytes }
    const overtakesAll = passesAll(request.head, options.hello)
    if (!overtakesAll) this.#closingIds.lastOrderedId = id

    const isWriteWaiting = this.#waitingWrites.size > 0
    const isUrgent = calls.isUrgent(request.head, isWriteWaiting)
    const queue = isUrgent ? this.#urgent : this.#normal
    if (!queue.hasWaiting && this.#mayStartFrom(queue)) return this.#start(request, queue)
    // The renewal of a lock need not wait until the client has read its other answers: its own answer overtakes them.
    if (overtakesAll && !queue.isFull && !output.isSocketFull) return this.#start(request, queue)
    // The session has read on only to find a verdict (see `blocksReading`).
    if (calls.conditions.awaitsVerdict && !queue.hasRoomToWait(0)) return this.#refuse(id, noRoomToWait())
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
    while (queue.hasWaiting && this.#mayStartFrom(queue) && !this.#parts.output.hasEnded) {
      const request = queue.shift()
      this.#waitingWrites.delete(request.id)
      this.#start(request, queue)
    }
    queue.awaitCapacity()
  }

  #mayStartFrom(queue: Queue): boolean {
    return !queue.isFull && !this.#parts.output.blocksRequests
  }

  /** Starts a request, and counts it against the limits of `queue`. */
  #start({ id, head, values, bytes }: Received, queue: Queue): void {
    const { options, output, calls } = this.#parts
    const abort = options.spareAborts?.pop() ?? reusableAbort()
    const countsIn = head.method === 'next' ? 'none' : 'client-and-node'
    // The node compares the field `expected` with the decoded value. Other requests need not decode what they read.
    const keepsEncoded = !('expected' in head)
    const memory = new ReadMemory(options.reads, output, keepsEncoded)
    const { timeoutMs = Infinity } = head
    const dueMs = output.isPaced ? options.clock.monotonicMs() + timeoutMs : Infinity
    // The operation of a plugin may wait for a later request, so it must not keep that one from starting.
    const writeBytes = bytes >= LARGE_WRITE_BYTES && head.method !== 'operation' && isWrite(head) ? bytes : 0
    const request: InFlight = { id, abort, dueMs, memory, bytes, writeBytes, queue, countsIn, head }
    if (id > this.#closingIds.lastId) this.#closingIds.lastId = id
    this.#running.add(request)
    queue.began(request)

    const onError = (error: unknown): void => fail(this.#parts, request, error)
    try {
      calls.run(request, values).then((answer) => deliver(this.#parts, request, answer), onError)
    } catch (error) {
      // Fail in a microtask. The end of a request starts the next one, so a series of failures would otherwise recurse.
      inMicrotask(() => onError(error))
    }
  }

  /** Releases what an answered request held. */
  #onAnswered(request: InFlight): void {
    const { output, iterators } = this.#parts
    this.#running.remove(request)
    // The request may have opened an iterator after the connection had ended, which nothing else would close.
    if (output.hasEnded) iterators.closeAll()
    iterators.answered(request.memory)
    this.#recycleAbort(request)
    request.queue.ended(request)
    this.#parts.onOwnRoom()
    if (this.#running.size === 0) this.#allAnswered?.resolve()
    if (this.#writesAnswered !== undefined && !this.#hasRunningWrites) this.#writesAnswered.resolve()
  }

  #recycleAbort({ abort, head }: InFlight): void {
    const { spareAborts, hello } = this.#parts.options
    if (spareAborts === undefined || spareAborts.length >= MAX_SPARE_ABORTS) return
    if (releasesSignal(head, hello) && !abort.signal.aborted) spareAborts.push(abort)
  }

  /** Cancels a request, whether it is running, has an answer that waits, or has not started. */
  cancel(id: number): void {
    this.#running.get(id)?.abort.abort(GAVE_UP)
    this.#parts.output.withdraw(id)
    this.#waitingWrites.delete(id)
    const wasWaiting = this.#normal.remove(id) || this.#urgent.remove(id)
    if (wasWaiting) this.#refuse(id, new AbortError(GAVE_UP, 'not-applied'))
  }

  /** Ends a request that has not started. */
  #refuse(id: number, error: Error): void {
    this.#unreadCancellations++
    this.#parts.output.sendFailure(id, error)
  }

  // ------------------------------------------------------------------------------------- backpressure

  /** Starts the count of cancellations anew, if the client has caught up with its answers. */
  resetCancellationsIfCaughtUp(): void {
    if (this.#unreadCancellations > 0 && !this.#parts.output.blocksRequests) this.#unreadCancellations = 0
  }

  /**
   * Whether no more requests have room to wait. Until then the session goes on reading, even if no request can start.
   * Otherwise it would miss urgent requests, cancellations, and the end of the connection.
   *
   * @param unparsedBytes what has arrived, but has not been parsed yet.
   */
  blocksReading(unparsedBytes: number): boolean {
    const { output } = this.#parts
    if (this.#unreadCancellations >= MAX_UNREAD_CANCELLATIONS && output.blocksRequests) return true
    const waitingBytes = this.#normal.waitingBytes + this.#urgent.waitingBytes + unparsedBytes
    if (waitingBytes < OWN_WAITING_BYTES) return false
    // A client that does not read its answers gets no more room than that. But on a paced connection, the answers may
    // be waiting for receipts, which the session has to read.
    if (output.blocksRequests && !output.isPaced) return true
    // The running requests may all be waiting for a verdict, and would then never make room.
    if (this.#parts.calls.conditions.awaitsVerdict) return false
    if (this.#urgent.hasWaiting && !this.#urgent.hasRoomToWait(unparsedBytes)) return true
    return !this.#mayStartFrom(this.#normal) && !this.#normal.hasRoomToWait(unparsedBytes)
  }

  // ------------------------------------------------------------------------------------- closing

  /**
   * Empties the queues for a node that closes, and returns the ids for its `ClosingNotice`. If the urgent request 9 has
   * overtaken request 7, `lastId` is 9, and the client expects an answer to 7 too. So overtaken requests start now,
   * regardless of the limits. The other waiting requests are dropped.
   */
  closeQueues(): { readonly lastId: number; readonly lastOrderedId: number } {
    for (const queue of [this.#urgent, this.#normal]) {
      while (queue.firstId < this.#closingIds.lastId) this.#start(queue.shift(), queue)
    }
    this.#dropWaiting()
    return { ...this.#closingIds }
  }

  abortReads(reason: Error): void {
    for (const { abort, head } of this.#running.all()) if (!isWrite(head)) abort.abort(reason)
  }

  abortAll(reason: Error): void {
    for (const { abort } of this.#running.all()) abort.abort(reason)
  }

  /** Resolves when the running writes are answered, or at `end`. Undefined if there are none. Call it only once. */
  writesAnswered(): Promise<void> | undefined {
    if (this.#hasRunningWrites) this.#writesAnswered = Promise.withResolvers()
    return this.#writesAnswered?.promise
  }

  /** Resolves when the running requests are answered, or at `end`. Undefined if there are none. */
  allAnswered(): Promise<void> | undefined {
    if (this.#running.size === 0) return undefined
    this.#allAnswered = Promise.withResolvers()
    return this.#allAnswered.promise
  }

  /** The session has ended, so no answer can follow. Drops the waiting requests, and aborts the running ones. */
  end(): void {
    this.#allAnswered?.resolve()
    this.#writesAnswered?.resolve()
    this.#dropWaiting()
    this.abortAll(GAVE_UP)
  }

  get #hasRunningWrites(): boolean {
    return this.#running.all().some(({ head }) => isWrite(head))
  }

  #dropWaiting(): void {
    this.#normal.clear()
    this.#urgent.clear()
  }
}
