/**
 * Holds the calls of a client that has no connection, and decides when to dial for them.
 *
 * What happens when no node can be reached depends on the kind of client:
 * - An ordinary client rejects the waiting calls, and tries again at the next call.
 * - A lazy client can be used before any node is up. Its calls wait until their deadlines, while it dials again and
 *   again.
 * - A standby is the client of a node that the application runs itself, in a process called the owner. When the node
 *   ends, a successor may replace it at the same address, which is called a takeover. If a successor is expected
 *   (`Standby.expectsSuccessor`), the calls wait for it.
 *
 * | state         | event                                       | next state                |
 * |---------------|---------------------------------------------|---------------------------|
 * | idle, pausing | a first call, or an overdue socket answers  | dialling                  |
 * | pausing       | the timer fires                             | dialling                  |
 * | dialling      | success: the waiting calls start            | idle                      |
 * | dialling      | failure in a standby                        | awaitingOwner             |
 * | dialling      | other failure: see `fateOfCalls`            | idle, pausing or dialling |
 * | awaitingOwner | `Standby.beforeRetry` resolves, or rejects  | dialling, or idle         |
 *
 * Invariants:
 * - There is at most one attempt at a time, which all waiting calls share.
 * - While calls wait, the state is not `idle`.
 * - Waiting calls start in their order, and before any later call.
 * - After `close`, no call waits and no attempt begins.
 */
import { Backoff } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { sizeOfQueue } from '../../engine/helpers/queue-sizes.ts'
import { succeeds } from '../../engine/helpers/succeeds.ts'
import type { Deadline, Entropy, Timer } from '../../engine/ports.ts'
import type { NodeHello } from '../protocol/messages.ts'
import { WaitingCalls } from '../waiting-calls/waiting-calls.ts'
import { isRestoring } from './cluster-binding.ts'
import { type AttemptParts, ConnectionAttempt, HANDSHAKE_MS } from './connection-attempt.ts'
import { type Connection, cannotConnect } from './connection.ts'
import { OverdueAttempts } from './overdue-attempts.ts'

/** Longest pause between two attempts while calls wait. */
const REDIAL_MS = 200
/** Longest pause between two attempts of a lazy client that has not connected yet, while no call waits. */
const IDLE_REDIAL_MS = 5000
const MAX_WAITING = 262_144

type Mode =
  | { readonly kind: 'ordinary' | 'standby' | 'lazy' }
  /** A lazy client that has never been connected. It dials even while no call waits. */
  | { readonly kind: 'lazyStarting'; readonly onFirst: (hello: NodeHello) => void }

/** `done` resolves when the result of the attempt has been handled. It never rejects. */
type State =
  | { readonly kind: 'idle' }
  /** The timer does not keep the process alive, but the deadlines of waiting calls do. */
  | { readonly kind: 'pausing'; readonly timer: Timer }
  | { readonly kind: 'dialling'; readonly done: Promise<void>; readonly attempt: ConnectionAttempt }
  | { readonly kind: 'awaitingOwner'; readonly done: Promise<void> }

interface QueueParts extends AttemptParts {
  readonly entropy: Pick<Entropy, 'random'>
  /** Called after a successful attempt, before the waiting calls start. */
  readonly onConnected: (hello: NodeHello) => void
}

export class ConnectionQueue {
  readonly #parts: QueueParts
  readonly #waiting: WaitingCalls<Connection>
  readonly #overdue: OverdueAttempts
  readonly #idlePauses = new Backoff(REDIAL_MS, IDLE_REDIAL_MS)
  readonly #closing = new AbortController()
  /** Aborts at `close`. */
  readonly closedSignal: AbortSignal = this.#closing.signal
  #mode: Mode
  #state: State = { kind: 'idle' }
  /** Set by `closeIfNodeIsDown`. */
  #isFinishing = false
  /** Why the last attempt failed. Only `#timeoutError` reads it. */
  #lastError: unknown

  constructor(parts: QueueParts) {
    this.#parts = parts
    this.#mode = { kind: parts.dialer.standby === undefined ? 'ordinary' : 'standby' }
    this.#overdue = new OverdueAttempts(parts.clock, () => this.#switchToOverdue())
    this.#waiting = new WaitingCalls({
      clock: parts.clock,
      maxCalls: MAX_WAITING,
      maxBytes: sizeOfQueue('heldCalls'),
      overloaded,
      tooLate: () => this.#timeoutError(),
    })
  }

  get isLazy(): boolean {
    return this.#mode.kind === 'lazy' || this.#mode.kind === 'lazyStarting'
  }

  /** The end of the attempt in progress, if there is one. */
  get attemptDone(): Promise<void> | undefined {
    const state = this.#state
    return state.kind === 'dialling' || state.kind === 'awaitingOwner' ? state.done : undefined
  }

  get hasCalls(): boolean {
    return this.#waiting.size > 0
  }

  /**
   * Queues a call until there is a connection, and then calls `run` with that connection. Dials if necessary.
   *
   * A call leaves the queue at its own deadline, but the attempt continues for the other calls and for later ones. So
   * if a node is only slow to send its hello, the next call finds the connection ready.
   */
  add<R>(deadline: Deadline, args: unknown, run: (connection: Connection) => R): Promise<Awaited<R>> {
    if (this.closedSignal.aborted) throw closed()
    const { deadlineMs, signal } = deadline
    const untilMs = Number.isFinite(deadlineMs) ? deadlineMs : this.#parts.clock.monotonicMs() + HANDSHAKE_MS
    // If other calls are waiting already, an attempt is in progress or due soon.
    const isFirst = !this.hasCalls
    const result = this.#waiting.add({ deadlineMs: untilMs, signal }, args, run)
    if (isFirst) this.dial()
    return result
  }

  /** Begins an attempt, unless one is in progress or the client is closed. Cuts a pause short. */
  dial(): void {
    if (this.attemptDone === undefined && !this.closedSignal.aborted) this.#beginAttempt()
  }

  /** Spares waiting calls the rest of a pause. Returns `attemptDone`. */
  dialNow(): Promise<void> | undefined {
    if (this.hasCalls) this.dial()
    return this.attemptDone
  }

  /**
   * Makes a new client lazy. It dials in the background until it has connected once. Whenever it has no node, now or
   * later, calls wait for one instead of failing at once. An error that is not temporary, such as a refused token, ends
   * both the dialling and the waiting.
   *
   * @param onFirst gets the first hello, before any waiting call continues. Must not throw.
   */
  keepDialling(onFirst: (hello: NodeHello) => void): void {
    this.#mode = { kind: 'lazyStarting', onFirst }
    this.dial()
  }

  /** From now on, an attempt that fails with a temporary error closes the queue. */
  closeIfNodeIsDown(): void {
    this.#isFinishing = true
  }

  /** Stops dialling for good. The waiting calls and later ones reject with `STOPPED`. */
  close(): void {
    this.#closing.abort(closed())
    if (this.#state.kind === 'dialling') this.#state.attempt.abort(closed())
    if (this.#state.kind === 'pausing') this.#enter({ kind: 'idle' })
    this.#overdue.closeAll()
    this.#waiting.reject(closed())
  }

  #enter(state: State): void {
    if (this.#state.kind === 'pausing') this.#parts.clock.cancel(this.#state.timer)
    this.#state = state
  }

  #beginAttempt(): void {
    const attempt = new ConnectionAttempt(this.#parts, this.#overdue)
    const callsBefore = this.#waiting.added
    const done: Promise<void> = attempt
      .run()
      .then((connection) => this.#succeeded(connection))
      .catch((error: unknown) => this.#failed(error, attempt, done, callsBefore))
    this.#enter({ kind: 'dialling', done, attempt })
  }

  /** If this throws, the attempt has failed after all. */
  #succeeded(connection: Connection): void {
    const { hello, isLost } = connection
    if (this.closedSignal.aborted) throw closed()
    if (this.#mode.kind === 'standby' && isLost) throw cannotConnect(new Error('the node is closing'))
    this.#parts.onConnected(hello)
    this.#enter({ kind: 'idle' })
    this.#lastError = undefined
    if (this.#mode.kind === 'lazyStarting') {
      this.#mode.onFirst(hello)
      this.#mode = { kind: 'lazy' }
    }
    this.#waiting.release(connection)
    // If calls are waiting again, the new connection has been lost already.
    if (this.hasCalls) this.dial()
  }

  /** @param callsBefore the number of calls that had ever joined the queue when the attempt began. */
  async #failed(cause: unknown, attempt: ConnectionAttempt, done: Promise<void>, callsBefore: number) {
    const error = this.closedSignal.aborted ? closed() : cause
    if (this.#overdue.hasAnswer) return this.#beginAttempt()
    this.#lastError = error

    const { standby } = this.#parts.dialer
    if (standby !== undefined) {
      // If the node has ended during the handshake, a call that times out reports the takeover, and not this error.
      if (attempt.hasReachedNode && isBrokenOff(error)) this.#lastError = undefined
      this.#enter({ kind: 'awaitingOwner', done })
      const mayRetry = await succeeds(standby.beforeRetry(error, this.closedSignal))
      if (mayRetry && !this.closedSignal.aborted) return this.#beginAttempt()
    }

    this.#enter({ kind: 'idle' })
    if (this.closedSignal.aborted || (this.#isFinishing && isTemporary(error))) return this.close()
    const fate = fateOfCalls(this.#mode, error)
    if (fate === 'keepWaiting') return this.#pause()
    this.#waiting.reject(error, fate === 'rejectEarlier' ? callsBefore : this.#waiting.added)
    if (this.hasCalls) this.dial()
  }

  #pause(): void {
    const { clock, entropy } = this.#parts
    if (!this.hasCalls && this.#mode.kind !== 'lazyStarting') return
    const longestMs = this.hasCalls ? REDIAL_MS : this.#idlePauses.next()
    const timer = clock.after(Backoff.jitter(longestMs, entropy), () => this.dial())
    this.#enter({ kind: 'pausing', timer })
  }

  /** Called when a node has answered an overdue socket. Ends the attempt in progress, so that the next one takes it. */
  #switchToOverdue(): void {
    if (this.#state.kind === 'dialling') this.#state.attempt.abort()
    else this.dial()
  }

  /**
   * Returns the error for a call whose deadline has passed in the queue. That is normally the error of the last failed
   * attempt, which says more than "no answer yet". But if a lazy client is in a handshake, that error is out of date:
   * it might say that nothing listens, although a node has just accepted the connection.
   */
  #timeoutError(): ConcordError {
    const isOutdated = this.isLazy && this.#state.kind === 'dialling' && this.#state.attempt.hasReachedNode
    if (ConcordError.is(this.#lastError) && !isOutdated) return this.#lastError
    const awaitsTakeover = this.#parts.dialer.standby?.expectsSuccessor() === true
    return awaitsTakeover ? noOwner() : cannotConnect(new Error('the node does not answer'))
  }
}

/**
 * Decides what a failed attempt means for the waiting calls.
 * - `keepWaiting`: the client dials again after a pause.
 * - `rejectEarlier`: the calls that came during the attempt get one of their own, as a node may have started meanwhile.
 * - `rejectAll`: nothing dials until the next call. So a refused token is not sent over and over.
 */
function fateOfCalls({ kind }: Mode, error: unknown): 'keepWaiting' | 'rejectEarlier' | 'rejectAll' {
  // A standby gets here only when `beforeRetry` has given up.
  if (kind === 'standby') return 'rejectAll'
  // An ordinary client waits only for a node that is up and waits for its data, as from the restore of a backup.
  const mayWait = kind === 'ordinary' ? isRestoring(error) : isTemporary(error)
  if (mayWait) return 'keepWaiting'
  return isTemporary(error) ? 'rejectEarlier' : 'rejectAll'
}

/**
 * Whether a later attempt may succeed. `STOPPED` counts too, because another node may replace a node that is closing.
 */
const isTemporary = (error: unknown): boolean =>
  ConcordError.is(error) && (error.retryable || error.code === 'STOPPED')

/** Whether a handshake has failed because its connection ended. A refusal by the node has no `cause`. */
const isBrokenOff = (error: unknown): boolean =>
  ConcordError.is(error) && error.code === 'CANNOT_CONNECT' && error.retryable && error.cause !== undefined

function noOwner(): ConcordError {
  const text = 'the shared node has not answered in time: a takeover is in progress, or its owner is blocked'
  return new ConcordError('CANNOT_CONNECT', text, { retryable: true })
}

function overloaded(waitingCalls: number): ConcordError {
  if (waitingCalls < MAX_WAITING)
    return new ConcordError('OVERLOADED', 'too many requests wait for the first connection; slow down')
  return new ConcordError('OVERLOADED', `${MAX_WAITING} calls wait for a connection already; slow down`)
}

export const closed = (): ConcordError => new ConcordError('STOPPED', 'this client has been closed')
