/**
 * Keeps a key with a TTL alive, and tells by the caller's own clock when it may have expired. The TTL begins when the
 * leader stamps a write, which is after the write was sent: counting from the sending errs on the safe side.
 */
import {
  Backoff,
  ConcordError,
  untraced,
  type Clock,
  type MethodContext,
  type Timer,
} from '../../core/plugin.ts'

const RENEW_AT = 1 / 3
/** The rest of the TTL is the margin for clock drift, and the holder's time to stop. */
const GIVE_UP_AT = 0.9
/** How long a renewal may take when only the wall clock says that the TTL has ended. */
const WALL_GRACE_MS = 1000
const FIRST_ATTEMPT_MS = 1000
/**
 * Failures that end when a node has restarted or taken over. All other temporary errors are marked as retryable, or have
 * an unknown outcome.
 */
const TRANSIENT: ReadonlySet<string> = new Set(['TIMEOUT', 'STOPPED'])
/** How a client, and a node that it has reached later, report that the node's version lacks an operation. */
const LACKS_OPERATION: ReadonlySet<string> = new Set(['UNSUPPORTED', 'PLUGIN_NOT_ENABLED'])

/** A moment on both clocks: the monotonic one stands still while the machine sleeps. */
export interface Stamp {
  readonly monotonicMs: number
  readonly wallMs: number
}

export const stamp = (clock: Clock): Stamp => ({ monotonicMs: clock.monotonicMs(), wallMs: clock.wallMs() })

/** Whether an idempotent call that failed with this error is worth repeating. */
export const isRepeatable = (error: unknown): boolean =>
  ConcordError.is(error) && (error.retryable || error.outcome === 'unknown' || TRANSIENT.has(error.code))

type Renew = (options: { readonly timeoutMs: number }) => Promise<unknown>

export interface RenewalParts {
  readonly clock: Clock
  /** In seconds. */
  readonly ttl: number
  /** When the write that set the TTL was sent. */
  readonly sent: Stamp
  /** Whether the timers keep the process alive. */
  readonly keepAlive: boolean
  /** Sets the TTL again, by an operation that passes the other calls of its client; rejects if it has not. */
  readonly renew: Renew
  /** The same by calls of the store, for a node whose version lacks that operation. */
  readonly renewAtOlderNode?: Renew | undefined
  /** After a restart the store may lack renewals that it has confirmed, so the key counts as lost. */
  readonly onRestart?: MethodContext['onRestart'] | undefined
  /** Called at most once, and not while the renewals are stopped. `cause` is the error of the last renewal, if it failed. */
  readonly onLost: (why: string, cause: unknown) => void
}

export class Renewal {
  readonly #parts: RenewalParts
  readonly #ttlMs: number
  readonly #backoff: Backoff
  readonly #startedMs: number
  #confirmed: Stamp
  #deadlineMs = 0
  #deadlineTimer: Timer
  #renewTimer: Timer
  #lastError: unknown
  #isStopped = false
  #hasOlderNode = false
  #stopListening: (() => void) | undefined

  constructor(parts: RenewalParts) {
    this.#parts = parts
    this.#ttlMs = parts.ttl * 1000
    this.#backoff = new Backoff(Math.min(25, this.#ttlMs / 20), Math.min(500, this.#ttlMs / 20))
    this.#startedMs = parts.clock.monotonicMs()
    this.#confirmed = parts.sent
    this.resume()
  }

  /** Until when the key certainly has not expired, on the monotonic clock. */
  get deadlineMs(): number {
    return this.#deadlineMs
  }

  /** Reports the loss now if the deadline has passed: after a pause, other callbacks may run before the timer. */
  check(): void {
    if (!this.#isStopped && this.#parts.clock.monotonicMs() >= this.#deadlineMs) this.#expire()
  }

  /** A renewal in progress is ignored from now on. */
  stop(): void {
    this.#isStopped = true
    this.#stopListening?.()
    this.#stopListening = undefined
    this.#parts.clock.cancel(this.#deadlineTimer)
    this.#parts.clock.cancel(this.#renewTimer)
  }

  /** Continues after `stop`, from the last renewal that was confirmed. Not after a loss. */
  resume(): void {
    this.#isStopped = false
    this.#stopListening ??= this.#parts.onRestart?.((cause) => {
      this.stop()
      const text = `the node starts again: ${cause.message}`
      this.#parts.onLost(text, new ConcordError('NOT_READY', text, { cause }))
    })
    this.#confirm(this.#confirmed)
  }

  #confirm(sent: Stamp): void {
    this.#confirmed = sent
    this.#lastError = undefined
    this.#backoff.reset()
    // The deadline gets its timer when the renewal begins, which most locks never reach.
    this.#deadlineMs = sent.monotonicMs + GIVE_UP_AT * this.#ttlMs
    this.#parts.clock.cancel(this.#deadlineTimer)
    this.#renewAt(sent.monotonicMs + RENEW_AT * this.#ttlMs)
  }

  #renewAt(timeMs: number): void {
    // After `resume`, a renewal that was in progress finds a timer set.
    this.#parts.clock.cancel(this.#renewTimer)
    this.#renewTimer = this.#at(timeMs, () => void this.#renew())
  }

  #setDeadline(deadlineMs: number): void {
    this.#deadlineMs = deadlineMs
    this.#parts.clock.cancel(this.#deadlineTimer)
    this.#deadlineTimer = this.#at(deadlineMs, () => this.#expire())
  }

  #at(timeMs: number, run: () => void): Timer {
    const { clock, keepAlive } = this.#parts
    return untraced(() => clock.after(Math.max(0, timeMs - clock.monotonicMs()), run, { keepAlive }))
  }

  async #renew(): Promise<void> {
    this.check()
    if (this.#isStopped) return
    const { clock } = this.#parts
    const sent = stamp(clock)
    // Either the machine has slept or its wall clock was set: only a renewal can tell which.
    const isOverByWall = sent.wallMs - this.#confirmed.wallMs >= GIVE_UP_AT * this.#ttlMs
    this.#setDeadline(Math.min(this.#deadlineMs, isOverByWall ? sent.monotonicMs + WALL_GRACE_MS : Infinity))
    try {
      await this.#send({ timeoutMs: Math.ceil(this.#timeoutMs) })
      if (!this.#isStopped) this.#confirm(sent)
    } catch (error) {
      if (this.#isStopped) return
      this.#lastError = error
      if (!isRepeatable(error)) return this.#lose(`its renewal was refused: ${(error as Error).message}`)
      this.#renewAt(clock.monotonicMs() + this.#backoff.next())
    }
  }

  async #send(options: Parameters<Renew>[0]): Promise<unknown> {
    const { renew, renewAtOlderNode } = this.#parts
    if (this.#hasOlderNode) return renewAtOlderNode!(options)
    try {
      return await renew(options)
    } catch (error) {
      const isLacking = ConcordError.is(error) && LACKS_OPERATION.has(error.code)
      if (!isLacking || renewAtOlderNode === undefined) throw error
      this.#hasOlderNode = true
      return this.#send(options)
    }
  }

  /**
   * A client leaves a silent node only 3 s after a call has timed out there, so the first attempt is short: that leaves
   * time to renew at another node. Later attempts wait longer, for a cluster that is merely slow.
   */
  get #timeoutMs(): number {
    const longestMs = RENEW_AT * this.#ttlMs
    if (this.#lastError !== undefined) return longestMs
    return Math.min(longestMs, Math.max(FIRST_ATTEMPT_MS, this.#ttlMs / 10))
  }

  #expire(): void {
    const now = stamp(this.#parts.clock)
    const sinceMs = now.monotonicMs - this.#confirmed.monotonicMs
    const sleptMs = now.wallMs - this.#confirmed.wallMs - sinceMs
    // If the first write took longer than the TTL, the deadline had passed before there was a timer that could be late.
    const lateMs = now.monotonicMs - Math.max(this.#deadlineMs, this.#startedMs)
    const reasons = [
      `no renewal was confirmed for ${Math.round(sinceMs)} ms, with a ttl of ${this.#parts.ttl} s`,
    ]
    if (sleptMs > RENEW_AT * this.#ttlMs) reasons.push(`the machine slept for ${Math.round(sleptMs)} ms`)
    if (this.#lastError instanceof Error) reasons.push(`the last attempt failed: ${this.#lastError.message}`)
    if (this.#lastError === undefined && lateMs > (1 - GIVE_UP_AT) * this.#ttlMs) {
      reasons.push('this process was paused, or its event loop was blocked')
    } else if (this.#lastError === undefined || (this.#lastError as ConcordError).code === 'TIMEOUT') {
      reasons.push(
        'writes are slow: check the network, the disk, and whether the thread pool of a node is full',
      )
    }
    this.#lose(reasons.join('; '))
  }

  #lose(why: string): void {
    this.stop()
    this.#parts.onLost(why, this.#lastError)
  }
}
