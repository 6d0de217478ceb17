/**
 * Connections to addresses whose node is not known yet: to found or join a cluster, and to search for
 * members. They are dialled for a call, and kept while they are used, but not for long: the name may lead to
 * another node by then.
 */
import { ConcordError } from '../../core/errors.ts'
import type { Timer } from '../../engine/ports.ts'
import { cannotReach } from './calls.ts'
import { DialledConnection, type DialFailure, type DialledConnectionOwner } from './dialled-connection.ts'
import type { TransportContext } from './options.ts'
import type { Secured } from './security.ts'
import type { PeerSession } from './session.ts'

const MAX_PEERS = 256

export interface UnidentifiedPeersOwner extends Pick<DialledConnectionOwner, 'otherRuns' | 'up' | 'down'> {
  failed(address: string, failure: DialFailure): void
}

interface UnidentifiedPeer {
  readonly connection: DialledConnection
  /** When it was first dialled, in monotonic time. */
  readonly sinceMs: number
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

  reach(address: string): Promise<PeerSession> {
    if (!this.#peers.has(address) && this.#peers.size >= MAX_PEERS) {
      return Promise.reject(
        new ConcordError('OVERLOADED', `requests to ${MAX_PEERS} other addresses are in progress`),
      )
    }
    const known = this.#peers.get(address)
    if (known !== undefined && this.#isOutdated(known))
      this.#end(address, known, 'the address is being resolved again')
    const peer = this.#peers.get(address) ?? this.#dial(address)
    this.#keep(address, peer)
    return peer.connection.reach()
  }

  /** DNS may have led to another node, which would keep the connection open for as long as it gets requests. */
  #isOutdated({ connection, sinceMs }: UnidentifiedPeer): boolean {
    const { clock, settings } = this.#context
    return connection.isIdle && clock.monotonicMs() - sinceMs > settings.idleMs
  }

  #dial(address: string): UnidentifiedPeer {
    const owner = this.#owner
    const connection = new DialledConnection(
      { address, lane: 'control', isKept: false },
      this.#context,
      this.#secured,
      {
        otherRuns: (id, runId) => owner.otherRuns(id, runId),
        up: (session) => owner.up(session),
        down: (session, closing) => owner.down(session, closing),
        failed: (failure) => owner.failed(address, failure),
      },
    )
    const peer = { connection, sinceMs: this.#context.clock.monotonicMs(), timer: undefined }
    this.#peers.set(address, peer)
    return peer
  }

  #keep(address: string, peer: UnidentifiedPeer): void {
    const { clock, settings } = this.#context
    clock.cancel(peer.timer)
    peer.timer = clock.after(settings.idleMs, () => {
      if (!peer.connection.isIdle) return this.#keep(address, peer)
      this.#end(address, peer, 'the connection was idle and has been closed')
    })
  }

  #end(address: string, { connection, timer }: UnidentifiedPeer, why: string): void {
    this.#context.clock.cancel(timer)
    this.#peers.delete(address)
    connection.stop(cannotReach(address, why))
  }

  close(why: ConcordError): void {
    for (const { connection, timer } of this.#peers.values()) {
      this.#context.clock.cancel(timer)
      connection.stop(why)
    }
    this.#peers.clear()
  }
}
