/**
 * Simulates the network between nodes in one process, so that tests and simulators can delay messages and break links.
 * It knows which node listens at which address, and delivers a message by calling a function after a delay. It has no
 * randomness of its own, so it is deterministic if its clock and its hooks are. memory.ts builds a transport on it.
 *
 * A link is the path from one node to another, in one direction. It has two lanes, which stand for the two TCP
 * connections to a peer: `control` for small, urgent messages, and `bulk` for large ones. There are two kinds of fault:
 *
 * - A link is cut. Messages on it vanish without an error, and connections stay open.
 * - A connection ends, because it is reset or one node leaves. Each end is told so by a notice that travels like a
 *   message. If the link is cut, the end is told once the link works again.
 */
import type { Clock, Hello, PeerCallOptions, TransportHandlers, TransportNotice } from '../../engine/ports.ts'
import type { Message } from '../../core/raft/message.ts'
import type { NodeId } from '../../core/raft/types.ts'
import type { Lane } from './hello.ts'
import type { InFlight } from './in-flight.ts'

export interface NetworkHooks {
  /**
   * How long a message travels, in ms. Default 0. Whatever it returns, messages on one lane of a link stay in order.
   */
  readonly delayMs?: ((from: NodeId, to: NodeId, lane: Lane) => number) | undefined
  /** Maps a node id or an address to the name by which `partition` and `reset` know it. By default it is unchanged. */
  readonly nodeOf?: ((end: string) => string) | undefined
  /**
   * Lets a test hold back a message that has reached the node or address `to`. The message is delivered when the hook
   * calls `arrive`. Without this hook, it is delivered at once.
   */
  readonly receive?: ((to: string, arrive: () => void) => void) | undefined
}

/** One node's transport, as the network sees it. */
export interface MemoryEndpoint {
  readonly id: NodeId
  readonly handlers: TransportHandlers
  readonly sessions: Set<MemorySession>
  /** What the node says about itself when a connection is opened. */
  hello(): Hello
  report(notice: TransportNotice): void
  /** One of its connections has ended. */
  ended(session: MemorySession): void
  /** A call has arrived at this endpoint. */
  received(session: MemorySession, callId: number): void
}

/** A connection, which `dialler` has opened to `listener`. Both ends may send messages and requests (calls) on it. */
export interface MemorySession {
  readonly dialler: MemoryEndpoint
  readonly listener: MemoryEndpoint
  /** What each end said about itself when the connection was opened. */
  readonly hellos: ReadonlyMap<MemoryEndpoint, Hello>
  /** Whether each end accepts the other as a member of its cluster. Raft messages from a non-member are ignored. */
  readonly members: ReadonlyMap<MemoryEndpoint, boolean>
  isOpen: boolean
  /** Calls in flight, from both ends. */
  calls: number
  /**
   * Set if `endpoint` has closed the connection in an orderly way. Answers that it has already sent still arrive.
   * `lastCallId` is the number of the last call that it received, so the caller knows that later calls had no effect.
   */
  closedBy?: { readonly endpoint: MemoryEndpoint; readonly lastCallId: number } | undefined
}

/** What a delivery carries. */
export interface Payload extends Pick<PeerCallOptions, 'followsLargeCalls'> {
  readonly bytes: number
  /** Set if the delivery belongs to Raft. */
  readonly message?: Message
}

export const otherEnd = (session: MemorySession, of: MemoryEndpoint): MemoryEndpoint =>
  session.dialler === of ? session.listener : session.dialler

export class MemoryNetwork {
  readonly clock: Clock
  hooks: NetworkHooks
  readonly #listening = new Map<string, MemoryEndpoint>()
  readonly #left = new WeakSet<MemoryEndpoint>()
  /** The links that are cut, as `linkOf` names them. */
  protected readonly cuts = new Set<string>()
  /** Arrival time of the latest message on each lane of each link. */
  readonly #arrivals = new Map<string, number>()
  #ports = 4100

  constructor(clock: Clock, hooks: NetworkHooks = {}) {
    this.clock = clock
    this.hooks = hooks
  }

  // ---------------------------------------------------------------------------------- the faults

  /** Cuts the links between nodes of different groups, in both directions, and repairs all other links. */
  partition(...groups: readonly (readonly string[])[]): void {
    this.cuts.clear()
    for (const group of groups) {
      const others = groups.filter((otherGroup) => otherGroup !== group).flat()
      for (const from of group) for (const to of others) this.cuts.add(linkOf(from, to))
    }
    this.#reportPending()
  }

  heal(): void {
    this.partition()
  }

  /** Ends all connections between the two nodes, as a TCP reset does. */
  reset(node: string, otherNode: string): void {
    const { nodeOf = itself } = this.hooks
    for (const session of this.#sessions()) {
      const ids = [session.dialler.id, session.listener.id].map(nodeOf)
      if (ids.includes(node) && ids.includes(otherNode)) this.end(session)
    }
  }

  passes(from: string, to: string): boolean {
    const { nodeOf = itself } = this.hooks
    return !this.cuts.has(linkOf(nodeOf(from), nodeOf(to)))
  }

  // ------------------------------------------------------------------------------- the endpoints

  /** Registers the endpoint, and returns its address, or undefined if that is in use. `host:0` gets a new port. */
  listen(address: string, endpoint: MemoryEndpoint): string | undefined {
    const at = address.endsWith(':0') ? `${address.slice(0, -1)}${++this.#ports}` : address
    if (this.#listening.has(at)) return undefined
    this.#listening.set(at, endpoint)
    return at
  }

  at(address: string): MemoryEndpoint | undefined {
    return this.#listening.get(address)
  }

  /** The node stops listening, and its connections end. */
  leave(address: string, endpoint: MemoryEndpoint): void {
    this.#listening.delete(address)
    this.#left.add(endpoint)
    for (const session of endpoint.sessions) this.end(session)
  }

  /** The process that listens there has ended: its connections are reset, and nothing reaches it any more. */
  abandon(address: string): void {
    const endpoint = this.#listening.get(address)
    if (endpoint !== undefined) this.leave(address, endpoint)
  }

  hasLeft(endpoint: MemoryEndpoint): boolean {
    return this.#left.has(endpoint)
  }

  /** Closes a connection, and sends each end a notice of that. */
  end(session: MemorySession): void {
    session.isOpen = false
    for (const endpoint of [session.dialler, session.listener]) {
      const peer = otherEnd(session, endpoint)
      this.deliver(peer.id, endpoint.id, 'control', () => this.#endAt(session, endpoint), 'news')
    }
  }

  #endAt(session: MemorySession, endpoint: MemoryEndpoint): void {
    if (endpoint.sessions.delete(session) && !this.#left.has(endpoint)) endpoint.ended(session)
  }

  /**
   * Sends the notices of closed connections again, because a cut may have swallowed them. An end keeps a connection in
   * its `sessions` until it gets the notice.
   */
  #reportPending(): void {
    for (const session of this.#sessions()) if (!session.isOpen) this.end(session)
  }

  #sessions(): ReadonlySet<MemorySession> {
    return new Set([...this.#listening.values()].flatMap(({ sessions }) => [...sessions]))
  }

  // --------------------------------------------------------------------------------- the delivery

  /** The messages that are on their way over a link. Only a subclass with slow links keeps track of them. */
  inFlightOn(_from: NodeId, _to: NodeId): InFlight | undefined {
    return undefined
  }

  /**
   * Calls `arrive` after the link's delay, unless the link is cut when the message is sent or when it arrives.
   *
   * A subclass can use `_what` to lose messages of one kind. A `message` belongs to Raft, a `request` and an `answer`
   * belong to a call, and `news` concerns the opening or the end of a connection. It can use `_payload` to limit
   * the speed of a link.
   */
  deliver(
    from: NodeId,
    to: NodeId,
    lane: Lane,
    arrive: () => void,
    _what: 'message' | 'request' | 'answer' | 'news',
    _payload?: Payload,
  ): void {
    if (!this.passes(from, to)) return
    const now = this.clock.monotonicMs()
    const link = `${linkOf(from, to)} ${lane}`
    const atMs = Math.max(now + (this.hooks.delayMs?.(from, to, lane) ?? 0), this.#arrivals.get(link) ?? now)
    this.#arrivals.set(link, atMs)
    const land = () => {
      if (!this.passes(from, to)) return
      if (this.hooks.receive === undefined) arrive()
      else this.hooks.receive(to, arrive)
    }
    if (atMs <= now) this.clock.soon(land)
    else this.clock.after(atMs - now, land)
  }
}

const itself = (end: string): string => end

export const linkOf = (from: string, to: string): string => `${from} > ${to}`
