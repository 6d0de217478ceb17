/**
 * Lets the nodes of a cluster find each other on a local network, without a list of addresses.
 *
 * Each node regularly sends an announcement, a UDP datagram with its address, to a multicast group, and collects the
 * announcements of the other nodes. By default, the pause between announcements begins at about 1 second and doubles up
 * to 15 seconds. The pauses become short again when a new node appears, so that the new node soon learns of this one. A
 * node that has sent nothing for a minute is forgotten. There are limits on the number of nodes that are stored, and on
 * the datagrams that are processed each second.
 *
 * A node also receives its own announcements. If they stop arriving, its network interface may have disappeared, which
 * ends its membership of the group. The node then joins the group again with a new socket.
 *
 * Only IPv4 is used, with a TTL of 1, so announcements stay in their network segment. Most clouds and Kubernetes
 * networks do not support multicast. Use DNS there.
 */
import { createSocket, type Socket } from 'node:dgram'

import { invalidArgument } from '../../core/base/arguments.ts'
import type { Clock, Discovery, Entropy, Timer } from '../../engine/ports.ts'
import { isAddress } from '../../engine/helpers/address.ts'
import { sorted } from './addresses.ts'
import { type Announcement, announcementKey, readAnnouncement, writeAnnouncement } from './announcement.ts'

export interface MulticastOptions {
  /** The name of the cluster. Announcements of other clusters are ignored. */
  readonly cluster: string
  /** `cluster.secret`, which authenticates announcements. Without one, any host can claim to belong to the cluster. */
  readonly secret?: string | readonly string[] | undefined
  /** Identifies this node. It is created with the node's data, so it survives a restart that keeps the data. */
  readonly incarnation: string
  /** The address at which peers reach this node. */
  readonly address: string
  /** The multicast address. Default 239.255.41.0, which is in the range reserved for private use. */
  readonly group?: string | undefined
  /** The UDP port. Default 4100. */
  readonly port?: number | undefined
  /** The address of the interface to use; default: the system chooses. */
  readonly interface?: string | undefined
  /** The shortest pause between announcements, before randomization. Default 1000. */
  readonly minIntervalMs?: number | undefined
  /** The longest pause between announcements, before randomization. Default 15,000. */
  readonly maxIntervalMs?: number | undefined
  /** A node that has sent nothing for this long is removed. Default 60,000. */
  readonly forgetMs?: number | undefined
  /** Called with the reason if the group cannot be joined. A retry that fails for the same reason is not reported. */
  readonly report?: ((problem: string) => void) | undefined
}

const GROUP = '239.255.41.0'
const PORT = 4100
/** At most this many nodes of this cluster are stored; further ones are ignored. */
const NODES_MAX = 256
/** A node joins the group again when this many of its own announcements in a row have not come back to it. */
const MAX_MISSED = 2
/** At most this many datagrams are processed in a second. Further ones are ignored. */
const DATAGRAMS_MAX = 1000

/** The newest announcement of another node: its address, its sequence number, and when it arrived (monotonic time). */
interface AnnouncedNode {
  readonly address: string
  readonly number: number
  readonly atMs: number
}

/** @throws `INVALID_OPTION` - an invalid address. */
export function multicastDiscovery(
  options: MulticastOptions,
  system: { readonly clock: Clock; readonly entropy: Entropy },
): Discovery {
  const { group = GROUP, port = PORT, address } = options
  if (!isAddress(address)) {
    const details = { field: 'address', found: address, expected: 'host:port' }
    throw invalidArgument(details.field, address, details.expected, { code: 'INVALID_OPTION', details })
  }
  return new MulticastDiscovery({ ...options, group, port }, system)
}

class MulticastDiscovery implements Discovery {
  readonly #options: MulticastOptions & { readonly group: string; readonly port: number }
  readonly #clock: Clock
  readonly #entropy: Entropy
  /**
   * The keys that authenticate announcements (HMAC), one for each secret. The node sends each announcement once with
   * each key, and accepts any of the keys.
   */
  readonly #keys: readonly Buffer[]
  /** The other nodes, by their incarnation. */
  readonly #announced = new Map<string, AnnouncedNode>()
  #socket: Socket | undefined
  /** The sequence number of this node's last announcement. Receivers ignore a number that has not risen. */
  #number = 0
  /**
   * How many announcements this node has sent since it last received one of its own. It begins at the limit, so that
   * the first `#announce` joins the group.
   */
  #missed = MAX_MISSED
  /** Why the last attempt to join the group failed. Empty if it succeeded. */
  #problem = ''
  #isJoining = false
  #isClosed = false
  #intervalMs: number
  #timer: Timer
  /** The second of the monotonic clock in which the last datagram arrived. */
  #second = -1
  /** How many datagrams have arrived in that second. */
  #datagrams = 0

  constructor(
    options: MulticastOptions & { readonly group: string; readonly port: number },
    { clock, entropy }: { readonly clock: Clock; readonly entropy: Entropy },
  ) {
    this.#options = options
    this.#clock = clock
    this.#entropy = entropy
    this.#keys = [options.secret].flat().map((secret) => announcementKey(secret, options.cluster))
    this.#intervalMs = this.#minMs
  }

  get #minMs(): number {
    return this.#options.minIntervalMs ?? 1000
  }

  /** Joins the group and begins to announce. If the machine has no network yet, it resolves anyway and keeps trying. */
  async start(): Promise<void> {
    // Begin the sequence numbers at the current time. Other nodes may remember this node's last number from before a
    // restart, and would ignore lower numbers.
    this.#number = Math.max(0, Math.floor(this.#clock.wallMs()))
    await this.#announce()
  }

  /** Replaces the socket and joins the group. If that fails, reports why, and the next `#announce` tries again. */
  async #rejoin(): Promise<void> {
    await this.#leave()
    if (this.#isClosed) return
    const socket = createSocket({ type: 'udp4', reuseAddr: true })
    // Ignore errors of the socket. If an announcement is lost, the next one makes up for it.
    socket.on('error', () => {})
    socket.on('message', (datagram) => this.#receive(datagram))
    socket.unref()
    this.#socket = socket
    try {
      await this.#join(socket)
      this.#missed = 0
      this.#problem = ''
      this.#intervalMs = this.#minMs
    } catch (cause) {
      await this.#leave()
      this.#report((cause as Error).message)
    }
  }

  #report(problem: string): void {
    if (problem === this.#problem || this.#isClosed) return
    this.#problem = problem
    this.#options.report?.(`${this.#cannotJoin()}; retrying`)
  }

  #cannotJoin(): string {
    const { group, port } = this.#options
    return `cannot join multicast group ${group}:${port}: ${this.#problem}`
  }

  async #join(socket: Socket): Promise<void> {
    const { group, port } = this.#options
    await new Promise<void>((resolve, reject) => {
      socket.once('error', reject)
      socket.once('close', () => reject(new Error('closed')))
      // Bind to the group's address, so that other datagrams to this port are not received. On Windows, bind to all
      // addresses instead.
      const address = process.platform === 'win32' ? '0.0.0.0' : group
      // Without `exclusive`, the workers of node:cluster would share one socket, and only one could join the group.
      socket.bind({ port, address, exclusive: true }, () => {
        socket.removeListener('error', reject)
        resolve()
      })
    })
    if (this.#options.interface !== undefined) socket.setMulticastInterface(this.#options.interface)
    socket.addMembership(group, this.#options.interface)
    socket.setMulticastTTL(1)
    socket.setMulticastLoopback(true)
  }

  /** Describes the state of the search, for the log of a node that waits for other nodes. */
  findings(): readonly string[] {
    if (this.#problem !== '') return [this.#cannotJoin()]
    return [`multicast has found ${this.#announced.size} other nodes`]
  }

  /** Returns the addresses of the other nodes. */
  candidates(): readonly string[] {
    return sorted([...this.#announced.values()].map(({ address }) => address))
  }

  // ------------------------------------------------------------------------------------- announcing

  /** Sends one announcement and schedules the next. First joins the group, if that is necessary. */
  async #announce(): Promise<void> {
    this.#forget()
    if (this.#missed >= MAX_MISSED) {
      if (this.#isJoining) return
      this.#isJoining = true
      await this.#rejoin()
      this.#isJoining = false
    }
    if (this.#isClosed) return
    const { cluster, incarnation, address, group, port, maxIntervalMs = 15_000 } = this.#options
    const announcement = { cluster, incarnation, address, number: ++this.#number }
    this.#missed++
    for (const key of this.#keys)
      this.#socket?.send(writeAnnouncement(announcement, key), port, group, () => {})
    this.#announceIn(this.#intervalMs)
    this.#intervalMs = Math.min(2 * this.#intervalMs, maxIntervalMs)
  }

  /** Schedules the next announcement in place of the pending one. The delay varies by a quarter in both directions. */
  #announceIn(ms: number): void {
    this.#clock.cancel(this.#timer)
    this.#timer = this.#clock.after(ms * (0.75 + 0.5 * this.#entropy.random()), () => void this.#announce())
  }

  // -------------------------------------------------------------------------------------- receiving

  #receive(datagram: Uint8Array): void {
    const now = this.#clock.monotonicMs()
    const second = Math.floor(now / 1000)
    this.#datagrams = second === this.#second ? this.#datagrams + 1 : 1
    this.#second = second
    if (this.#datagrams > DATAGRAMS_MAX) return
    const [announcement] = this.#keys.flatMap(
      (key) => readAnnouncement(datagram, this.#options.cluster, key) ?? [],
    )
    if (announcement === undefined) return
    if (announcement.incarnation === this.#options.incarnation) this.#missed = 0
    else this.#note(announcement, now)
  }

  /** Records the announcement of another node. */
  #note({ incarnation, address, number }: Announcement, now: number): void {
    const lastAnnouncement = this.#announced.get(incarnation)
    // Ignore a number that has not risen. Otherwise, replaying an old announcement would keep a dead node in the list.
    if (lastAnnouncement !== undefined && number <= lastAnnouncement.number) return
    if (lastAnnouncement === undefined && this.#announced.size >= NODES_MAX) return
    this.#announced.set(incarnation, { address, number, atMs: now })
    if (lastAnnouncement === undefined) {
      // Announce soon, so that the new node learns of this one. The random delay keeps all nodes from answering the new
      // node at the same moment.
      this.#intervalMs = this.#minMs
      this.#announceIn(this.#minMs / 2)
    }
  }

  /** Removes the nodes that have sent nothing for `forgetMs`. */
  #forget(): void {
    const oldest = this.#clock.monotonicMs() - (this.#options.forgetMs ?? 60_000)
    for (const [incarnation, { atMs }] of this.#announced) {
      if (atMs < oldest) this.#announced.delete(incarnation)
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#clock.cancel(this.#timer)
    await this.#leave()
  }

  async #leave(): Promise<void> {
    const socket = this.#socket
    this.#socket = undefined
    if (socket === undefined) return
    await new Promise<void>((resolve) => {
      socket.once('close', resolve)
      socket.close()
    })
  }
}
