/**
 * Decides at which address the transport dials each member. Normally that is the address that the Raft log records for
 * the member. But if most members move at once, they cannot reach each other, so there is no leader to record their new
 * addresses. peer-finder.ts then searches for the members, and passes what it finds to `dialAt`.
 *
 * For example, the log has n2 at 10.0.0.2, but n2 is found at 10.0.0.7. This node then dials 10.0.0.7, until the log
 * changes the address of n2, or `dialAt` names another one.
 */
import type { PeerAddress, PeerStats } from '../../ports.ts'
import type { Membership, NodeId } from '../../../core/raft/index.ts'

type Members = Membership['members']

/** The part of a transport that is used here. */
export interface PeerDialer {
  setPeers(peers: readonly PeerAddress[]): void
  stats(): { readonly peers: readonly Pick<PeerStats, 'id' | 'address' | 'connected'>[] }
}

/** A member that this node is not connected to. */
export interface Missing {
  readonly id: NodeId
  /** The address at which the member is dialled now. */
  readonly dialled: string
  /** The member's address in the log. */
  readonly recorded: string
  /** The address that the member gave as its own when it was last connected. */
  readonly announced: string | undefined
}

export class PeerAddresses {
  readonly #transport: PeerDialer
  readonly #own: string
  #members: Members = {}
  /** The address that each member gave as its own when it last connected. A new leader records these in the log. */
  readonly announced = new Map<NodeId, string>()
  /** Addresses at which members are dialled instead of those in the log. */
  readonly #found = new Map<NodeId, string>()

  /** @param ownAddress Where others reach this node. */
  constructor(transport: PeerDialer, ownAddress: string) {
    this.#transport = transport
    this.#own = ownAddress
  }

  /**
   * Takes in a new membership from the log, and returns the ids of the added members. If the log has changed a member's
   * address, the member is dialled there, and any address from `dialAt` is forgotten.
   */
  record(members: Members): readonly NodeId[] {
    const before = this.#members
    this.#members = members
    for (const id of this.announced.keys()) if (!Object.hasOwn(members, id)) this.announced.delete(id)
    for (const id of this.#found.keys()) {
      if (members[id]?.address !== before[id]?.address) this.#found.delete(id)
    }
    this.#dial()
    return Object.keys(members).filter((id) => !Object.hasOwn(before, id))
  }

  /** Dials the member at `address` from now on, whatever address the log has for it. */
  dialAt(id: NodeId, address: string): void {
    if (this.#members[id]?.address === address) this.#found.delete(id)
    else this.#found.set(id, address)
    this.#dial()
  }

  #dial(): void {
    const members = Object.entries(this.#members)
    const peers = members.map(([id, { address }]) => ({ id, address: this.#found.get(id) ?? address }))
    this.#transport.setPeers(peers)
  }

  /** The addresses of this node and of the connected members. A search for missing members skips them. */
  get reached(): ReadonlySet<string> {
    const connected = this.#transport.stats().peers.filter((peer) => peer.connected)
    return new Set([this.#own, ...connected.map(({ address }) => address)])
  }

  get missing(): readonly Missing[] {
    const peers = this.#transport.stats().peers.filter((peer) => !peer.connected)
    return peers.flatMap(({ id, address }) => {
      const recorded = this.#members[id]?.address
      return recorded === undefined
        ? []
        : [{ id, dialled: address, recorded, announced: this.announced.get(id) }]
    })
  }
}
