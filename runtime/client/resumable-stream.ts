/**
 * A stream that the client resumes. When the connection breaks, the node closes or has no leader, or a proxy
 * ends the response, the client opens it again, at another endpoint if there is one, after the last record
 * that the reader has received. It ends when the reader ends it, when its node announces that it starts again, when a
 * restored cluster replaces its own, when the next node has another history, or with an error that another attempt cannot resolve.
 */
import type { Revision } from '../../core/api/types.ts'
import { inMicrotask } from '../../core/base/deferred.ts'
import { Backoff } from '../../core/base/time.ts'
import { codesOf } from '../../core/base/temporary-errors.ts'
import { ConcordError, type ErrorCode } from '../../core/errors.ts'
import { MalformedError } from '../../core/codec/bytes.ts'
import type { Call } from '../../core/store/call-options.ts'
import { type Page, valueIfAny } from '../protocol/messages.ts'
import { restoredBetween } from './cluster-binding.ts'
import { SILENCE_MS } from './keepalive.ts'
import { Outage } from './outage.ts'
import type { RemoteCalls, Sending } from './remote-calls.ts'
import { closeIfUnread, closeIterator, pages } from './remote-pages.ts'
import type { Link, Reply } from './request.ts'
import {
  HEARTBEAT_MS,
  type ResumableRecord,
  type StreamInput,
  type StreamPosition,
} from '../protocol/stream-position.ts'

/** A node that has had no leader for this long is left, if there is another endpoint: it gets no changes. */
const LEADERLESS_MS = 10_000
const FIRST_PAUSE_MS = 200
const MAX_PAUSE_MS = 5000
/**
 * Errors that may be temporary, or limited to one node: this many in a row, without a record between them,
 * are final.
 */
const MAX_REFUSALS = 5

/**
 * Temporary, like `retryable` errors: reading twice is harmless. Of the errors of an unavailable node, only `STOPPED` is
 * never `retryable`.
 */
export const LOST = codesOf(['connectionLost', 'timedOut'], { also: ['STOPPED'] })
/** The plugin is off at this node, or the node is of a version without it; or a snapshot took too long to read. */
const REFUSING: ReadonlySet<ErrorCode> = new Set(['PLUGIN_NOT_ENABLED', 'UNSUPPORTED', 'SNAPSHOT_TOO_OLD'])

const pageIn = (head: unknown): Page => (head as { readonly page: Page }).page

/**
 * Makes a watch ask for marks, by which the next node checks that it has the same history. Their options go into the head of the
 * request: nodes of earlier versions ignore them there, but would refuse them in the input. COMPAT(wire, e996b295)
 */
function withMarks(sending: Sending): Sending {
  if (sending.fields?.['name'] !== 'watch') return sending
  const { marks = false, afterMark, ...input } = sending.values![0] as StreamInput
  // An invalid value is sent as it is, and the node refuses it.
  const newerInput = { marks: marks === false || marks, afterMark }
  return { ...sending, fields: { ...sending.fields, newerInput }, values: [input] }
}

export class ResumableStream {
  readonly #calls: RemoteCalls
  readonly #sending: Sending
  readonly #call: Call
  /** Timeout of one attempt to open the stream. */
  readonly #timeoutMs: number
  readonly #position: StreamPosition
  readonly #outage: Outage
  /** A node that sends no record for this long, not even a heartbeat, is reported as lost. */
  #silenceMs = Infinity
  /** The connection over which it was last opened. */
  #link: Link | undefined
  /** The pause before the stream is opened again; progress resets it. */
  readonly #backoff = new Backoff(FIRST_PAUSE_MS, MAX_PAUSE_MS)
  #refusals = 0
  /** The last error after which the stream was to be opened again. */
  lastFailure: ConcordError | undefined

  /**
   * @param sending the request that opens the stream, without its input.
   * @param call its `signal` ends the stream, its deadline is that of the first opening.
   * @param position where it begins.
   */
  constructor(calls: RemoteCalls, sending: Sending, call: Call, position: StreamPosition) {
    this.#calls = calls
    this.#sending = sending
    this.#call = call
    this.#timeoutMs = call.deadlineMs - calls.client.nowMs()
    this.#position = position
    this.#outage = new Outage(calls.client.clock, position)
  }

  /** Rejects when the stream cannot be opened the first time. Awaits nothing before it sends, so that later writes follow it. */
  async open(): Promise<AsyncGenerator<unknown, void, undefined>> {
    const first = await this.#requestOpen(this.#call)
    this.#link = first.from
    const open = { calls: this.#calls, link: first.from, iterator: pageIn(first.head).iterator }
    return this.#records(first, closeIfUnread(open, this.#call.signal))
  }

  async *#records(first: Reply, beginReading: () => void): AsyncGenerator<unknown, void, undefined> {
    beginReading()
    let reply: Reply | undefined = first
    for (;;) {
      try {
        reply ??= yield* this.#reopened(first.from)
        yield* this.#readFrom(reply)
      } catch (error) {
        const restored = restoredBetween(first.from, this.#link!)
        if (restored !== undefined) throw this.#withPosition(restored)
        if (reply?.from.restartError === undefined) this.#handleFailure(error, reply !== undefined)
      }
      // The next node may know the reader's revision from another history.
      if (reply?.from.restartError !== undefined) throw reply.from.restartError
      reply = undefined
      const pause = this.#calls.client.pause(this.#backoff.next(), this.#call.signal, this.#link)
      yield* this.#outage.during(pause)
    }
  }

  /** One attempt to open the stream again, in the cluster of its first link. */
  async *#reopened(first: Link): AsyncGenerator<unknown, Reply, undefined> {
    const calls = this.#calls
    const call = { ...this.#call, deadlineMs: calls.client.nowMs() + this.#timeoutMs }
    const opening = calls.client.link(call).then((link) => {
      this.#use(link, first)
      return this.#requestOpen(call)
    })
    let reply: Reply | undefined
    try {
      const opened = yield* this.#outage.during(opening)
      // Check again, because the request may have been repeated over another link.
      this.#use(opened.from, first)
      reply = opened
      return reply
    } finally {
      // The reader may have left at a report of the outage, after the node had opened the stream.
      if (reply === undefined) {
        opening.then(
          ({ head, from }) => closeIterator({ calls, link: from, iterator: pageIn(head).iterator }),
          () => undefined,
        )
      }
    }
  }

  #use(link: Link, first: Link): void {
    this.#link = link
    const restored = restoredBetween(first, link)
    if (restored !== undefined) throw restored
  }

  async #requestOpen(call: Call): Promise<Reply> {
    const ask = (hasHeartbeats: boolean): Promise<Reply> => {
      const beatMs = Math.min(this.#position.heartbeatMs ?? Infinity, HEARTBEAT_MS)
      this.#silenceMs = hasHeartbeats ? beatMs + SILENCE_MS : Infinity
      return this.#calls.send(
        withMarks({ ...this.#sending, values: [this.#position.input(hasHeartbeats)], call }),
      )
    }
    try {
      return await ask(true)
    } catch (error) {
      const isRefused = ConcordError.is(error) && error.details?.['field'] === 'heartbeatMs'
      if (!isRefused || this.#position.wantsHeartbeats) throw error
      return ask(false)
    }
  }

  /**
   * Returns when the stream has ended without an error, which such a stream never does by itself, or when its
   * node must be left.
   */
  async *#readFrom(reply: Reply): AsyncGenerator<unknown, void, undefined> {
    const { client } = this.#calls
    const first = pageIn(reply.head)
    this.#position.begin(first.revision)
    const all = pages(this.#calls, { ...reply, head: first }, { ...this.#call, deadlineMs: Infinity }, true)
    let isFirst = true
    try {
      for (;;) {
        const { done, value: page } = yield* this.#outage.during(all.next(), this.#silenceMs)
        if (done === true) return this.#outage.note('the node has ended the stream')
        for (const place of page.records) {
          const record = valueIfAny(page.values, place) as ResumableRecord
          if ((record.leaderlessMs ?? 0) >= LEADERLESS_MS && client.alternatives > 1) {
            this.#outage.note('the node has no contact with a leader or its database')
            return client.leave(reply.from)
          }
          const delivered = this.#take(record)
          // The first record only repeats where the stream was resumed.
          if (!isFirst) this.#backoff.reset()
          isFirst = false
          if (delivered !== undefined) yield delivered
        }
      }
    } finally {
      await all.return(undefined)
    }
  }

  /** The record as the reader gets it; undefined for one without news. */
  #take(record: ResumableRecord): ResumableRecord | undefined {
    const { after } = this.#position
    const delivered = this.#position.take(record)
    if (this.#position.after !== after) this.#refusals = 0
    this.#calls.client.spread?.noteRevision(record.revision)
    return this.#outage.end(delivered)
  }

  /** Throws an error that another attempt cannot resolve. */
  #handleFailure(error: unknown, wasOpen: boolean): void {
    const { client } = this.#calls
    if (client.isClosed) throw new ConcordError('STOPPED', 'this client has been closed', { cause: error })
    if (!ConcordError.is(error)) throw error
    const { code, cause, retryable } = error
    const isMalformed = cause instanceof MalformedError
    // A node has accepted this input before: one that refuses it is of a version that does not know the
    // method.
    const isUnknown = code === 'INVALID_ARGUMENT' && !wasOpen
    const isOtherCluster = code === 'CANNOT_CONNECT' && !retryable
    if (isMalformed || isUnknown || isOtherCluster || REFUSING.has(code)) this.#refusals++
    else if (!retryable && !LOST.has(code)) throw this.#withPosition(error)
    if (this.#refusals >= MAX_REFUSALS) throw this.#withPosition(error)
    this.lastFailure = error
    this.#outage.note(error.message)
    if (code !== 'CONNECTION_LOST' && this.#link !== undefined) client.leave(this.#link)
  }

  /** Adds the position to the error, so that the caller can resume the stream. */
  #withPosition(error: ConcordError): ConcordError {
    const { after } = this.#position
    const { code, message, outcome, retryable, details, cause } = error
    if (after === undefined || details?.['after'] !== undefined) return error
    const why =
      cause instanceof MalformedError ? `${message}: ${cause.message}` : (tooLarge(error) ?? message)
    const text = `the stream ended after revision ${after}: ${why}`
    return new ConcordError(code, text, { outcome, retryable, details: { ...details, after }, cause })
  }
}

/** The node's own message gives advice for calls with keys. */
function tooLarge({ code, details }: ConcordError): string | undefined {
  if (code !== 'BATCH_TOO_LARGE') return undefined
  const { found, limit } = details as { readonly found: number; readonly limit: number }
  return `the next record makes a message of ${found} bytes, and the node sends at most ${limit}`
}

/**
 * A resumable stream begins at the revision of its call, although the first `next` opens it: what this client
 * writes between the two belongs to it. The client requests that revision ahead of all later
 * requests, and the node keeps nothing for it. A loop calls `next` in the same turn as the method. Then
 * nothing is sent, because the request that opens the stream determines where it begins.
 */
export class CallRevision {
  readonly #opened = new AbortController()
  readonly #answer: Promise<Revision | undefined>
  #isSent = false

  /** @param sending the request that would open the stream. */
  constructor(calls: RemoteCalls, sending: Sending) {
    this.#answer = this.#ask(calls, withMarks(sending))
    // The first `next` reports the error, if it is called.
    this.#answer.catch(() => undefined)
    // A request is sent in a microtask, like those of all calls that follow in this turn.
    inMicrotask(() => {
      this.#isSent = true
    })
  }

  /**
   * To be called by the first `next`, before it awaits anything. Returns undefined when the stream is opened in the turn of
   * its call; rejects when the node could not be reached.
   */
  take(): Promise<Revision | undefined> | undefined {
    if (this.#isSent) return this.#answer
    this.#opened.abort()
    return undefined
  }

  async #ask(calls: RemoteCalls, { fields, call, ...sending }: Sending): Promise<Revision | undefined> {
    const probe = { ...fields, isProbe: true }
    const { signal } = this.#opened
    const { head, from } = await calls.send({ ...sending, fields: probe, call: { ...call, signal } })
    const { iterator, revision } = pageIn(head)
    // A node of the previous version does not support probes, and has opened the stream. COMPAT(wire, b806cff)
    closeIterator({ calls, link: from, iterator })
    return revision
  }
}
