/**
 * Discovery by multicast: each node announces its address to a group, frequently after its start and when it discovers
 * a new node, and seldom after that. A node that has sent nothing for a minute is removed. All traffic, memory
 * and work per second is bounded.
 *
 * IPv4, with a TTL of 1: announcements stay in their network segment. Most clouds and Kubernetes networks do not
 * support multicast; use DNS there.
 */
import { createSocket, type Socket } from 'node:dgram'

import { invalidArgument } from '../../core/base/arguments.ts'
import type { Clock, Discovery, Entropy, Timer } from '../../engine/ports.ts'
import { isAddress, sorted } from './addresses.ts'
import { type Announcement, announcementKey, readAnnouncement, writeAnnouncement } from './announcement.ts'

export interface MulticastOptions {
  readonly cluster: string
  /** `cluster.secret`; without one any host can claim to belong to the cluster. */
  readonly secret?: string | readonly string[] | undefined
  readonly incarnation: string
  /** The address at which peers reach this node. */
  readonly address: string
  /** Default 239.255.41.0, from the block for private use. */
  readonly group?: string | undefined
  /** UDP. Default 4100. */
  readonly port?: number | undefined
  /** The address of the interface to use; default: the system chooses. */
  readonly interface?: string | undefined
  /** Time between announcements, at first and in a stable group. Defaults 1000 and 15,000. */
  readonly minIntervalMs?: number | undefined
  readonly maxIntervalMs?: number | undefined
  /** A node that has sent nothing for this long is removed. Default 60,000. */
  readonly forgetMs?: number | undefined
  /** Reports why the group cannot be joined, once until it can. */
  readonly report?: ((problem: string) => void) | undefined
}

const GROUP = '239.255.41.0'
const PORT = 4100
/** At most this many nodes of this cluster are stored; further ones are ignored. */
const NODES_MAX = 256
/** A node that has not received this many of its own announcements joins the group again. */
const MAX_MISSED = 2
/** Datagrams that are processed each second. */
const DATAGRAMS_MAX = 1000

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
  /** One for each secret. The node announces itself with all of them. */
  readonly #keys: readonly Buffer[]
  readonly #announced = new Map<string, AnnouncedNode>()
  #socket: Socket | undefined
  #number = 0
  /**
   * Announcements since this node last received one of its own: an interface that disappears ends the membership of
   * the group.
   */
  #missed = MAX_MISSED
  #problem = ''
  #isJoining = false
  #isClosed = false
  #intervalMs: number
  #timer: Timer
  /** The current second, and the number of datagrams in it. */
  #second = -1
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

  /** A machine without a network joins the group when it has one. */
  async start(): Promise<void> {
    // Higher than the numbers of any earlier run of this incarnation.
    this.#number = Math.max(0, Math.floor(this.#clock.wallMs()))
    await this.#announce()
  }

  async #rejoin(): Promise<void> {
    await this.#leave()
    if (this.#isClosed) return
    const socket = createSocket({ type: 'udp4', reuseAddr: true })
    // An announcement that fails is followed by the next one.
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
      // Bound to the group, not to all addresses, so that only its datagrams are received.
      socket.bind({ port, address: process.platform === 'win32' ? '0.0.0.0' : group }, () => {
        socket.removeListener('error', reject)
        resolve()
      })
    })
    if (this.#options.interface !== undefined) socket.setMulticastInterface(this.#options.interface)
    socket.addMembership(group, this.#options.interface)
    socket.setMulticastTTL(1)
    socket.setMulticastLoopback(true)
  }

  findings(): readonly string[] {
    if (this.#problem !== '') return [this.#cannotJoin()]
    return [`multicast has found ${this.#announced.size} other nodes`]
  }

  candidates(): readonly string[] {
    return sorted([...this.#announced.values()].map(({ address }) => address))
  }

  // ------------------------------------------------------------------------------------- announcing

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
    const [found] = this.#keys.flatMap((key) => readAnnouncement(datagram, this.#options.cluster, key) ?? [])
    if (found === undefined) return
    if (found.incarnation === this.#options.incarnation) this.#missed = 0
    else this.#note(found, now)
  }

  #note({ incarnation, address, number }: Announcement, now: number): void {
    const known = this.#announced.get(incarnation)
    // An old number means a replayed announcement, which must not keep a node alive.
    if (known !== undefined && number <= known.number) return
    if (known === undefined && this.#announced.size >= NODES_MAX) return
    this.#announced.set(incarnation, { address, number, atMs: now })
    if (known === undefined) {
      // The new node should discover this one soon, but not receive from all nodes at the same time.
      this.#intervalMs = this.#minMs
      this.#announceIn(this.#minMs / 2)
    }
  }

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
