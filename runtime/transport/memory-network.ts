/**
 * A network in memory, for tests and simulators: which node listens where, which links are cut, how long
 * messages travel. Deterministic under its clock: it has no randomness of its own, hooks do.
 *
 * A cut is silence, in one direction or both: messages vanish without an error. A connection that is reset,
 * or whose other end has closed, is noticed by both, as soon as the news can pass.
 */
import type { Clock, Hello, TransportHandlers, TransportNotice } from '../../engine/ports.ts'
import type { NodeId } from '../../core/raft/types.ts'
import type { Lane } from './hello.ts'

export interface NetworkHooks {
  /** Milliseconds, 0 by default. On each lane of a link, what is sent later does not arrive earlier. */
  readonly delayMs?: ((from: NodeId, to: NodeId, lane: Lane) => number) | undefined
  /**
   * The names by which cuts and partitions identify the ends of a link: by default, ids and addresses
   * themselves.
   */
  readonly nodeOf?: ((end: string) => string) | undefined
  /** Delivers what has arrived at a node or at an address: at once by default. */
  readonly receive?: ((to: string, arrive: () => void) => void) | undefined
}

/** One transport, as the network sees it. */
export interface MemoryEndpoint {
  readonly id: NodeId
  readonly handlers: TransportHandlers
  readonly sessions: Set<MemorySession>
  hello(): Hello
  report(notice: TransportNotice): void
  /** One of its connections has ended. */
  ended(session: MemorySession): void
  /** A call has arrived at this endpoint. */
  received(session: MemorySession, callId: number): void
}

/** A connection. Both ends may use it for everything. */
export interface MemorySession {
  readonly dialler: MemoryEndpoint
  readonly listener: MemoryEndpoint
  readonly hellos: ReadonlyMap<MemoryEndpoint, Hello>
  /** Whether each end accepts the other as a member. */
  readonly members: ReadonlyMap<MemoryEndpoint, boolean>
  isOpen: boolean
  /** Calls in flight, from both ends. */
  calls: number
  /** The end that has closed in order, and the number of the last call that it had received. Its answers still arrive. */
  closedBy?: { readonly endpoint: MemoryEndpoint; readonly lastCallId: number } | undefined
}

export const otherEnd = (session: MemorySession, of: MemoryEndpoint): MemoryEndpoint =>
  session.dialler === of ? session.listener : session.dialler

export class MemoryNetwork {
  readonly clock: Clock
  hooks: NetworkHooks
  readonly #listening = new Map<string, MemoryEndpoint>()
  readonly #left = new WeakSet<MemoryEndpoint>()
  protected readonly cuts = new Set<string>()
  /** Arrival time of the latest message on each lane of each link. */
  readonly #arrivals = new Map<string, number>()
  #ports = 4100

  constructor(clock: Clock, hooks: NetworkHooks = {}) {
    this.clock = clock
    this.hooks = hooks
  }

  // ---------------------------------------------------------------------------------- the faults

  /** Nothing passes between nodes of different groups; of the same, everything. */
  partition(...groups: readonly (readonly string[])[]): void {
    this.cuts.clear()
    for (const group of groups) {
      const others = groups.filter((other) => other !== group).flat()
      for (const from of group) for (const to of others) this.cuts.add(linkOf(from, to))
    }
    this.#reportPending()
  }

  heal(): void {
    this.partition()
  }

  /** Ends all connections between the two, as a reset does. */
  reset(one: string, other: string): void {
    const { nodeOf = itself } = this.hooks
    for (const session of this.#sessions()) {
      const ids = [session.dialler.id, session.listener.id].map(nodeOf)
      if (ids.includes(one) && ids.includes(other)) this.end(session)
    }
  }

  passes(from: string, to: string): boolean {
    const { nodeOf = itself } = this.hooks
    return !this.cuts.has(linkOf(nodeOf(from), nodeOf(to)))
  }

  // -------------------------------------------------------------------------------- the stations

  /** Returns the address: `host:0` gets a free port. Undefined when it is in use. */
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

  end(session: MemorySession): void {
    session.isOpen = false
    for (const endpoint of [session.dialler, session.listener]) {
      const other = otherEnd(session, endpoint)
      this.deliver(other.id, endpoint.id, 'control', () => this.#endAt(session, endpoint), 'news')
    }
  }

  #endAt(session: MemorySession, endpoint: MemoryEndpoint): void {
    if (endpoint.sessions.delete(session) && !this.#left.has(endpoint)) endpoint.ended(session)
  }

  /** Reports what could not be reported while a link was cut. */
  #reportPending(): void {
    for (const session of this.#sessions()) if (!session.isOpen) this.end(session)
  }

  #sessions(): ReadonlySet<MemorySession> {
    return new Set([...this.#listening.values()].flatMap(({ sessions }) => [...sessions]))
  }

  // --------------------------------------------------------------------------------- the carrying

  /**
   * Calls `arrive` at the other end, unless the link is cut when the message is sent or when it arrives. A
   * subclass can use `_what` to lose messages of one kind.
   */
  deliver(
    from: NodeId,
    to: NodeId,
    lane: Lane,
    arrive: () => void,
    _what: 'message' | 'request' | 'answer' | 'news',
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
