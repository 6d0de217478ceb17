/**
 * Connects nodes without sockets, for tests and simulations. A transport is the part of a node that talks to the other
 * nodes, its peers. The real one is in tcp.ts. This one implements the same interface on a `MemoryNetwork`, which
 * delays the traffic and can cut links. It admits peers by the same rules, and its errors tell in the same way whether
 * a failed call may have taken effect.
 *
 * A transport carries two kinds of traffic. A message belongs to Raft, travels one way, and may be lost. A call is a
 * request that waits for an answer. Messages are encoded and decoded, and the bytes of calls are copied, so that nodes
 * share no objects.
 *
 * To "dial" is to open a connection, and a session is a connection whose handshake has succeeded. The transport dials
 * each peer that `setPeers` names, and dials again when the connection ends. Both ends can use a session.
 */
import { Reader, Writer } from '../../core/codec/bytes.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import type {
  Clock,
  Hello,
  PeerAddress,
  PeerCallOptions,
  PeerStats,
  Timer,
  Transport,
  TransportHandlers,
  TransportNotice,
  TransportStats,
} from '../../engine/ports.ts'
import type { Message } from '../../core/raft/message.ts'
import type { NodeId } from '../../core/raft/types.ts'
import { idOf } from '../../engine/helpers/address.ts'
import { Calls, cannotReach, stoppedError, awaitConnection } from './calls.ts'
import { dial } from './memory-handshake.ts'
import { type MemoryNetwork, type MemorySession, otherEnd, type MemoryEndpoint } from './memory-network.ts'
import { readMessage, writeMessage } from './message-codec.ts'
import { Notices } from './peer-notices.ts'
import { laneOf } from './peer.ts'

export { MemoryNetwork } from './memory-network.ts'

/** The pause between two attempts to reach a peer. */
const RETRY_MS = 50
/** Timeout of a handshake. */
const HANDSHAKE_MS = 5000
/** How long `reconnect` waits for the calls on a connection before it ends the connection anyway. */
const RETIRE_MS = 5000

/**
 * Creates the transport of one node.
 *
 * @param listen the node's address in the network, as `host:port`. Port 0 takes a free port.
 * @param clock the node's own clock, for its deadlines and timers.
 */
export function memoryTransport(
  network: MemoryNetwork,
  listen: string,
  clock: Clock = network.clock,
): Transport {
  return new MemoryTransport(network, listen, clock)
}

/** An address that this node dials, and the state of the connection to it. */
interface Dialled {
  readonly address: string
  /** The node that should answer there. Undefined if only the address is known. */
  readonly expected: NodeId | undefined
  session: MemorySession | undefined
  attempt: Promise<MemorySession> | undefined
  retry: Timer
  /** How many connections have been established so far. */
  sessions: number
  /** How many messages were dropped because there was no connection. */
  dropped: number
  /**
   * The connection has ended, and the peer has not been dialled since. If the next attempt finds that nothing listens
   * at the address, the peer is reported as lost.
   */
  isSuspect: boolean
}

class MemoryTransport implements Transport, MemoryEndpoint {
  readonly sessions = new Set<MemorySession>()
  handlers!: TransportHandlers
  #notices!: Notices
  readonly #network: MemoryNetwork
  readonly #listen: string
  readonly #clock: Clock
  readonly #calls = new Map<MemorySession, Calls>()
  /** For each session, the highest number of a call that has arrived from the other end. See `close`. */
  readonly #lastCallIds = new WeakMap<MemorySession, number>()
  /** The peers that this node keeps connected to. */
  readonly #peers = new Map<NodeId, Dialled>()
  /** The connections for calls to a bare address, by that address. They are dialled only when a call needs them. */
  readonly #unidentified = new Map<string, Dialled>()
  readonly #writer = new Writer()
  /** The argument of the last `setPeers`. It is kept because dialling can begin only after `listen`. */
  #wanted: readonly PeerAddress[] = []
  #address = ''
  #stopped = false
  #refused = 0
  id = ''

  constructor(network: MemoryNetwork, listen: string, clock: Clock) {
    this.#network = network
    this.#listen = listen
    this.#clock = clock
  }

  async listen(handlers: TransportHandlers): Promise<string> {
    this.handlers = handlers
    this.#notices = new Notices(this.#clock, (notice) => handlers.report(notice))
    this.id = idOf(handlers.hello())
    const address = this.#network.listen(this.#listen, this)
    if (address === undefined) {
      throw new ConcordError(
        'CANNOT_CONNECT',
        `cannot listen for peers at ${this.#listen}: the address is in use`,
      )
    }
    this.#address = address
    this.setPeers(this.#wanted)
    return address
  }

  hello(): Hello {
    return this.handlers.hello()
  }

  // --------------------------------------------------------------------------------------- dialling

  setPeers(peers: readonly PeerAddress[]): void {
    this.#wanted = peers
    if (this.#address === '' || this.#stopped) return
    const wanted = new Map(peers.filter(({ id }) => id !== this.id).map(({ id, address }) => [id, address]))
    for (const [id, dialled] of this.#peers) {
      if (wanted.get(id) === dialled.address) continue
      this.#peers.delete(id)
      this.#clock.cancel(dialled.retry)
      if (dialled.session !== undefined) this.#network.end(dialled.session)
    }
    for (const [id, address] of wanted) {
      if (this.#peers.has(id)) continue
      const dialled = newDialled(address, id)
      this.#peers.set(id, dialled)
      void this.#dial(dialled).catch(() => {})
    }
  }

  reconnect(id?: NodeId): void {
    for (const session of this.sessions) {
      const isMeant = id === undefined || otherEnd(session, this).id === id
      if (isMeant) this.#retire(session, this.#clock.monotonicMs() + RETIRE_MS)
    }
  }

  /** Ends the session once no call is in flight on it, or once the time `latestMs` has passed. */
  #retire(session: MemorySession, latestMs: number): void {
    if (!session.isOpen) return
    if (session.calls === 0 || this.#clock.monotonicMs() >= latestMs) return this.#network.end(session)
    this.#clock.after(RETRY_MS, () => this.#retire(session, latestMs))
  }

  /** Starts an attempt to connect, or joins the attempt in progress. If it fails, a wanted peer is dialled again. */
  #dial(dialled: Dialled): Promise<MemorySession> {
    dialled.attempt ??= this.#attempt(dialled).finally(() => (dialled.attempt = undefined))
    dialled.attempt.catch(() => this.#retry(dialled))
    return dialled.attempt
  }

  #retry(dialled: Dialled): void {
    if (!this.#keeps(dialled)) return
    this.#clock.cancel(dialled.retry)
    dialled.retry = this.#clock.after(RETRY_MS, () => {
      if (this.#keeps(dialled) && dialled.session === undefined) void this.#dial(dialled).catch(() => {})
    })
  }

  /** Whether this node still wants to stay connected to this peer. False for a bare address, and after `close`. */
  #keeps(dialled: Dialled): boolean {
    const { expected } = dialled
    return !this.#stopped && expected !== undefined && this.#peers.get(expected) === dialled
  }

  #attempt(dialled: Dialled): Promise<MemorySession> {
    const { address, expected } = dialled
    const peer = expected ?? address
    const deadline = { deadlineMs: this.#clock.monotonicMs() + HANDSHAKE_MS }
    const { isSuspect } = dialled
    dialled.isSuspect = false
    const attempt = dial(this, address, expected, this.#network).then((outcome) => {
      if (outcome === undefined && isSuspect && this.#keeps(dialled))
        this.handlers.peerLost(expected as NodeId)
      if (outcome === undefined) throw cannotReach(peer, 'nothing listens there')
      if ('refusal' in outcome) throw cannotReach(peer, outcome.refusal.message, outcome.refusal.detail)
      return outcome.session
    })
    return awaitConnection(this.#clock, peer, deadline, attempt).then((session) => {
      if (!session.isOpen || (expected !== undefined && !this.#keeps(dialled))) {
        this.#network.end(session)
        throw cannotReach(peer, 'the connection is gone')
      }
      dialled.session = session
      dialled.sessions++
      this.report({ kind: 'connected', peer: session.listener.id, address, message: 'connected' })
      return session
    })
  }

  /**
   * The network calls this when a session has ended. Fails the calls that this node has made on it. If this node had
   * dialled the session and still wants the peer, it dials again.
   */
  ended(session: MemorySession): void {
    if (session.closedBy !== undefined) this.#calls.get(session)?.otherSideCloses(session.closedBy.lastCallId)
    this.#calls.get(session)?.closed(cannotReach(otherEnd(session, this).id))
    this.#calls.delete(session)
    const dialled = [...this.#peers.values(), ...this.#unidentified.values()].find(
      (candidate) => candidate.session === session,
    )
    if (dialled === undefined) return
    dialled.session = undefined
    if (!this.#keeps(dialled)) return
    const message = 'the other side has closed the connection'
    this.report({ kind: 'disconnected', peer: session.listener.id, address: dialled.address, message })
    dialled.isSuspect = true
    void this.#dial(dialled).catch(() => {})
  }

  received(session: MemorySession, callId: number): void {
    this.#lastCallIds.set(session, Math.max(callId, this.#lastCallIds.get(session) ?? 0))
  }

  report(notice: TransportNotice): void {
    const subject = notice.peer ?? notice.address
    if (notice.reason !== undefined) this.#refused++
    if (notice.kind === 'connected' || notice.kind === 'disconnected') this.#notices.forget(subject)
    this.#notices.report(subject, notice)
  }

  // ---------------------------------------------------------------------------------------- talking

  /** Returns an open session with the peer. Prefers the one that this node has dialled, and otherwise the newest. */
  #sessionTo(id: NodeId): MemorySession | undefined {
    const dialled = this.#peers.get(id)?.session
    if (dialled?.isOpen === true) return dialled
    return [...this.sessions].findLast((session) => session.isOpen && otherEnd(session, this).id === id)
  }

  send(to: NodeId, wholeMessage: Message): void {
    const session = this.#sessionTo(to)
    if (session === undefined) {
      const peer = this.#peers.get(to)
      if (peer !== undefined) peer.dropped++
      return
    }
    const inFlight = this.#network.inFlightOn(this.id, to)
    if (inFlight?.covers(wholeMessage) === true) return
    const message = inFlight?.unsentPartOf(wholeMessage) ?? wholeMessage
    writeMessage(this.#writer, message)
    const bytes = this.#writer.take()
    const receiver = otherEnd(session, this)
    const arrive = () => {
      // The receiver passes a message on to Raft only if it has admitted the sender as a member of its cluster.
      if (!session.isOpen || session.members.get(receiver) !== true) return
      receiver.handlers.message(this.id, readMessage(new Reader(bytes)))
    }
    this.#network.deliver(this.id, to, laneOf(message), arrive, 'message', { bytes: bytes.length, message })
  }

  hasEntriesInTransit(to: NodeId): boolean {
    return this.#network.inFlightOn(this.id, to)?.sinceMs !== undefined
  }

  async call(
    to: NodeId | { readonly address: string },
    request: Uint8Array,
    options: PeerCallOptions,
  ): Promise<Uint8Array> {
    if (this.#stopped || this.#address === '') throw stoppedError()
    if (options.signal?.aborted === true) throw new AbortError(options.signal.reason, 'not-applied')
    const peer = typeof to === 'string' ? to : to.address
    const session = typeof to === 'string' ? this.#sessionTo(to) : undefined
    return this.#ask(
      session ?? (await awaitConnection(this.#clock, peer, options, this.#reach(to))),
      request,
      options,
    )
  }

  /**
   * Gets a connection for a call. For a node id, it only waits for an attempt that is already in progress. For an
   * address, it reuses the open connection or dials.
   */
  #reach(to: NodeId | { readonly address: string }): Promise<MemorySession> {
    if (typeof to === 'string') {
      return this.#peers.get(to)?.attempt ?? Promise.reject(cannotReach(to, 'there is no connection'))
    }
    const unidentified = this.#unidentified.get(to.address) ?? newDialled(to.address, undefined)
    this.#unidentified.set(to.address, unidentified)
    return unidentified.session?.isOpen === true
      ? Promise.resolve(unidentified.session)
      : this.#dial(unidentified)
  }

  /**
   * Makes a call on a session. This method plays both sides: it sends the request, runs the handler of the other node
   * when the request arrives, and sends the answer back.
   */
  #ask(session: MemorySession, request: Uint8Array, options: PeerCallOptions): Promise<Uint8Array> {
    const receiver = otherEnd(session, this)
    const calls = this.#calls.getOrInsertComputed(session, () => new Calls(this.#clock))
    const hello = session.hellos.get(this)!
    const caller = { id: this.id, hello, isMember: session.members.get(receiver) === true }
    session.calls++
    const pending = calls.ask(receiver.id, options, (id) => {
      const reply = (status: number, answer: Uint8Array) => {
        this.#writer.varint(id)
        this.#writer.u8(status)
        this.#writer.bytes(answer)
        const bytes = this.#writer.take()
        // If the other node has closed in an orderly way, an answer that it has sent still arrives.
        const arrive = () =>
          (session.isOpen || session.closedBy?.endpoint === receiver) && calls.answered(new Reader(bytes))
        this.#network.deliver(receiver.id, this.id, 'control', arrive, 'answer', { bytes: bytes.length })
      }
      const copy = Uint8Array.from(request)
      const arrive = () => {
        if (!session.isOpen) return
        receiver.received(session, id)
        void receiver.handlers.answer(caller, copy).then(
          (answer) => reply(0, answer),
          () => reply(1, new Uint8Array(0)),
        )
      }
      const payload = { bytes: copy.length, followsLargeCalls: options.followsLargeCalls }
      this.#network.deliver(this.id, receiver.id, 'control', arrive, 'request', payload)
      // `ask` expects a function that withdraws an unsent request. Here a request is sent at once, so that fails.
      return () => false
    })
    return pending.finally(() => session.calls--)
  }

  // ----------------------------------------------------------------------------------------- the end

  stats(): TransportStats {
    const peers = [...this.#peers].map(([id, { address, session, sessions, dropped }]): PeerStats => ({
      id,
      address,
      connected: session?.isOpen === true,
      queuedBytes: 0,
      sentBytes: 0,
      receivedBytes: 0,
      dropped,
      reconnects: Math.max(0, sessions - 1),
      rttMs: null,
    }))
    const connections = this.sessions.size
    return { peers, connections, unauthenticated: 0, malformed: 0, evicted: 0, refused: this.#refused }
  }

  async close(): Promise<void> {
    if (this.#stopped) return
    this.#stopped = true
    for (const { retry } of this.#peers.values()) this.#clock.cancel(retry)
    // Note the last call that has arrived on each session. The peer then knows that its later calls had no effect.
    for (const session of this.sessions) {
      if (session.isOpen)
        session.closedBy = { endpoint: this, lastCallId: this.#lastCallIds.get(session) ?? 0 }
    }
    if (this.#address !== '') this.#network.leave(this.#address, this)
    for (const session of this.sessions) {
      this.#calls.get(session)?.closed(stoppedError())
      this.sessions.delete(session)
    }
  }
}

const newDialled = (address: string, expected: NodeId | undefined): Dialled => ({
  address,
  expected,
  session: undefined,
  attempt: undefined,
  retry: undefined,
  sessions: 0,
  dropped: 0,
  isSuspect: false,
})
