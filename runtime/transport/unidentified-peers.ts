/**
 * Lets this node send a request to an address without knowing which node is there. It needs that to create or join a
 * cluster, and to search for the cluster's members.
 *
 * The first request to an address opens ("dials") a connection, and later requests reuse it. The connection is closed
 * after `idleMs` without a request (default 10 seconds).
 *
 * A connection that is used regularly is not kept for ever either. The address may be a DNS name, which can point to
 * another node by now, and an open connection would keep leading to the old node. So a request replaces a connection
 * that is older than `idleMs`, unless the connection is busy at that moment.
 */
import { ConcordError } from '../../core/errors.ts'
import type { Timer } from '../../engine/ports.ts'
import { cannotReach } from './calls.ts'
import { DialledConnection, type DialFailure, type DialledConnectionOwner } from './dialled-connection.ts'
import type { TransportContext } from './options.ts'
import type { Secured } from './security.ts'
import type { PeerSession } from './session.ts'

/** Connections are kept to at most this many addresses at a time. */
const MAX_PEERS = 256

/**
 * The callbacks into the transport (tcp.ts):
 * - `up`: a connection has completed its handshake.
 * - `down`: such a connection has ended.
 * - `failed`: an attempt to connect has failed.
 * - `otherRuns`: lists the other "runs" of the peer that are connected to this node now. A run is one start of a node.
 *   The handshake asks for them, because another run means that the peer has restarted, or that two processes claim
 *   to be that peer.
 */
export interface UnidentifiedPeersOwner extends Pick<DialledConnectionOwner, 'otherRuns' | 'up' | 'down'> {
  failed(address: string, failure: DialFailure): void
}

interface UnidentifiedPeer {
  readonly connection: DialledConnection
  /** When its session began, or else when it was first dialled, in monotonic time. */
  sinceMs: number
  /** Closes the connection when it has not been used for `idleMs`. */
  timer: Timer
}

export class UnidentifiedPeers {
  readonly #context: TransportContext
  readonly #secured: Secured
  readonly #owner: UnidentifiedPeersOwner
  readonly #peers = new Map<string, UnidentifiedPeer>()

  constructor(context: TransportContext, secured: Secured, owner: UnidentifiedPeersOwner) {
    this.#context = context
    this.#secured = secured
    this.#owner = owner
  }

  /** How many addresses are in use. */
  get size(): number {
    return this.#peers.size
  }

  /**
   * Resolves with a session, which is a connection that has completed its handshake, to the node at this address. Dials
   * if necessary. Rejects if that fails, or with `OVERLOADED` if too many other addresses are in use.
   */
  reach(address: string): Promise<PeerSession> {
    if (!this.#peers.has(address) && this.#peers.size >= MAX_PEERS) {
      return Promise.reject(
        new ConcordError('OVERLOADED', `requests to ${MAX_PEERS} other addresses are in progress`),
      )
    }
    const existingPeer = this.#peers.get(address)
    if (existingPeer !== undefined && this.#isOutdated(existingPeer))
      this.#end(address, existingPeer, 'the address is being resolved again')
    const peer = this.#peers.get(address) ?? this.#dial(address)
    this.#keep(address, peer)
    return peer.connection.reach()
  }

  /** Whether to replace the connection so that its address is resolved again: it is old, and is not busy now. */
  #isOutdated({ connection, sinceMs }: UnidentifiedPeer): boolean {
    const { clock, settings } = this.#context
    return connection.isIdle && clock.monotonicMs() - sinceMs > settings.idleMs
  }

  #dial(address: string): UnidentifiedPeer {
    const owner = this.#owner
    const connection = new DialledConnection(
      // Use the kind of connection that is meant for small requests, and do not reconnect unless a request needs it.
      { address, lane: 'control', isKept: false },
      this.#context,
      this.#secured,
      {
        otherRuns: (id, runId) => owner.otherRuns(id, runId),
        up: (session) => {
          // The handshake with a busy node can take longer than `idleMs`, and must not use up the connection's life.
          peer.sinceMs = this.#context.clock.monotonicMs()
          owner.up(session)
        },
        down: (session, closing) => owner.down(session, closing),
        failed: (failure) => owner.failed(address, failure),
      },
    )
    const peer: UnidentifiedPeer = {
      connection,
      sinceMs: this.#context.clock.monotonicMs(),
      timer: undefined,
    }
    this.#peers.set(address, peer)
    return peer
  }

  /** Restarts the timer that closes an unused connection. A connection that is busy by then gets another `idleMs`. */
  #keep(address: string, peer: UnidentifiedPeer): void {
    const { clock, settings } = this.#context
    clock.cancel(peer.timer)
    peer.timer = clock.after(settings.idleMs, () => {
      if (!peer.connection.isIdle) return this.#keep(address, peer)
      this.#end(address, peer, 'the connection was idle and has been closed')
    })
  }

  #end(address: string, { connection, timer }: UnidentifiedPeer, reason: string): void {
    this.#context.clock.cancel(timer)
    this.#peers.delete(address)
    connection.stop(cannotReach(address, reason))
  }

  /** Closes all connections. Requests that have not been sent yet are rejected with `error`. */
  close(error: ConcordError): void {
    for (const { connection, timer } of this.#peers.values()) {
      this.#context.clock.cancel(timer)
      connection.stop(error)
    }
    this.#peers.clear()
  }
}
