/**
 * The node's side of one client: its hello, its requests, its iterators. Everything that a client may use is
 * limited. Beyond a limit its requests wait, and then nothing more is read from it. Requests that it cancels
 * end at once, and so do all of them when it disconnects. Invalid data ends its connection, and nothing else.
 */
import type { Socket } from 'node:net'
import type { CallOptions } from '../../core/api/types.ts'
import { inMicrotask } from '../../core/base/deferred.ts'
import { reusableAbort } from '../../core/base/reusable-abort.ts'
import { TimeSlice, withDeadline } from '../../core/base/time.ts'
import { MalformedError } from '../../core/codec/bytes.ts'
import { Packed, uncompressedBytes } from '../../core/codec/index.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import type { Clock, Timer } from '../../core/ports.ts'
import { type ReadBudget, SMALL_BYTES } from '../../core/store/read-budget.ts'
import { MEMORY, ReadMemory } from '../../core/store/read-memory.ts'
import {
  EncodedValue,
  FrameReader,
  HELLO_BYTES,
  KIND,
  type Message,
  pageBytes,
  PROTOCOL,
  readMessage,
} from '../protocol/frames.ts'
import {
  type Answer,
  carriesRecords,
  failureOf,
  iteratorIn,
  type NodeHello,
  type NodeProgress,
  type RequestHead,
} from '../protocol/messages.ts'
import type { Candidacy, ClosingNotice, HelloToStandby, StandbyHello } from '../protocol/standby.ts'
import { ClientLocks } from './client-locks.ts'
import { MessageEncoder } from '../protocol/encoder.ts'
import { Outbox } from '../protocol/outbox.ts'
import { RequestTable } from '../protocol/request-table.ts'
import type { Push } from './credit.ts'
import type { IteratorLimit } from './iterator-limit.ts'
import { Iterators, patienceForPlace } from './iterators.ts'
import type { Tracer } from '../../core/tracing.ts'
import type { TelemetryEvent, TelemetryEvents } from '../../core/telemetry.ts'
import { KEY_LOCKS } from '../../core/store/internal.ts'
import { type EndpointNode, type Request, methodOf, releasesSignal } from './methods.ts'
import type { RequestLimit } from './request-limit.ts'
import { RequestQueue } from './request-queue.ts'
import { UnsentAnswers } from './unsent-answers.ts'

/** Maximum time before the encoding of an answer yields to the event loop. */
const SLICE_MS = 2
/** Most signals that a node keeps for later requests. */
const MAX_SPARE_ABORTS = 4096
/**
 * Most bytes of requests that wait for others to be answered. Until then the node keeps reading, and notices
 * a cancellation or the end of the connection.
 */
const MAX_WAITING_BYTES = 64 * 1024
/** Most bytes of answers that the client has not read yet, before no further request is started. */
const MAX_UNSENT_BYTES = 4 * 1024 * 1024
/** No page is pushed to a client that has this much to read. */
const MAX_PUSH_BACKLOG_BYTES = 256 * 1024
/** Interval of signs of life for a client from which the node is not reading at the moment. */
const SIGN_OF_LIFE_MS = 1000
/** Timeout for a hello, and for the rest of a frame that has begun. */
const SILENCE_MS = 10_000
/** An answer without a request. */
const SIGN_OF_LIFE: Message = { kind: KIND.answer, id: 0, head: null, values: [] }
/** The methods that return values of the store as they are. Not `command`: a plugin's command needs decoded values. */
const WITH_VALUES: ReadonlySet<string> = new Set([
  'get',
  'getEntry',
  'getMany',
  'entries',
  'operation',
  'txn',
  'putIf',
  'deleteIf',
  'commitJudged',
  'increment',
])
const GAVE_UP = new Error('the client has canceled the request, or has disconnected')

export interface ClientSessionOptions {
  readonly node: EndpointNode
  readonly clock: Clock
  readonly hello: NodeHello
  readonly progress: () => NodeProgress
  /** `ready` of the node, for standbys. */
  readonly ready: ((options: CallOptions) => Promise<void>) | undefined
  readonly requestLimit: RequestLimit
  readonly iteratorLimit: IteratorLimit
  readonly reads: ReadBudget
  /** The client is the application of a node on a thread, and cannot connect again. */
  readonly isApplication: boolean
  /** From the plugin for tracing, if there is one. */
  readonly tracer?: Tracer | undefined
  readonly answered: TelemetryEvent<TelemetryEvents['request.answered']>
  /** The client came through the node's own socket. */
  readonly isLocal: boolean
  /** What a standby gets in addition to `hello`; undefined once the node is closing. */
  readonly standbyHello: () => Partial<HelloToStandby> | undefined
  readonly iteratorIdleMs?: number | undefined
  /**
   * From answered requests of all clients, for the next ones: creating a signal costs more than a read. Undefined if a hook
   * may keep a signal, or leave a listener on it.
   */
  readonly spareAborts: AbortController[] | undefined
  /** Called once, when the session has ended; with a reason if the client has caused it. */
  readonly ended: (reason: string | undefined) => void
}

interface Received {
  readonly id: number
  readonly head: RequestHead
  readonly values: readonly unknown[]
  readonly bytes: number
}

interface InFlight extends Omit<Received, 'values'> {
  readonly abort: AbortController
  readonly memory: ReadMemory
  /**
   * It waits for a record of a stream. It does not count towards the limit of requests, because streams have
   * a limit of their own.
   */
  readonly isWaiting: boolean
  /** It counts towards the limit of all clients: not while its answer waits for this client to read. */
  isLimited: boolean
}

export class ClientSession {
  readonly #socket: Socket
  readonly #options: ClientSessionOptions
  readonly #reader = new FrameReader(HELLO_BYTES)
  readonly #encoder = new MessageEncoder()
  readonly #outbox: Outbox
  readonly #unsent: UnsentAnswers
  readonly #iterators: Iterators
  readonly #locks: ClientLocks
  readonly #inFlight = new RequestTable<InFlight>()
  readonly #queue: RequestQueue<Received>
  #sign: Timer | undefined
  #isKnown = false
  #isOver = false
  #idle: (() => void) | undefined
  /** Undefined unless the client is a process that shares the node. */
  standby: Candidacy | undefined
  #lastStartedId = 0
  #highestId = -1
  #isDismissed = false
  #onWritesAnswered: (() => void) | undefined

  constructor(socket: Socket, options: ClientSessionOptions) {
    this.#socket = socket
    this.#options = options
    this.#outbox = new Outbox(socket, this.#encoder)
    this.#unsent = new UnsentAnswers(socket, options.reads, this, (error) => {
      if (options.isApplication) return
      this.#end(error.message)
      socket.destroy()
    })
    this.#queue = new RequestQueue(options.requestLimit, options.hello.frameBytes, () => this.#pump())
    this.#iterators = new Iterators(
      this.#encoder,
      options.clock,
      options.iteratorLimit,
      options.iteratorIdleMs,
    )
    this.#locks = new ClientLocks(options.node[KEY_LOCKS], options.clock)
    socket.unref()
    socket.setTimeout(SILENCE_MS)
    socket.on('data', (chunk) => {
      this.#reader.push(chunk)
      this.#pump()
    })
    socket.on('drain', () => {
      this.#unsent.drained()
      this.#pump()
    })
    socket.on('timeout', () => {
      if (!this.#isKnown) this.#end('it sent no hello')
      else if (!this.#isBlocked && this.#reader.heldBytes > 0)
        this.#end('it stopped in the middle of a frame')
    })
    // When the client ends its side, this side ends, too: sockets taken over from HTTP stay half open by default.
    socket.on('end', () => this.#end(undefined))
    socket.on('error', () => this.#end(undefined))
    socket.on('close', () => this.#end(undefined))
  }

  /**
   * Tells a standby that the node closes, and starts none of its further requests: it sends them to the next node.
   *
   * @returns resolves when its writes in flight are answered; undefined if there are none.
   */
  dismiss(isSuccessor: boolean): Promise<void> | undefined {
    if (this.#isDismissed) return undefined
    this.#isDismissed = true
    this.#unsent.flush()
    this.#queue.clear()
    const head: ClosingNotice = { lastId: this.#lastStartedId, isSuccessor }
    this.#send({ kind: KIND.closing, id: 0, head, values: [] })
    this.#outbox.flush()
    return this.#hasWrites ? new Promise((resolve) => (this.#onWritesAnswered = resolve)) : undefined
  }

  get #hasWrites(): boolean {
    return this.#inFlight.all().some(({ head }) => isWrite(head))
  }

  /**
   * Answers the requests in flight, but waits no longer than `timeoutMs`, and then closes the connection.
   */
  async finish(timeoutMs: number): Promise<void> {
    this.#unsent.flush()
    this.#iterators.closeAll()
    for (const { abort } of this.#inFlight.all())
      abort.abort(new ConcordError('STOPPED', 'this node has stopped'))
    if (this.#inFlight.size > 0) {
      const { promise, resolve } = Promise.withResolvers<void>()
      this.#idle = resolve
      await withDeadline(this.#options.clock, timeoutMs, promise, () => undefined)
    }
    this.#end(undefined)
    // In case the client does not read the last answers.
    if (!this.#socket.destroyed) this.#options.clock.after(timeoutMs, () => this.#socket.destroy())
  }

  /** No request is started: too many are in flight, or their answers are not read. */
  get #isFull(): boolean {
    return this.#queue.isFull || this.#outbox.unsentBytes >= MAX_UNSENT_BYTES || this.#unsent.blocksRequests
  }

  /** Nothing is read from the client. */
  get #isBlocked(): boolean {
    return this.#queue.waitingBytes + this.#reader.heldBytes >= MAX_WAITING_BYTES && this.#isFull
  }

  #pump(): void {
    try {
      this.#startWaiting()
      while (!this.#isOver && !this.#isBlocked) {
        const frame = this.#reader.next()
        if (frame === undefined) break
        this.#take(readMessage(frame), frame.length)
      }
    } catch (error) {
      this.#endWithError(error)
    }
    if (this.#isOver) return
    if (this.#isBlocked) {
      this.#socket.pause()
      this.#sign ??= this.#signLater()
    } else if (this.#socket.isPaused()) this.#socket.resume()
  }

  #signLater(): Timer {
    return this.#options.clock.after(SIGN_OF_LIFE_MS, () => {
      this.#sign = undefined
      if (this.#isOver || !this.#isBlocked) return
      // Data that the client has not read yet is a sign of life by itself.
      if (this.#isKnown && this.#outbox.unsentBytes === 0) this.#send(SIGN_OF_LIFE)
      this.#sign = this.#signLater()
    })
  }

  #take(message: Message, bytes: number): void {
    if (!this.#isKnown) return this.#receiveHello(message)
    const { kind, id, head, values } = message
    if (kind === KIND.cancel) return this.#cancel(id)
    if (kind !== KIND.request) throw new MalformedError(`expected a request, found kind ${kind}`, 0)
    if (this.#isDismissed) return
    if (id > this.#highestId) this.#highestId = id
    else if (this.#inFlight.get(id) !== undefined || this.#queue.has(id))
      throw new MalformedError(`request ${id} is already in flight`, 1)
    const request = { id, head: checkHead(head), values, bytes }
    if (!this.#queue.hasWaiting && !this.#isFull) return this.#start(request)
    this.#queue.push(request)
    this.#startWaiting()
  }

  #startWaiting(): void {
    while (this.#queue.hasWaiting && !this.#isFull && !this.#isOver) this.#start(this.#queue.shift())
    this.#queue.awaitCapacity()
  }

  #cancel(id: number): void {
    this.#inFlight.get(id)?.abort.abort(GAVE_UP)
    if (this.#queue.remove(id)) this.#fail(id, new AbortError(GAVE_UP, 'not-applied'))
  }

  #receiveHello(message: Message): void {
    const { protocols, version, buffers, records, standby } = (message.head ?? {}) as Partial<StandbyHello>
    if (message.kind !== KIND.hello || !Array.isArray(protocols))
      throw new MalformedError('expected a hello', 0)
    if (!protocols.includes(PROTOCOL)) {
      const { version: own } = this.#options.hello
      const text = `the node speaks protocol ${PROTOCOL} (concord-kv ${own}), the client ${protocols.join(', ')} (${version})`
      this.#fail(0, new ConcordError('CANNOT_CONNECT', text, { retryable: false }))
      return this.#end(text)
    }
    const isStandby = this.#options.isLocal && typeof standby === 'object' && standby !== null
    const added = isStandby ? this.#options.standbyHello() : {}
    if (added === undefined) {
      this.#fail(0, new ConcordError('CANNOT_CONNECT', 'the node is closing'))
      return this.#end(undefined)
    }
    if (isStandby) this.standby = standby
    this.#isKnown = true
    const recordBytes = records === true ? this.#options.hello.recordBytes : undefined
    this.#encoder.formats = { keepsBuffers: buffers === true, recordBytes }
    this.#reader.maxBytes = this.#options.hello.frameBytes
    this.#send({ kind: KIND.hello, id: 0, head: { ...this.#options.hello, ...added }, values: [] })
  }

  #start({ id, head, values, bytes }: Received): void {
    const abort = this.#options.spareAborts?.pop() ?? reusableAbort()
    const isWaiting = head.method === 'next' && this.#iterators.isStream(head['iterator'])
    // The node compares `expected` with the decoded value.
    const memory = new ReadMemory(this.#options.reads, this, !('expected' in head))
    const request = { id, abort, memory, bytes, isWaiting, isLimited: !isWaiting, head }
    this.#lastStartedId = id
    this.#inFlight.add(request)
    this.#queue.began(bytes, !isWaiting)
    if (!isWaiting) this.#options.requestLimit.begin()
    const fail = (error: unknown): void => this.#respond(request, undefined, error)
    try {
      this.#run(request, values).then((answer) => this.#onAnswer(request, answer), fail)
    } catch (error) {
      // Not at once: the end of a request starts the next one, which would be a recursion.
      inMicrotask(() => fail(error))
    }
  }

  /** May throw. */
  #run({ id, head, abort, memory }: InFlight, values: readonly unknown[]): Promise<Answer> {
    const { node, isLocal, progress, tracer } = this.#options
    // Like the hello, it describes the node, and is no call of the store.
    if (head.method === 'progress') return Promise.resolve({ head: progress(), values: [] })
    if (head.method === 'ready' && this.standby !== undefined) return this.#ready(head, abort)
    const options = optionsOf(head, abort, memory)
    const request = {
      node,
      isLocal,
      id,
      head,
      values,
      options,
      iterators: this.#iterators,
      push: this.#push,
      locks: this.#locks,
      abort,
      memory,
    }
    const waitMs = patienceForPlace(head, this.#options.hello)
    const turn = waitMs === undefined ? undefined : this.#iterators.takePlace(request, waitMs)
    return turn === undefined ? runInTrace(tracer, request) : turn.then(() => runInTrace(tracer, request))
  }

  readonly #push: Push = (id, records) => {
    if (this.#outbox.unsentBytes >= MAX_PUSH_BACKLOG_BYTES || this.#unsent.blocksRequests) return false
    this.#reportSizes(0, this.#send({ kind: KIND.page, id, head: null, values: records }))
    this.#unsent.count()
    return true
  }

  #onAnswer(request: InFlight, answer: Answer): void {
    if (answer.values.length === 0) return this.#respond(request, answer)
    // A page of an iterator passes from the memory of the iterator to that of its request.
    const isPage = request.head.method === 'next' || request.head.method === 'entries'
    const memory = isPage ? new ReadMemory(this.#options.reads, this, true) : request.memory
    memory.hold(Math.max(0, bytesOf(answer) - memory.bytes))
    if (memory.bytes <= SMALL_BYTES) return this.#respond(request, answer)
    this.#unlimit(request)
    this.#unsent.add({
      memory,
      send: () => this.#encodeAndRespond(request, answer),
      refuse: isWrite(request.head) ? undefined : (error) => this.#refuse(request, answer, error),
    })
  }

  /** @returns a promise if the answer is encoded in steps. */
  #encodeAndRespond(request: InFlight, answer: Answer): Promise<void> | undefined {
    if (answer.values.length < 2 || answer.values.every(isEncoded)) {
      this.#respond(request, answer)
      return undefined
    }
    const encoding = encodedAnswer(answer, this.#encoder.value, this.#options.clock)
    return encoding.then((encoded) => this.#respond(request, encoded))
  }

  /** Drops the answer of a read. An iterator must not continue after the page that is lost. */
  #refuse(request: InFlight, { head }: Answer, error: ConcordError): void {
    this.#iterators.close(iteratorIn(request.head.method, head))
    this.#respond(request, undefined, error)
  }

  #unlimit(request: InFlight): void {
    if (!request.isLimited) return
    request.isLimited = false
    this.#options.requestLimit.end()
  }

  /** Ends a request, with its answer or else with the error. */
  #respond(request: InFlight, answer: Answer | undefined, error?: unknown): void {
    const { id, head, bytes } = request
    try {
      this.#reportSizes(bytes, answer === undefined ? this.#fail(id, error) : this.#answer(id, head, answer))
    } catch (thrown) {
      this.#endWithError(thrown)
    }
    this.#unsent.count()
    this.#done(request)
  }

  async #ready({ timeoutMs }: RequestHead, { signal }: AbortController): Promise<Answer> {
    await this.#options.ready?.({ timeoutMs, signal })
    return { head: null, values: [] }
  }

  #reportSizes(receivedBytes: number, sentBytes: number): void {
    const { answered } = this.#options
    if (answered.isWanted) answered.emit({ receivedBytes, sentBytes })
  }

  #answer(id: number, request: RequestHead, { head, values }: Answer): number {
    const { method } = request
    const { frameBytes } = this.#options.hello
    const maxBytes = method === 'next' ? pageBytes(frameBytes, this.#encoder.formats.recordBytes) : frameBytes
    try {
      const sent = carriesRecords(method) ? values.map(this.#encoder.record) : values.map(this.#passOn)
      return this.#send({ kind: KIND.answer, id, head, values: sent }, maxBytes)
    } catch (error) {
      // The call has taken effect; only its answer cannot be sent.
      if (!ConcordError.is(error)) throw error
      return this.#fail(
        id,
        new ConcordError(error.code, `the answer: ${error.message}`, {
          outcome: methodOf(request).isWrite(request) ? 'unknown' : 'not-applied',
          details: error.details,
        }),
      )
    }
  }

  /** Takes the bytes of a stored value without decoding it. Other values are encoded when the frame is written. */
  readonly #passOn = (value: unknown): unknown =>
    value instanceof Packed ? this.#encoder.value(value) : value

  #fail(id: number, error: unknown): number {
    if (error instanceof MalformedError) throw error
    const failure = failureOf(error)
    try {
      return this.#send({ kind: KIND.failure, id, head: failure, values: [] })
    } catch {
      // The details of a plugin's error may have values that cannot be encoded.
      return this.#send({ kind: KIND.failure, id, head: { ...failure, details: undefined }, values: [] })
    }
  }

  #done(request: InFlight): void {
    const { abort, memory, bytes, isWaiting, head } = request
    this.#inFlight.remove(request)
    this.#iterators.answered(memory)
    const spare = this.#options.spareAborts
    if (
      spare !== undefined &&
      spare.length < MAX_SPARE_ABORTS &&
      releasesSignal(head) &&
      !abort.signal.aborted
    )
      spare.push(abort)
    this.#queue.ended(bytes, !isWaiting)
    this.#unlimit(request)
    if (this.#queue.hasWaiting || this.#socket.isPaused()) this.#pump()
    if (this.#inFlight.size === 0) this.#idle?.()
    if (this.#isDismissed && !this.#hasWrites) this.#onWritesAnswered?.()
  }

  /** Returns the size of the message; 0 when the client has disconnected. */
  #send(message: Message, maxBytes = this.#options.hello.frameBytes): number {
    return this.#isOver ? 0 : this.#outbox.send(message, maxBytes)
  }

  #endWithError(error: unknown): void {
    this.#end(error instanceof Error ? error.message : String(error))
  }

  #end(reason: string | undefined): void {
    if (this.#isOver) return
    this.#isOver = true
    this.#idle?.()
    this.#options.clock.cancel(this.#sign)
    this.#queue.clear()
    for (const { abort } of this.#inFlight.all()) abort.abort(GAVE_UP)
    this.#iterators.closeAll()
    this.#unsent.flush()
    this.#locks.end()
    this.#outbox.flush()
    this.#socket.destroySoon()
    this.#options.ended(reason)
  }
}

/** For the store: the options of the client, its deadline, and the signal and the memory of the request. */
function optionsOf(head: RequestHead, { signal }: AbortController, memory: ReadMemory): object {
  const { options, timeoutMs } = head
  const own: Record<string | symbol, unknown> = timeoutMs === undefined ? { signal } : { timeoutMs, signal }
  if (WITH_VALUES.has(head.method)) own[MEMORY] = memory
  // A `signal` from the client is not an AbortSignal, and the store refuses it.
  return options === undefined ? own : { ...options, ...own, signal: options['signal'] ?? signal }
}

const isEncoded = (value: unknown): boolean => value instanceof EncodedValue

/** Size of the values of an answer that are encoded or stored ones. */
function bytesOf({ values }: Answer): number {
  let bytes = 0
  for (const value of values) {
    if (value instanceof EncodedValue) bytes += value.bytes.length
    else if (value instanceof Packed) bytes += uncompressedBytes(value)
  }
  return bytes
}

function runInTrace(tracer: Tracer | undefined, request: Request): Promise<Answer> {
  const method = methodOf(request.head)
  const { traceparent, tracestate } = request.head
  if (typeof traceparent !== 'string' || tracer?.within === undefined) return method.run(request)
  const state = typeof tracestate === 'string' ? tracestate : undefined
  return tracer.within({ traceparent, tracestate: state }, () => method.run(request))
}

/** False for a request that is no call of the store, and for an unknown method. */
function isWrite(head: RequestHead): boolean {
  try {
    return methodOf(head).isWrite(head)
  } catch {
    return false
  }
}

function checkHead(head: unknown): RequestHead {
  const { method, timeoutMs, options } = (head ?? {}) as Partial<RequestHead>
  const isSound =
    typeof method === 'string' &&
    (timeoutMs === undefined || typeof timeoutMs === 'number') &&
    (options === undefined || (typeof options === 'object' && options !== null && !Array.isArray(options)))
  if (!isSound) throw new MalformedError('expected a request header', 1)
  return head as RequestHead
}

/**
 * Encodes the values of a large answer one after another, with pauses in which the node does its other work: a leader that
 * encodes for too long loses its leadership.
 *
 * Leaves an answer as it is if a value cannot be encoded: sending it then fails with the right outcome.
 */
async function encodedAnswer(
  answer: Answer,
  encode: (value: unknown) => EncodedValue,
  clock: Clock,
): Promise<Answer> {
  const values: EncodedValue[] = []
  const slice = new TimeSlice(clock, SLICE_MS)
  try {
    for (const value of answer.values) {
      values.push(encode(value))
      if (slice.isOver) await slice.next()
    }
  } catch {
    return answer
  }
  return { head: answer.head, values }
}
