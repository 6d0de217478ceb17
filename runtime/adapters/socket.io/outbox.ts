/**
 * Sends the messages and writes of one Socket.IO server to the store, in the order of the calls. Socket.IO's `emit`
 * does not wait, and may be called before the store is open. So the outbox queues writes until then, and reports
 * failures instead of throwing them. An emitter, which sends events from a process without a server, has an outbox too.
 *
 * Each message is numbered and encoded, which gives its envelope. An envelope that is too large for one value of the
 * store is published in parts.
 *
 * `db.publish` retries a message until its deadline, and commits it once and in order. If connection state recovery is
 * on, clients rely on getting every recoverable event and every command (a call that makes sockets join rooms, leave
 * rooms or disconnect). These messages therefore get a longer deadline, to outlast an outage. Other messages keep the
 * store's normal deadline, because a late request or heartbeat is of no use.
 *
 * A message fails before its deadline if it is too large, if the store refuses it, or if too many messages are waiting
 * to be published.
 *
 * If a message on which clients rely fails all the same, that is a loss. The outbox then publishes a loss notice, which
 * names the rooms that the message was for. The notice tells the other servers to end the sessions of the sockets in
 * those rooms, so that no client is told that it has recovered everything.
 */
import { randomBytes } from 'node:crypto'
import type { Store } from '../../../engine/api/store.ts'
import { limitsOf } from '../../../engine/private-interfaces/call-limits.ts'
import { isThenable } from '../../../core/base/guards.ts'
import { ConcordError } from '../../../core/errors.ts'
import { sizeOfQueue } from '../../../engine/helpers/queue-sizes.ts'
import { systemPorts } from '../../system/system-ports.ts'
import type { StoreSource } from '../arguments.ts'
import { encode, encodedBytes } from './encoding.ts'
import { Losses, effectOfLostEvent } from './losses.ts'
import { MAX_MESSAGE_BYTES, split } from './parts.ts'
import {
  type Answer,
  type Envelope,
  type LossEffect,
  type Message,
  affectsSessions,
  isCommand,
  lossNotice,
} from './protocol.ts'

export type Report = (what: string, cause: unknown) => void

/** Limits on the writes that wait for the store to open. Once it is open, its own limits apply. */
const MAX_WAITING = 10_000
const MAX_WAITING_BYTES = sizeOfQueue('published')
/**
 * Limit on the total size of the messages that are being published in parts. `db.publish` accepts 64 MiB in progress,
 * so this leaves room for small messages.
 */
const MAX_SPLIT_BYTES = 48 * 1024 * 1024
/** The longest time for which `db.publish` retries. */
const MAX_RETRY_MS = 300_000
const PART_BYTES = 256 * 1024
/** The bytes allowed for the fields of an envelope or a part, in addition to its content. */
const OVERHEAD_BYTES = 256

/** A message with its number. It has no envelope if it cannot be encoded. */
export interface NumberedMessage {
  readonly number: number
  readonly envelope: Envelope | undefined
}

export interface OutboxSettings {
  readonly prefix: string
  /** Socket.IO's `maxDisconnectionDuration`; undefined without connection state recovery. */
  readonly recoveryMs: number | undefined
  readonly report: Report
}

/** The operation behind `POST /publish`. Unlike the method `db.publish`, it makes one attempt, and works while the store closes. */
export interface PublishOperation {
  readonly pubsub: { publish(input: { channel: string; message: unknown }): Promise<unknown> }
}

type NoticeListener = (notice: Message, sent: NumberedMessage) => void

export class Outbox {
  readonly id = randomBytes(8).toString('hex')
  /** The store's `limits.valueBytes`. It is a guess until the store's status or a refused message tells the limit. */
  valueBytes = 1024 * 1024
  lastNumber = 0
  #isClosing = false
  /**
   * The losses that wait for their notices, by what they end for the affected sockets. Each `Losses` merges the rooms
   * of its losses. They are kept apart so that a lost command, which closes connections, does not also close those in
   * the rooms of a burst of refused events.
   */
  readonly #losses: Record<LossEffect, Losses> = {
    sessions: new Losses((namespace, rooms) => this.#sendNotice(namespace, rooms, 'sessions')),
    connections: new Losses((namespace, rooms) => this.#sendNotice(namespace, rooms, 'connections')),
  }
  readonly #prefix: string
  readonly #recoveryMs: number | undefined
  readonly #report: Report
  readonly #onNotice: NoticeListener | undefined
  readonly #retries = new AbortController()
  /**
   * A view of the store with the longer deadline. It is made once, because `db.publish` batches only messages that are
   * sent through the same view.
   */
  #retrying: Store | undefined
  /** The store's normal timeout. It is 0 until `#retrying` is set. */
  #timeoutMs = 0
  readonly #writes = new Set<Promise<unknown>>()
  /** Returns the store, or throws why it did not open. Undefined while it is opening. */
  #store: (() => Store) | undefined
  #waiting: (() => void)[] = []
  #waitingBytes = 0
  #splitBytes = 0

  /** @param onNotice gets each notice of a loss as it is sent. */
  constructor({ prefix, recoveryMs, report }: OutboxSettings, onNotice?: NoticeListener) {
    this.#prefix = prefix
    this.#recoveryMs = recoveryMs
    this.#report = report
    this.#onNotice = onNotice
  }

  /** Sets the store for later writes. If `source` is a promise, the writes wait until it has settled. */
  use(source: StoreSource): void {
    const opened = (store: () => Store): void => {
      this.#store = store
      this.#waitingBytes = 0
      for (const start of this.#waiting.splice(0)) start()
    }
    if (!isThenable(source)) return opened(() => source)
    this.#store = undefined
    source.then(
      (db) => opened(() => db),
      (error: unknown) =>
        opened(() => {
          throw error
        }),
    )
  }

  /**
   * Prepares for the shutdown, which the longer deadline would delay. Later messages get the store's normal timeout.
   * Messages that already have the longer deadline are aborted with `reason` when that timeout has passed from now.
   */
  beginClose(reason: Error): void {
    this.#isClosing = true
    const { clock } = systemPorts
    const timer = clock.after(this.#timeoutMs, () => this.#retries.abort(reason), { keepAlive: false })
    void this.settled().then(() => clock.cancel(timer))
  }

  get hasWaitingLosses(): boolean {
    return this.#losses.sessions.isWaiting || this.#losses.connections.isWaiting
  }

  /** Sends the waiting notices of losses. Never rejects. */
  announceLosses(): Promise<unknown> {
    return Promise.all(this.#startNotices())
  }

  /** Resolves when the writes so far have ended. */
  settled(): Promise<unknown> {
    return Promise.all(this.#writes)
  }

  /**
   * Runs `write` with the store. Once the source given to `use` is ready, `write` is called synchronously, so that a
   * `db.close()` right afterwards waits for it. Never rejects: on an error, it reports the error with the text
   * `failure`, and resolves with the error.
   */
  write(failure: string, write: (db: Store) => Promise<unknown>, bytes = 0): Promise<Error | undefined> {
    const ended = (error?: Error): Error | undefined => {
      this.#writes.delete(result)
      if (error !== undefined) this.#report(failure, error)
      return error
    }
    const result: Promise<Error | undefined> = this.#start(write, bytes).then(() => ended(), ended)
    this.#writes.add(result)
    return result
  }

  /** Numbers and encodes a message without sending it. */
  prepare(message: Message | Answer, onFailure?: (error: Error) => void): NumberedMessage {
    let encoded
    try {
      encoded = encode(message)
    } catch (error) {
      onFailure?.(error as Error)
    }
    const number = ++this.lastNumber
    return { number, envelope: encoded && { ...encoded, from: this.id, number } }
  }

  /**
   * Publishes a message on the channel whose name is the prefix plus `channel`. A failure is reported, and is also
   * passed to `onFailure`, but never before `send` has returned.
   */
  send(message: Message | Answer, channel = 'all', onFailure?: (error: Error) => void): NumberedMessage {
    void this.#startNotices()
    const isNeeded = this.#recoveryMs !== undefined && affectsSessions(message)
    const subject =
      message.nsp === '' ? `a ${message.type}` : `a message of the namespace ${JSON.stringify(message.nsp)}`
    let problem: Error | undefined
    const sent = this.prepare(message, (error) => (problem = error))
    const { envelope } = sent
    const bytes = envelope === undefined ? 0 : encodedBytes(envelope)
    const publish = (db: Store): Promise<unknown> =>
      envelope === undefined
        ? Promise.reject(problem)
        : this.#publish(isNeeded ? this.#withRetries(db) : db, this.#prefix + channel, envelope, bytes)
    const result = this.write(`${subject} was not sent to the other servers`, publish, bytes)
    // `rooms` is set if a failure needs a loss notice. An event that cannot be encoded needs none, because no client
    // gets it: Socket.IO's parser refuses it for the local clients too.
    const rooms = isNeeded && envelope !== undefined ? message.data.opts.rooms : undefined
    const { nsp } = message
    // A lost command closes connections. Otherwise a banned client could stay connected, or a socket could stay in a
    // room that it was told to leave.
    const mustClose = isCommand(message)
    void result.then((error) => {
      if (error === undefined) return
      onFailure?.(error)
      if (rooms === undefined) return
      this.#losses[mustClose ? 'connections' : effectOfLostEvent(error)].add(nsp, rooms)
      void this.#startNotices()
    })
    return sent
  }

  /**
   * Starts sending the waiting loss notices, and returns the promises of those in progress. It attaches no callback to
   * these promises, because it runs for every message and the callbacks would pile up.
   */
  #startNotices(): Promise<void>[] {
    const { sessions, connections } = this.#losses
    return [sessions.announce(), connections.announce()].filter((sending) => sending !== undefined)
  }

  #withRetries(db: Store): Store {
    if (this.#isClosing) return db
    if (this.#retrying !== undefined) return this.#retrying
    const { timeoutMs } = limitsOf(db)
    this.#timeoutMs = timeoutMs
    return (this.#retrying = db.with({
      timeoutMs: Math.max(timeoutMs, Math.min(this.#recoveryMs!, MAX_RETRY_MS)),
      signal: this.#retries.signal,
    }))
  }

  /** Publishes a loss notice. A failure is not reported, because the failure of the lost message already was. */
  async #sendNotice(namespace: string, rooms: readonly string[], ends: LossEffect): Promise<unknown> {
    // A closing server normally sends the notice with `pubsub.publish`, which would overtake the messages in progress.
    // So wait for them first.
    if (this.#isClosing) await this.settled()
    const notice = lossNotice(this.id, namespace, rooms, ends)
    const sent = this.prepare(notice)
    this.#onNotice?.(notice, sent)
    const bytes = encodedBytes(sent.envelope!)
    const channel = `${this.#prefix}all`
    const publish = (db: Store): Promise<unknown> =>
      this.#isClosing && bytes + OVERHEAD_BYTES <= this.valueBytes
        ? (db as Store & PublishOperation).pubsub.publish({ channel, message: sent.envelope })
        : this.#publish(db, channel, sent.envelope!, bytes)
    return this.#start(publish, bytes)
  }

  async #start(write: (db: Store) => Promise<unknown>, bytes: number): Promise<unknown> {
    if (this.#store !== undefined) return write(this.#store())
    if (this.#waiting.length >= MAX_WAITING || this.#waitingBytes + bytes > MAX_WAITING_BYTES) {
      const text = `${this.#waiting.length} writes with ${this.#waitingBytes} bytes already wait for the store to open`
      throw new ConcordError('OVERLOADED', text)
    }
    this.#waitingBytes += bytes
    return new Promise((resolve) => void this.#waiting.push(() => resolve(this.#start(write, bytes))))
  }

  async #publish(db: Store, channel: string, envelope: Envelope, bytes: number): Promise<unknown> {
    if (bytes > MAX_MESSAGE_BYTES) {
      const text = `it has ${bytes} bytes, expected at most ${MAX_MESSAGE_BYTES}`
      throw new ConcordError('VALUE_TOO_LARGE', text, { details: { bytes, maxBytes: MAX_MESSAGE_BYTES } })
    }
    const { valueBytes } = this
    try {
      if (bytes + OVERHEAD_BYTES <= valueBytes) return await db.publish(channel, envelope)
      return await this.#publishParts(db, channel, envelope, bytes)
    } catch (error) {
      // If the store refused the size, and its error names a lower limit than we assumed, try again with that limit.
      const limit = ConcordError.is(error) && error.code === 'VALUE_TOO_LARGE' && error.details?.['maxBytes']
      if (typeof limit !== 'number' || limit >= valueBytes) throw error
      this.valueBytes = limit
      return this.#publish(db, channel, envelope, bytes)
    }
  }

  async #publishParts(db: Store, channel: string, envelope: Envelope, bytes: number): Promise<void> {
    if (this.#splitBytes + bytes > MAX_SPLIT_BYTES)
      throw new ConcordError('OVERLOADED', `${this.#splitBytes} bytes of large messages are still being sent`)
    this.#splitBytes += bytes
    try {
      const parts = split(envelope, Math.min(PART_BYTES, this.valueBytes - OVERHEAD_BYTES))
      await Promise.all(parts.map((part) => db.publish(channel, part)))
    } finally {
      this.#splitBytes -= bytes
    }
  }
}
