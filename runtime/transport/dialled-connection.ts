/**
 * One connection that this node dials, repeatedly if it is to be kept: dial, TLS, handshake, session. When it
 * ends, there is a pause that doubles from 50 ms to 2 s, with jitter, and starts from 50 ms again when a peer
 * has shown that it is alive.
 *
 * A connection that is kept also distinguishes a dead peer from a silent one: if it was reset, and an
 * immediate attempt to dial again was refused, no process listens there any more (`lost`). Silence never
 * means that.
 */
import type { Socket } from 'node:net'
import { Backoff } from '../../core/base/time.ts'
import { untraced } from '../../engine/helpers/untraced.ts'

import type { ConcordError } from '../../core/errors.ts'
import type { HandshakeInfo, RefusalDetail, RefusalReason, Timer } from '../../engine/ports.ts'
import type { NodeId } from '../../core/raft/types.ts'
import { parseAddress } from '../../engine/helpers/address.ts'
import { cannotReach } from './calls.ts'
import { DiallingHandshake, type HandshakeResult } from './handshake.ts'
import type { Lane } from './hello.ts'
import type { TransportContext } from './options.ts'
import type { Secured } from './security.ts'
import type { PeerSession } from './session.ts'
import { type Closing, FramedSocket } from './framed-socket.ts'

/** A peer whose process ends may still accept a connection or two and reset them before it refuses. */
const SUSPECT_DIALS = 3

export interface DialledConnectionOwner {
  /** Whether a kept connection is to be dialled now; `dial` is called again when that changes. */
  wants?(): boolean
  otherRuns(id: NodeId, runId: string): HandshakeInfo['otherRuns']
  /** Called before any data has arrived over it. */
  up(session: PeerSession): void
  down(session: PeerSession, closing: Closing): void
  lost?(): void
  failed(failure: DialFailure): void
}

export interface DialFailure {
  readonly kind: 'refused' | 'refusedBy' | 'failed' | 'malformed'
  readonly message: string
  readonly reason?: RefusalReason | undefined
  readonly detail?: RefusalDetail | undefined
  readonly peer?: NodeId | undefined
}

export interface DialGoal {
  readonly address: string
  readonly lane: Lane
  readonly expected?: NodeId | undefined
  /** Dial again whenever it ends; otherwise only once, on request. */
  readonly isKept: boolean
}

interface Attempt {
  socket: Socket | undefined
  readonly timer: Timer
  settled: boolean
}

export class DialledConnection {
  readonly #goal: DialGoal
  readonly #context: TransportContext
  readonly #secured: Secured
  readonly #owner: DialledConnectionOwner
  session: PeerSession | undefined
  #attempt: Attempt | undefined
  /** Callers that wait for the attempt in progress. */
  #waiting: { resolve: (session: PeerSession) => void; reject: (error: Error) => void }[] = []
  #pause: Timer
  readonly #backoff: Backoff
  #suspectDials = 0
  #upAtMs = 0
  #stopped = false

  constructor(goal: DialGoal, context: TransportContext, secured: Secured, owner: DialledConnectionOwner) {
    this.#goal = goal
    this.#context = context
    this.#secured = secured
    this.#owner = owner
    this.#backoff = new Backoff(context.settings.minBackoffMs, context.settings.maxBackoffMs)
  }

  /** Times a session was established. */
  sessions = 0

  /** No attempt to connect is in progress, and neither side waits for a response. */
  get isIdle(): boolean {
    return this.#attempt === undefined && this.session?.isIdle !== false
  }

  /**
   * The current session, or the one that the attempt in progress may bring; dials if the connection is not
   * kept, after the end of a session that is closing.
   */
  reach(): Promise<PeerSession> {
    if (this.session?.isOpen === true) return Promise.resolve(this.session)
    const { isKept } = this.#goal
    if (!isKept) this.dial()
    if (this.#attempt === undefined && (isKept || this.session === undefined)) {
      return Promise.reject(
        cannotReach(this.#goal.expected ?? this.#goal.address, 'the last attempt has just failed'),
      )
    }
    return new Promise((resolve, reject) => this.#waiting.push({ resolve, reject }))
  }

  dial(): void {
    if (this.#stopped || this.#attempt !== undefined || this.session !== undefined) return
    if (this.#owner.wants?.() === false) return
    this.#context.clock.cancel(this.#pause)
    const { handshakeMs } = this.#context.settings
    const attempt: Attempt = {
      socket: undefined,
      settled: false,
      timer: this.#context.clock.after(handshakeMs, () => {
        this.#failed(attempt, { kind: 'failed', message: `it has not answered in ${handshakeMs} ms` })
      }),
    }
    this.#attempt = attempt
    const to = parseAddress(this.#context.dial(this.#goal.address))
    if (to === undefined) {
      const message = `expected host:port, found "${this.#goal.address}"`
      return this.#context.clock.soon(() => this.#failed(attempt, { kind: 'failed', message }))
    }
    const open = (dial: () => Socket): void => {
      attempt.socket?.destroy()
      attempt.socket = untraced(dial)
        .unref()
        .on('error', () => {})
    }
    open(() =>
      this.#secured.dial(
        to,
        () => this.#connected(attempt),
        (error, dialAgain) =>
          dialAgain === undefined || attempt.settled ? this.#notConnected(attempt, error) : open(dialAgain),
      ),
    )
  }

  #connected(attempt: Attempt): void {
    const { socket } = attempt
    if (attempt.settled || socket === undefined) return
    const wire = new FramedSocket(socket, this.#context.clock, this.#secured.checksums)
    const handshaking = {
      address: this.#goal.address,
      credentials: this.#secured.credentials(socket),
      otherRuns: (id: NodeId, runId: string) => this.#owner.otherRuns(id, runId),
      done: (result: HandshakeResult) => this.#handshakeDone(attempt, result),
    }
    void new DiallingHandshake(wire, this.#context, handshaking, this.#goal.lane, this.#goal.expected)
  }

  #notConnected(attempt: Attempt, error: Error): void {
    if (attempt.settled) return
    const isRefused = codesOf(error).includes('ECONNREFUSED')
    if (isRefused && this.#suspectDials > 0) {
      this.#suspectDials = 0
      this.#owner.lost?.()
    } else if (!isReset(error)) {
      this.#suspectDials = 0
    }
    this.#failed(attempt, { kind: 'failed', message: error.message || codesOf(error).join(', ') })
  }

  #handshakeDone(attempt: Attempt, result: HandshakeResult): void {
    if (attempt.settled) {
      if ('session' in result) result.session.close('local')
      return
    }
    if ('session' in result) return this.#up(attempt, result.session)
    if (result.kind === 'closed') {
      const { cause, error } = result.closing
      if (cause !== 'reset') this.#suspectDials = 0
      const kind = cause === 'malformed' ? 'malformed' : 'failed'
      return this.#failed(attempt, {
        kind,
        message: error?.message ?? this.#closedEarly,
      })
    }
    this.#suspectDials = 0
    const { kind, refusal, peer } = result
    this.#failed(attempt, { kind, ...refusal, peer }, false)
  }

  get #closedEarly(): string {
    const hint = this.#secured.checksums
      ? '; if it has cluster.secret or cluster.tls, this node needs them too'
      : ''
    return `it has closed the connection in the handshake${hint}`
  }

  #up(attempt: Attempt, session: PeerSession): void {
    this.#settle(attempt)
    this.#suspectDials = 0
    this.session = session
    this.sessions++
    this.#upAtMs = this.#context.clock.monotonicMs()
    session.closed = (closing) => this.#down(session, closing)
    this.#owner.up(session)
    for (const { resolve } of this.#waiting.splice(0)) resolve(session)
  }

  #down(session: PeerSession, closing: Closing): void {
    this.session = undefined
    const { clock, settings } = this.#context
    // A peer that accepts connections only to close them is not dialled without a pause.
    const hasLived = clock.monotonicMs() - this.#upAtMs >= settings.pingMs
    if (hasLived) this.#backoff.reset()
    this.#owner.down(session, closing)
    if (!this.#goal.isKept && this.#waiting.length > 0) this.dial()
    if (!this.#goal.isKept || this.#stopped) return
    if (closing.cause === 'reset') this.#suspectDials = SUSPECT_DIALS
    if (closing.cause !== 'reset' || !hasLived) return this.#dialLater()
    // At once, but not within the call that closes: the kernel of a dying peer is still closing its sockets.
    clock.soon(() => this.dial())
  }

  #failed(attempt: Attempt, failure: DialFailure, destroy = true): void {
    if (attempt.settled) return
    this.#settle(attempt)
    if (destroy) attempt.socket?.destroy()
    if (this.#suspectDials > 0) this.#suspectDials--
    const what = this.#goal.expected ?? this.#goal.address
    for (const { reject } of this.#waiting.splice(0))
      reject(cannotReach(what, failure.message, failure.detail))
    const { kind, message } = failure
    this.#owner.failed(
      kind === 'failed' ? { ...failure, message: `cannot connect to the peer: ${message}` } : failure,
    )
    if (this.#goal.isKept && !this.#stopped) this.#dialLater()
  }

  #settle(attempt: Attempt): void {
    attempt.settled = true
    this.#context.clock.cancel(attempt.timer)
    if (this.#attempt === attempt) this.#attempt = undefined
  }

  #dialLater(): void {
    const { clock, entropy } = this.#context
    const delayMs = Backoff.jitter(this.#backoff.next(), entropy)
    clock.cancel(this.#pause)
    this.#pause = clock.after(delayMs, () => this.dial())
  }

  /** `why`: the error for calls that were not sent. */
  stop(why: ConcordError): void {
    if (this.#stopped) return
    this.#stopped = true
    this.#context.clock.cancel(this.#pause)
    const attempt = this.#attempt
    if (attempt !== undefined) {
      this.#settle(attempt)
      attempt.socket?.destroy()
    }
    for (const { reject } of this.#waiting.splice(0)) reject(why)
    this.session?.close('local', why)
  }
}

/** A host with several addresses fails with an error for each. */
function codesOf(error: Error): readonly string[] {
  const { code, errors, cause } = error as NodeJS.ErrnoException & { errors?: readonly Error[] }
  const own = code === undefined ? [] : [code]
  const inner = errors ?? (cause instanceof Error ? [cause] : [])
  return [...own, ...inner.flatMap(codesOf)]
}

const isReset = (error: Error): boolean =>
  codesOf(error).some((code) => code === 'ECONNRESET' || code === 'EPIPE')
