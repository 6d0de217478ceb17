/**
 * The addresses of members: those in the log, unless a member was found elsewhere (peer-finder.ts). Tells the
 * transport to dial them there.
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
  /** The address at which it is dialled now, and the one in the log. */
  readonly dialled: string
  readonly recorded: string
  /** The address that it gave when it was last connected. */
  readonly announced: string | undefined
}

export class PeerAddresses {
  readonly #transport: PeerDialer
  readonly #own: string
  #members: Members = {}
  /** The addresses that members have given last. */
  readonly announced = new Map<NodeId, string>()
  /** Addresses at which members are dialled instead of those in the log. */
  readonly #found = new Map<NodeId, string>()

  /** @param own Where others reach this node. */
  constructor(transport: PeerDialer, own: string) {
    this.#transport = transport
    this.#own = own
  }

  /** The log has a new membership. Returns the members that are new. */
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

  /** Addresses of connected members and of this node: not searched for members. */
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
