/**
 * The writes and messages of one server or emitter. They reach the store in the order of their calls, also before it is open.
 *
 * `db.publish` retries a message until its deadline, and commits it once and in order. With recovery, events and commands get a
 * deadline that outlasts an outage. Other messages keep that of the store, because a late request or heartbeat is of no use.
 */
import { randomBytes } from 'node:crypto'
import type { Store } from '../../../core/api/store.ts'
import { limitsOf } from '../../../core/base/private/call-limits.ts'
import { isThenable } from '../../../core/base/guards.ts'
import { ConcordError } from '../../../core/errors.ts'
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

/** Bounds of what waits for the store to open. Afterwards the bounds of the store apply. */
const MAX_WAITING = 10_000
const MAX_WAITING_BYTES = 64 * 1024 * 1024
/** Bound of the split messages in progress. It leaves room for small ones in the 64 MiB of `db.publish`. */
const MAX_SPLIT_BYTES = 48 * 1024 * 1024
/** The longest time for which `db.publish` retries. */
const MAX_RETRY_MS = 300_000
const PART_BYTES = 256 * 1024
/** The fields of an envelope or a part, besides its content. */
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
  /** The store's `limits.valueBytes`, as far as it is known. */
  valueBytes = 1024 * 1024
  lastNumber = 0
  #isClosing = false
  /** The losses by their effect. They are merged separately, so that a burst of events does not widen the audience of a command. */
  readonly #losses: Record<LossEffect, Losses> = {
    sessions: new Losses((namespace, rooms) => this.#sendNotice(namespace, rooms, 'sessions')),
    connections: new Losses((namespace, rooms) => this.#sendNotice(namespace, rooms, 'connections')),
  }
  readonly #prefix: string
  readonly #recoveryMs: number | undefined
  readonly #report: Report
  readonly #onNotice: NoticeListener | undefined
  readonly #retries = new AbortController()
  /** The store with the longer deadline. It is made once, because only messages of the same store share a batch. */
  #retrying: Store | undefined
  /** The store's own deadline. Set with `#retrying`. */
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

  /** Later writes go to this store. */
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

  /** Limits waiting and later messages to the deadline of the store, because the longer one would delay the shutdown. */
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
   * Calls `write` at once if the store is open, so that `db.close()` waits for it. Never rejects: an error is reported with the
   * text `failure`, and is the result.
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

  /** Publishes on a channel below the prefix. A failure is reported, and passed to `onFailure` after this call. */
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
    // The server announces no loss for an event that it cannot encode: Socket.IO's parser refuses it for the local clients, too.
    const rooms = isNeeded && envelope !== undefined ? message.data.opts.rooms : undefined
    const { nsp } = message
    // A socket that lacks a command may be banned, or in a room that it was to leave.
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

  /** Returns the notices in progress. Each message calls it, so it adds no callback to them. */
  #startNotices(): Promise<void>[] {
    const { sessions, connections } = this.#losses
    return [sessions.announce(), connections.announce()].filter((sending) => sending !== undefined)
  }

  #withRetries(db: Store): Store {
    if (this.#isClosing) return db
    if (this.#retrying !== undefined) return this.#retrying
    const stopped = this.#retries.signal
    const { timeoutMs, signal } = limitsOf(db)
    this.#timeoutMs = timeoutMs
    return (this.#retrying = db.with({
      timeoutMs: Math.max(timeoutMs, Math.min(this.#recoveryMs!, MAX_RETRY_MS)),
      signal: signal ? AbortSignal.any([signal, stopped]) : stopped,
    }))
  }

  /** Publishes the notice of a loss. Its failure is not reported, because that of the lost message was. */
  async #sendNotice(namespace: string, rooms: readonly string[], ends: LossEffect): Promise<unknown> {
    // A closing server makes a single attempt, which would overtake the messages in progress.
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
      // The refusal names the store's limit, which is lower than assumed.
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
