/**
 * The interface through which a node talks to the other nodes, its peers. It hides the network, so that the same node
 * can run over real sockets or in a simulation. There are two kinds of traffic:
 *
 * - A message belongs to Raft, the protocol by which the nodes agree. It is sent one way, and may be dropped, because
 *   Raft copes with lost messages.
 * - A call is a request that gets one answer, or else fails with an error.
 *
 * A connection begins with a handshake. Each side sends a `Hello`, which says who it is, which cluster it belongs to,
 * and how far its log goes. Each side then refuses the other, or admits it as a member of the cluster or as a guest. A
 * guest can make calls, but its messages do not reach Raft.
 *
 * The node calls the methods of `Transport`, and the transport calls back through `TransportHandlers`.
 */
import type { Message } from '../../core/raft/message.ts'
import type { NodeId } from '../../core/raft/types.ts'
import type { Deadline } from './system.ts'
import type {
  Hello,
  RefusalDetail,
  RefusalReason,
  Acknowledged,
  HandshakeInfo,
  AdmissionResult,
} from './handshake.ts'

/** A peer, and the address (`host:port`) at which to dial it. To dial means to open a connection. */
export interface PeerAddress {
  readonly id: NodeId
  readonly address: string
}

/** The certificates and the private key of the config option `cluster.tls`, as PEM texts. */
export type PeerCertificates = Readonly<Record<'ca' | 'cert' | 'key', string>>

/** The node that makes a call. */
export interface Caller {
  readonly id: NodeId
  readonly hello: Hello
  readonly isMember: boolean
}

/** An event for the node to log. A lasting problem is reported once, and not again at every retry. */
export interface TransportNotice {
  readonly kind:
    | 'connected'
    | 'disconnected'
    /** This node has refused the peer. */
    | 'refused'
    /** The peer has refused this node. */
    | 'refusedBy'
    /** The peer cannot be reached, or its secret, certificate or protocol does not match. */
    | 'failed'
    /** The peer has sent an invalid frame or message; the connection was closed. */
    | 'malformed'
  /** A description, with what to do about it if possible. */
  readonly message: string
  readonly address: string
  readonly peer?: NodeId | undefined
  readonly reason?: RefusalReason | undefined
  readonly detail?: RefusalDetail | undefined
}

/** What a transport requires of its node, and reports to it. All but `answer` are synchronous and must not throw. */
export interface TransportHandlers {
  /** Returns this node's `Hello` as it is now. Called for each handshake. */
  hello(): Hello
  /**
   * Returns how much of the log each peer is known to have acknowledged. The transport calls this when it asks a peer
   * for its hello, and later passes the result to `admit`. If the hello shows a shorter log, the peer has lost data.
   */
  acknowledged(): Acknowledged
  /** Decides whether a peer is admitted as a member, admitted as a guest, or refused. */
  admit(info: HandshakeInfo): AdmissionResult
  /** Delivers a Raft message from a peer that was admitted as a member. */
  message(from: NodeId, message: Message): void
  /** Answers a call. If it rejects, the caller only learns that this node has failed. */
  answer(from: Caller, request: Uint8Array): Promise<Uint8Array>
  /**
   * Reports that the peer's process seems to have ended: a connection to it was reset, and an immediate attempt to dial
   * it again found nothing listening. Called once for each lost connection. Not called for a peer that is merely
   * silent.
   */
  peerLost(id: NodeId): void
  report(notice: TransportNotice): void
}

export interface PeerStats extends PeerAddress {
  /** Whether all the outgoing connections that this node needs for sending to the peer are open. */
  readonly connected: boolean
  /** The bytes that `send` or `call` has accepted, and has not yet passed to the operating system. */
  readonly queuedBytes: number
  readonly sentBytes: number
  readonly receivedBytes: number
  /** Messages that were dropped, because there was no connection or the queue was full. */
  readonly dropped: number
  /** Number of connections to the peer that were established after the first one. */
  readonly reconnects: number
  /** Round trip of the latest ping; null before the first. */
  readonly rttMs: number | null
}

export interface TransportStats {
  readonly peers: readonly PeerStats[]
  /** The number of open connections whose peer has identified itself. */
  readonly connections: number
  /** The number of open connections whose peer has not identified itself yet. */
  readonly unauthenticated: number
  /** How many connections were closed because of invalid data, since the start. */
  readonly malformed: number
  /** How many connections were closed because there were too many or they were too slow, since the start. */
  readonly evicted: number
  /** How many connections were refused by either side, since the start. */
  readonly refused: number
}

export interface PeerCallOptions extends Deadline {
  /** The request must not overtake a large one that was sent to the same peer before it. */
  readonly followsLargeCalls?: boolean | undefined
}

/** Connections to the other nodes. Their background work does not keep the process alive. */
export interface Transport {
  /**
   * Starts to accept connections, and then to dial the peers. Called once. Resolves with the address that was bound,
   * including the actual port.
   *
   * @throws `CANNOT_CONNECT` - the address cannot be bound. `INVALID_OPTION` - the certificate of this node was not
   * issued for its name or address.
   */
  listen(handlers: TransportHandlers): Promise<string>
  /** Replaces the list of nodes to stay connected to. It may contain this node. */
  setPeers(peers: readonly PeerAddress[]): void
  /**
   * Closes the connections to the peer `id`, or to all peers, so that new ones are made with a new handshake. First
   * waits up to 5 s for the calls on them to end.
   *
   * A peer keeps its status as a member or guest for as long as its connection lasts. So a node must reconnect after it
   * has created or joined a cluster, or has learned that another node became a member or was removed.
   */
  reconnect(id?: NodeId): void
  /**
   * Sends a Raft message immediately. Drops it if there is no connection or the queue is full. Never blocks, and never
   * throws. Messages on one connection stay in order.
   *
   * The bytes of the log entries in a message lie in pooled buffers, which may be reused once this returns. A transport
   * that needs the bytes for longer must copy them, or keep the buffer with `holdSlab` (core/codec/slabs.ts).
   */
  send(to: NodeId, message: Message): void
  /**
   * Whether log entries were sent to this peer that have not arrived yet, and still will unless their connection ends.
   * A transport on which heartbeats can overtake entries for long must implement this.
   */
  hasEntriesInTransit?(to: NodeId): boolean
  /**
   * Sends a request to a member by its id, or to whichever node is at an address, and resolves with the answer. If the
   * call fails, the `outcome` of the error says whether the peer may have acted on it.
   *
   * @throws with the outcome `not-applied` if the call certainly did not arrive:
   * - `CANNOT_CONNECT` - there is no connection, or it was refused.
   * - `OVERLOADED` - the queue of this node is full, or the peer is processing too many calls.
   * - `BATCH_TOO_LARGE` - the request is too large.
   * - `STOPPED` - the transport is closed.
   * @throws with the outcome `unknown` if the call was sent:
   * - `CONNECTION_LOST` - the connection ended before the answer came.
   * - `INTERNAL` - the peer's handler has failed.
   * @throws `TIMEOUT`, `AbortError` - with either outcome.
   */
  call(
    to: NodeId | { readonly address: string },
    request: Uint8Array,
    options: PeerCallOptions,
  ): Promise<Uint8Array>
  /** Uses these certificates for new connections. Existing connections stay open. */
  renewCertificates?(certificates: PeerCertificates): void
  /** Returns figures for monitoring. The Raft code in core/ does not depend on them. */
  stats(): TransportStats
  /**
   * Closes every socket. This node's pending calls reject with `STOPPED` if they were not sent yet, and otherwise with
   * `CONNECTION_LOST`.
   *
   * Before the sockets close, the transport delivers the answers that this node has already given, and tells the peers
   * which of their calls have not arrived. It waits at most a second for this.
   */
  close(): Promise<void>
}
