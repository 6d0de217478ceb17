/**
 * The link of one Socket.IO server to the others. All its namespaces share it, so an idle namespace costs nothing. Below the prefix:
 *
 *   channel `all`        events and requests, for every server
 *   channel `to/ID`      the answers for one server
 *   key `servers/ID`     exists while the server is expected to answer
 *   key `recent/ID`      with recovery: exists while the server's sessions can be recovered
 *   key `sessions/HASH`  with recovery: the rooms and data of a socket (recovery.ts)
 */
import { randomBytes } from 'node:crypto'
import type { ClusterMessage, ClusterResponse, MessageType } from 'socket.io-adapter'
import type { Store } from '../../../core/api/store.ts'
import { sleep } from '../../../core/base/time.ts'
import { ConcordError } from '../../../core/errors.ts'
import { systemPorts } from '../../system/system-ports.ts'
import type { StoreSource } from '../arguments.ts'
import { listKeys } from '../listing.ts'
import { type Encoded, decode, encode } from './encoding.ts'

export interface LinkSettings {
  readonly db: StoreSource
  readonly prefix: string
  readonly heartbeatMs: number
  /** Socket.IO's `maxDisconnectionDuration`; undefined without connection state recovery. */
  readonly recoveryMs: number | undefined
  readonly report: (what: string, cause: unknown) => void
}

/** Says that a client is recovering its session on the sender. */
export interface Takeover {
  readonly type: 'takeover'
  readonly nsp: string
  readonly sid: string
}

/** Says that the sender has closed, and answers no more requests. It is for all namespaces. */
interface Farewell {
  readonly type: 'farewell'
  readonly nsp: ''
}

/** `absent` marks the answer of a server that does not have the namespace. */
export type Message = ClusterMessage | (ClusterResponse & { readonly absent?: true }) | Takeover

/** What is published. `number` counts the messages of the server `from`. */
export type Envelope = Encoded & { readonly from: string; readonly number: number }

/** The adapter of a namespace. */
export interface Receiver {
  receive(message: Message, revision: number): void
  /** Messages were lost. */
  missed(): void
  /** Another server has closed. */
  left(server: string): void
  heartbeat(): void
}

type Subscription = Awaited<ReturnType<Store['subscribe']>>

const BEATS_TO_LIVE = 3
/** The pause after a failed heartbeat, unless the interval is shorter. */
const RETRY_MS = 1000
/** How many writes may wait for the subscriptions. Afterwards the bounds of the store apply. */
const MAX_WAITING = 10_000

export class Link {
  readonly id = randomBytes(8).toString('hex')
  readonly settings: LinkSettings
  readonly #types: typeof MessageType
  readonly #receivers = new Map<string, Receiver>()
  readonly #closed = new AbortController()
  /** Own messages that wait for their place among those of the others, by number. */
  readonly #awaited = new Map<number, (revision: number | undefined) => void>()
  /** What `close` waits for. */
  readonly #writes = new Set<Promise<unknown>>()
  /** The latest attempt to subscribe. Every message waits for it, so that the server sees the message itself, and its answers. */
  #subscribed: Promise<Store>
  #events: Subscription | undefined
  #answers: Subscription | undefined
  #isSubscribing = false
  #lastNumber = 0

  constructor(settings: LinkSettings, types: typeof MessageType) {
    this.settings = settings
    this.#types = types
    this.#subscribed = this.#subscribe()
    void this.#keepAlive()
  }

  get isClosed(): boolean {
    return this.#closed.signal.aborted
  }

  /** The messages up to this revision have been delivered. */
  get revision(): number {
    return this.#events?.revision ?? 0
  }

  /** Resolves when the subscriptions stand. */
  get store(): Promise<Store> {
    return this.#subscribed
  }

  add(namespace: string, receiver: Receiver): void {
    this.#receivers.set(namespace, receiver)
  }

  /** With the last namespace, the server leaves the cluster. Never rejects. */
  async remove(namespace: string, receiver: Receiver): Promise<void> {
    if (this.#receivers.get(namespace) !== receiver) return
    this.#receivers.delete(namespace)
    if (this.#receivers.size > 0) return
    this.#closed.abort()
    await Promise.allSettled(this.#writes)
    // If the store is closed or down, the key expires.
    await this.#leave().catch(() => undefined)
    await Promise.all([this.#events?.close(), this.#answers?.close()])
  }

  /** Runs `write` after the earlier ones have begun. Reports its failure, and resolves with whether it has succeeded. */
  write(failure: string, write: (db: Store) => Promise<unknown>): Promise<boolean> {
    const isFull = this.#isSubscribing && this.#writes.size >= MAX_WAITING
    const store = isFull
      ? Promise.reject(new ConcordError('OVERLOADED', `${MAX_WAITING} writes already wait for the store`))
      : this.store
    const result = store.then(write).then(
      () => true,
      (error: unknown) => {
        this.settings.report(failure, error)
        return false
      },
    )
    this.#writes.add(result)
    void result.then(() => this.#writes.delete(result))
    return result
  }

  /** Undefined if the message cannot be encoded, which is reported. */
  envelopeOf(message: Message | Farewell): Envelope | undefined {
    try {
      return { ...encode(message), from: this.id, number: ++this.#lastNumber }
    } catch (error) {
      this.settings.report(this.#notSent(message.nsp), error)
      return undefined
    }
  }

  /** Sends to all other servers, or to the server `to`. */
  send(message: Message, to?: string): void {
    const envelope = this.envelopeOf(message)
    if (envelope !== undefined) void this.#publish(envelope, message.nsp, to)
  }

  /**
   * Sends to all other servers, and calls `deliver` once: with the revision, when the message has its turn among those of the
   * others, or with undefined if it has failed.
   */
  sendInOrder(envelope: Envelope, namespace: string, deliver: (revision: number | undefined) => void): void {
    this.#awaited.set(envelope.number, deliver)
    void this.#publish(envelope, namespace).then((isSent) => isSent || this.#deliver(envelope.number))
  }

  /** The ids of the other servers. */
  async others(): Promise<Set<string>> {
    const prefix = `${this.settings.prefix}servers/`
    const keys = await listKeys(await this.store, prefix)
    return new Set(keys.map((key) => key.slice(prefix.length)).filter((id) => id !== this.id))
  }

  async #leave(): Promise<void> {
    const db = await this.store
    await db.delete(this.#key('servers'))
    await db.publish(`${this.settings.prefix}all`, this.envelopeOf({ type: 'farewell', nsp: '' })!)
  }

  #key(folder: string): string {
    return `${this.settings.prefix}${folder}/${this.id}`
  }

  #notSent(namespace: string): string {
    return `a message of the namespace ${JSON.stringify(namespace)} was not sent to the other servers`
  }

  #publish(envelope: Envelope, namespace: string, to?: string): Promise<boolean> {
    const channel = this.settings.prefix + (to === undefined ? 'all' : `to/${to}`)
    return this.write(this.#notSent(namespace), (db) => db.publish(channel, envelope))
  }

  #deliver(number: number, revision?: number): void {
    const deliver = this.#awaited.get(number)
    this.#awaited.delete(number)
    try {
      deliver?.(revision)
    } catch (error) {
      this.settings.report('a message was not delivered', error)
    }
  }

  #subscribe(): Promise<Store> {
    this.#isSubscribing = true
    return this.#openSubscriptions().finally(() => (this.#isSubscribing = false))
  }

  /** Goes on where an earlier subscription has ended. */
  async #openSubscriptions(): Promise<Store> {
    const { prefix, report } = this.settings
    const db = await this.settings.db
    const receive = (envelope: Envelope, { revision }: { readonly revision: number }): void =>
      this.#receive(envelope, revision)
    const onError = (error: unknown): void => report('a message was not received', error)
    if (!isOpen(this.#answers)) this.#answers = await db.subscribe(this.#key('to'), receive, { onError })
    if (!isOpen(this.#events)) {
      const options = { after: this.#events?.revision, onError, onMissed: () => this.#missed() }
      this.#events = await db.subscribe(`${prefix}all`, receive, options)
    }
    return db
  }

  #missed(): void {
    this.settings.report('messages of other servers may have been lost', 'the store no longer keeps them')
    for (const receiver of this.#receivers.values()) receiver.missed()
    for (const number of this.#awaited.keys()) this.#deliver(number)
  }

  #receive(envelope: Envelope, revision: number): void {
    if (envelope.from === this.id) return this.#deliver(envelope.number, revision)
    const message = decode<Message | Farewell>(envelope)
    if (message.type === 'farewell') return this.#receivers.forEach((each) => each.left(envelope.from))
    const receiver = this.#receivers.get(message.nsp)
    if (receiver === undefined) this.#answerAsAbsent(message)
    else receiver.receive(message, revision)
  }

  /** A dynamic namespace exists only on some servers, but a request waits for all. */
  #answerAsAbsent(request: Message): void {
    const types = this.#types
    if (request.type === 'takeover' || !('data' in request) || !('requestId' in request.data)) return
    const { requestId } = request.data
    if (requestId === undefined) return
    const answer = (type: MessageType, data: object): void => {
      const response = { uid: this.id, nsp: request.nsp, type, data: { requestId, ...data }, absent: true }
      this.send(response as Message, request.uid)
    }
    if (request.type === types.BROADCAST) answer(types.BROADCAST_CLIENT_COUNT, { clientCount: 0 })
    if (request.type === types.FETCH_SOCKETS) answer(types.FETCH_SOCKETS_RESPONSE, { sockets: [] })
    if (request.type === types.SERVER_SIDE_EMIT) answer(types.SERVER_SIDE_EMIT_RESPONSE, {})
  }

  /** Renews the server's keys, and subscribes again after a failure. Its timer does not keep the process alive. */
  async #keepAlive(): Promise<void> {
    const { heartbeatMs, recoveryMs } = this.settings
    const ttl = (BEATS_TO_LIVE * heartbeatMs) / 1000
    const renew = (db: Store): Promise<unknown> =>
      Promise.all([
        db.put(this.#key('servers'), true, { ttl }),
        recoveryMs !== undefined && db.put(this.#key('recent'), true, { ttl: ttl + recoveryMs / 1000 }),
      ])
    for (;;) {
      const isRenewed = await this.write('this server cannot announce itself to the others', renew)
      const pauseMs = isRenewed ? heartbeatMs : Math.min(heartbeatMs, RETRY_MS)
      const wait = { signal: this.#closed.signal, keepAlive: false }
      await sleep(systemPorts.clock, pauseMs, wait).catch(() => undefined)
      if (this.isClosed) return
      if (!isOpen(this.#events) || !isOpen(this.#answers)) {
        for (const number of this.#awaited.keys()) this.#deliver(number)
        this.#subscribed = this.#subscribe()
      }
      for (const receiver of this.#receivers.values()) receiver.heartbeat()
    }
  }
}

const isOpen = (subscription: Subscription | undefined): boolean =>
  subscription !== undefined && subscription.error === undefined
