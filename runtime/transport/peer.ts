/**
 * A peer that this node keeps connected to, over two connections that it dials: `control` for votes, heartbeats,
 * and small calls, `bulk` for entries, snapshots and large calls, so that the first never wait behind
 * megabytes of the second (H10). The peer does the same in the other direction. A result returns where its request came.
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

/** Messages up to this size do not delay a heartbeat. */
export const SMALL_BYTES = 16 * 1024

export interface PeerOwner extends Pick<DialledConnectionOwner, 'otherRuns'> {
  up(session: PeerSession): void
  down(session: PeerSession, closing: Closing): void
  lost(): void
  failed(failure: DialFailure): void
}

/** The connection that a message uses while both are open. */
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
  /** Totals of sessions that have ended. */
  #past = { sentBytes: 0, receivedBytes: 0, dropped: 0 }
  dropped = 0

  constructor({ id, address }: PeerAddress, context: TransportContext, secured: Secured, owner: PeerOwner) {
    this.id = id
    this.address = address
    const dialled = (lane: Lane, connectionOwner: DialledConnectionOwner) =>
      new DialledConnection({ address, lane, expected: id, isKept: true }, context, secured, connectionOwner)
    const otherRuns: DialledConnectionOwner['otherRuns'] = (peer, runId) => owner.otherRuns(peer, runId)
    this.#bulk = dialled('bulk', {
      otherRuns,
      // A peer that cannot be reached is dialled for one connection, not for both.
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
        // A peer that is dead on one connection is dead on the other, which would notice it later.
        if (closing.cause === 'timeout') this.#bulk.session?.close('timeout')
        owner.down(session, closing)
      },
      lost: () => owner.lost(),
      failed: (failure) => owner.failed(failure),
    })
    this.#control.dial()
  }

  session(lane: Lane): PeerSession | undefined {
    const { session } = lane === 'control' ? this.#control : this.#bulk
    return session?.isOpen === true ? session : undefined
  }

  /** Waits for the connection that the attempt in progress may bring. */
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

  /** `why`: the error for calls that were not sent. */
  stop(why: ConcordError): void {
    this.#control.stop(why)
    this.#bulk.stop(why)
  }
}
