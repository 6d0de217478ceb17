/**
 * Opens ("dials") a connection to another node, the peer. An attempt connects the socket, sets up TLS if configured,
 * and runs the handshake in which the two nodes introduce themselves. If all of that succeeds, the result is a session
 * (`PeerSession`), which carries messages and calls until the socket closes.
 *
 * A "kept" connection is dialled again whenever an attempt fails or its session ends. Any other connection is dialled
 * only on request. By default, the pause before the next attempt doubles from 50 ms to 2 s, with jitter. It returns to
 * 50 ms once a session has lasted for `pingMs`, the interval at which a silent connection is pinged.
 *
 * A kept connection also detects that the peer's process has died. When a process dies, its kernel closes its sockets
 * (a "reset"), and refuses new connections to its port. So if a session is reset and the next attempt is refused, the
 * owner is told that the peer is `lost`. Silence does not count, because the peer may be running behind a broken
 * network.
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

/**
 * After a reset, this many attempts check whether the peer has died. If one of them is refused, the peer is lost. One
 * attempt is not enough, because a dying process may still accept a connection or two, and reset them, before its port
 * is closed.
 */
const SUSPECT_DIALS = 3
/** `handshakeMs` is enough if up to this many nodes dial a busy peer at once. */
const FEW_NODES = 4
/** Each further node may delay a handshake by this time, which stands for one slow pass of the peer's event loop. */
const SLOW_PASS_MS = 500

/** The code that has created the connection, and is told what happens to it. */
export interface DialledConnectionOwner {
  /** If this returns false, `dial` does nothing. The owner must call `dial` again when it wants the connection. */
  wants?(): boolean
  /**
   * Lists the other runs of the node `id` that are connected to this node now. A run is one start of a node, and
   * `runId` is the run that is connecting. The handshake needs the list to decide whether to admit that run.
   */
  otherRuns(id: NodeId, runId: string): HandshakeInfo['otherRuns']
  /** A session has begun. Called before the session has delivered any data. */
  up(session: PeerSession): void
  down(session: PeerSession, closing: Closing): void
  /** No process listens at the peer's address any more. */
  lost?(): void
  failed(failure: DialFailure): void
}

export interface DialFailure {
  /**
   * - `refused`: this node has refused the peer in the handshake.
   * - `refusedBy`: the peer has refused this node.
   * - `malformed`: the peer has sent invalid data.
   * - `failed`: anything else, such as a timeout or a closed port.
   */
  readonly kind: 'refused' | 'refusedBy' | 'failed' | 'malformed'
  readonly message: string
  readonly reason?: RefusalReason | undefined
  readonly detail?: RefusalDetail | undefined
  readonly peer?: NodeId | undefined
}

export interface DialGoal {
  readonly address: string
  /** What the connection is for: small, urgent traffic (`control`), or large data (`bulk`). */
  readonly lane: Lane
  /** The node that must answer. Undefined if only the address is known. */
  readonly expected?: NodeId | undefined
  /** Whether to dial again whenever the connection ends. Otherwise it is dialled only on request. */
  readonly isKept: boolean
}

interface Attempt {
  socket: Socket | undefined
  timer: Timer
  /** Whether the attempt has succeeded, failed or been stopped. Callbacks that come after that must not act on it. */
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
  /** The timer of the next attempt. */
  #pause: Timer
  readonly #backoff: Backoff
  /**
   * How many attempts are left in which a refused connection means that the peer is lost. A reset of the session sets
   * this to `SUSPECT_DIALS`. An attempt that is reset too, or exceeds `handshakeMs`, subtracts 1. Any other outcome
   * sets it to 0.
   */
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

  /** How many sessions have been established so far. */
  sessions = 0

  /** No attempt to connect is in progress, and neither side waits for a response. */
  get isIdle(): boolean {
    return this.#attempt === undefined && this.session?.isIdle !== false
  }

  /**
   * Resolves with the open session. Without one, it waits for the attempt in progress, and rejects if that fails.
   *
   * If no attempt is in progress, a kept connection rejects at once, so callers cannot cut its pause short. A
   * connection that is not kept dials now, or as soon as its previous session has finished closing.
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

  /** Begins an attempt, unless there is already an attempt or a session. */
  dial(): void {
    if (this.#stopped || this.#attempt !== undefined || this.session !== undefined) return
    if (this.#owner.wants?.() === false) return
    this.#context.clock.cancel(this.#pause)
    const attempt: Attempt = {
      socket: undefined,
      settled: false,
      timer: this.#context.clock.after(this.#context.settings.handshakeMs, () => this.#overdue(attempt)),
    }
    this.#attempt = attempt
    const to = parseAddress(this.#context.dial(this.#goal.address))
    if (to === undefined) {
      const message = `expected host:port, found "${this.#goal.address}"`
      return this.#context.clock.soon(() => this.#failed(attempt, { kind: 'failed', message }))
    }
    // One attempt can open several sockets, one after the other. If the peer rejects a key and this node has another
    // one to offer, the error callback below receives `dialAgain`, which opens the next socket. `untraced` keeps the
    // sockets out of the application's traces.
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

  /**
   * Ends an attempt that has taken `handshakeMs`, or gives it more time if it may be waiting for the peer to accept it.
   *
   * A Node.js process accepts one connection in each pass of its event loop. If a pass takes 300 ms and 20 nodes dial at
   * once, the last one is accepted after 6 s. If they all gave up and dialled again, the peer would only ever find
   * closed sockets. The nodes of a cluster all dial each other, so this node can estimate how many are waiting.
   */
  #overdue(attempt: Attempt): void {
    const { clock, settings, dialledNodes } = this.#context
    const isConnected = attempt.socket?.connecting === false
    const queueMs = isConnected ? Math.max(0, dialledNodes() - FEW_NODES) * SLOW_PASS_MS : 0
    const message = `it has not answered in ${settings.handshakeMs + queueMs} ms`
    const giveUp = (): void => this.#failed(attempt, { kind: 'failed', message })
    if (queueMs === 0) giveUp()
    else attempt.timer = clock.after(queueMs, giveUp)
  }

  /** The socket is connected and secured. Starts the handshake, which reports to `#handshakeDone`. */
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
    // One side has refused the other. Leave the socket to the handshake, which closes it after sending any refusal.
    this.#failed(attempt, { kind, ...refusal, peer }, false)
  }

  /**
   * The error message for a peer that has closed the connection during the handshake. A possible cause is that the peer
   * uses TLS and this node does not. So add a hint if `checksums` is true, which means that this node uses no TLS.
   */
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
    // A short session does not reset the pause. Otherwise a peer that accepts connections only to close them would be
    // dialled in a tight loop.
    const hasLived = clock.monotonicMs() - this.#upAtMs >= settings.pingMs
    if (hasLived) this.#backoff.reset()
    this.#owner.down(session, closing)
    if (!this.#goal.isKept && this.#waiting.length > 0) this.dial()
    if (!this.#goal.isKept || this.#stopped) return
    if (closing.cause === 'reset') this.#suspectDials = SUSPECT_DIALS
    if (closing.cause !== 'reset' || !hasLived) return this.#dialLater()
    // A session that had lasted for a while was reset. Dial without a pause, to learn quickly whether the peer has
    // died. But do not dial synchronously, because the kernel of a dying peer is still closing its sockets.
    clock.soon(() => this.dial())
  }

  #failed(attempt: Attempt, failure: DialFailure, destroy = true): void {
    if (attempt.settled) return
    this.#settle(attempt)
    if (destroy) attempt.socket?.destroy()
    if (this.#suspectDials > 0) this.#suspectDials--
    const peer = this.#goal.expected ?? this.#goal.address
    for (const { reject } of this.#waiting.splice(0))
      reject(cannotReach(peer, failure.message, failure.detail))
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

  /** Closes the connection for good. Callers of `reach`, and calls that were not sent, are rejected with `error`. */
  stop(error: ConcordError): void {
    if (this.#stopped) return
    this.#stopped = true
    this.#context.clock.cancel(this.#pause)
    const attempt = this.#attempt
    if (attempt !== undefined) {
      this.#settle(attempt)
      attempt.socket?.destroy()
    }
    for (const { reject } of this.#waiting.splice(0)) reject(error)
    this.session?.close('local', error)
  }
}

/** Collects the codes of an error and its inner errors. A host with several addresses fails with an error for each. */
function codesOf(error: Error): readonly string[] {
  const { code, errors, cause } = error as NodeJS.ErrnoException & { errors?: readonly Error[] }
  const ownCodes = code === undefined ? [] : [code]
  const inner = errors ?? (cause instanceof Error ? [cause] : [])
  return [...ownCodes, ...inner.flatMap(codesOf)]
}

const isReset = (error: Error): boolean =>
  codesOf(error).some((code) => code === 'ECONNRESET' || code === 'EPIPE')
