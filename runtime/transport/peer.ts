/**
 * Keeps this node connected to one other node of the cluster, the peer.
 *
 * With a single connection, a heartbeat could wait behind megabytes of data, and the peer could conclude that the
 * leader has died (H10 in docs/internals/hazards.md). So this node opens ("dials") two connections, called lanes:
 *
 * - `control` is for Raft's votes and heartbeats, and for small calls. A call is a request that gets an answer.
 * - `bulk` is for log entries, snapshots and large calls.
 *
 * The peer dials two connections of its own in the other direction. The answer to a call returns on the connection that
 * brought the request.
 *
 * Each lane is a `DialledConnection`, which dials again whenever its connection ends. Each time that a handshake
 * succeeds, the lane gets a new `PeerSession`, which carries the traffic until that connection ends.
 */
import type { ConcordError } from '../../core/errors.ts'
import type { PeerAddress, PeerStats } from '../../engine/ports.ts'
import type { Message } from '../../core/raft/message.ts'
import type { Lane } from './hello.ts'
import { DialledConnection, type DialFailure, type DialledConnectionOwner } from './dialled-connection.ts'
import type { TransportContext } from './options.ts'
import type { Secured } from './security.ts'
import type { PeerSession } from './session.ts'
import type { Closing } from './framed-socket.ts'

/** Data up to this size may use the control lane, because it is too small to hold up a heartbeat. */
export const SMALL_BYTES = 16 * 1024

/**
 * The callbacks into the transport (tcp.ts). The handshake calls the inherited `otherRuns` to learn whether another
 * process with the peer's node id is already connected.
 */
export interface PeerOwner extends Pick<DialledConnectionOwner, 'otherRuns'> {
  /** A connection on either lane has completed its handshake. */
  up(session: PeerSession): void
  /** A connection on either lane has ended. `closing` says why. */
  down(session: PeerSession, closing: Closing): void
  /**
   * The control connection was reset and a new one was refused, so no process listens at the peer's address any more.
   */
  lost(): void
  /** An attempt to open the control connection has failed. Failed attempts on the bulk lane are not reported. */
  failed(failure: DialFailure): void
}

/**
 * Returns the lane to which a Raft message belongs. An `appendEntries` without entries, such as a heartbeat, belongs to
 * the control lane. The transport may still choose the other lane, for example if this one is not connected.
 */
export function laneOf(message: Message): Lane {
  switch (message.type) {
    case 'appendEntries':
      return message.entries.length > 0 ? 'bulk' : 'control'
    case 'installSnapshot':
      return 'bulk'
    default:
      return 'control'
  }
}

export class Peer {
  readonly id: string
  readonly address: string
  readonly #control: DialledConnection
  readonly #bulk: DialledConnection
  /** The totals of the sessions that have ended, so that the statistics do not begin at 0 after a reconnect. */
  #past = { sentBytes: 0, receivedBytes: 0, dropped: 0 }
  /** How many messages the transport has dropped because no suitable connection to this peer was open. */
  dropped = 0

  constructor({ id, address }: PeerAddress, context: TransportContext, secured: Secured, owner: PeerOwner) {
    this.id = id
    this.address = address
    const dialled = (lane: Lane, connectionOwner: DialledConnectionOwner) =>
      new DialledConnection({ address, lane, expected: id, isKept: true }, context, secured, connectionOwner)
    const otherRuns: DialledConnectionOwner['otherRuns'] = (peer, runId) => owner.otherRuns(peer, runId)
    this.#bulk = dialled('bulk', {
      otherRuns,
      // Dial the bulk lane only while the control lane is open. An unreachable peer then costs one series of attempts
      // instead of two.
      wants: () => this.session('control') !== undefined,
      up: (session) => owner.up(session),
      down: (session, closing) => {
        this.#remember(session)
        owner.down(session, closing)
      },
      failed: () => {},
    })
    this.#control = dialled('control', {
      otherRuns,
      up: (session) => {
        owner.up(session)
        this.#bulk.dial()
      },
      down: (session, closing) => {
        this.#remember(session)
        // The peer has stopped responding, so close the bulk connection too. It would notice the same only later.
        if (closing.cause === 'timeout') this.#bulk.session?.close('timeout')
        owner.down(session, closing)
      },
      lost: () => owner.lost(),
      failed: (failure) => owner.failed(failure),
    })
    this.#control.dial()
  }

  /** Returns the session of a lane, or undefined if that lane cannot be used now. */
  session(lane: Lane): PeerSession | undefined {
    const { session } = lane === 'control' ? this.#control : this.#bulk
    return session?.isOpen === true ? session : undefined
  }

  /**
   * Resolves with the session of a lane, and waits for it if an attempt to connect is in progress. Rejects if that
   * attempt fails, or if none is in progress. Waits for the control lane first, because the bulk lane is dialled after
   * it.
   */
  async reach(lane: Lane): Promise<PeerSession> {
    const control = await this.#control.reach()
    return lane === 'control' ? control : this.#bulk.reach()
  }

  #remember({ traffic, dropped }: PeerSession): void {
    this.#past.sentBytes += traffic.sentBytes
    this.#past.receivedBytes += traffic.receivedBytes
    this.#past.dropped += dropped
  }

  stats(): PeerStats {
    const open = [this.#control.session, this.#bulk.session].filter((session) => session !== undefined)
    const sum = (of: (session: PeerSession) => number) =>
      open.reduce((total, session) => total + of(session), 0)
    return {
      id: this.id,
      address: this.address,
      connected: open.length === 2,
      queuedBytes: sum(({ traffic }) => traffic.queuedBytes),
      sentBytes: this.#past.sentBytes + sum(({ traffic }) => traffic.sentBytes),
      receivedBytes: this.#past.receivedBytes + sum(({ traffic }) => traffic.receivedBytes),
      dropped: this.#past.dropped + this.dropped + sum(({ dropped }) => dropped),
      reconnects: Math.max(0, this.#control.sessions - 1),
      rttMs: this.#control.session?.rttMs ?? null,
    }
  }

  /** Closes both connections for good. Calls that have not been sent yet are rejected with `error`. */
  stop(error: ConcordError): void {
    this.#control.stop(error)
    this.#bulk.stop(error)
  }
}
