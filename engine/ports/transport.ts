/** Connections to the other nodes: messages of Raft, and calls. */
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

/** A peer, and the address (`host:port`) at which it can be dialled. */
export interface PeerAddress {
  readonly id: NodeId
  readonly address: string
}

/** The PEM texts of `cluster.tls`. */
export type PeerCertificates = Readonly<Record<'ca' | 'cert' | 'key', string>>

/** The node that makes a call. */
export interface Caller {
  readonly id: NodeId
  readonly hello: Hello
  readonly isMember: boolean
}

/** An event to log. Reported when a condition begins, not again at every retry. */
export interface TransportNotice {
  readonly kind:
    | 'connected'
    | 'disconnected'
    /** This node has refused the peer; the peer has refused this node. */
    | 'refused'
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
  /** The current identity of this node; called for each handshake. */
  hello(): Hello
  /** The current state; called when this node requests a peer's hello. */
  acknowledged(): Acknowledged
  admit(info: HandshakeInfo): AdmissionResult
  /** A message from a peer that was accepted as a member. */
  message(from: NodeId, message: Message): void
  /** Answers a call. If it rejects, the caller only learns that this node has failed. */
  answer(from: Caller, request: Uint8Array): Promise<Uint8Array>
  /**
   * A connection to this peer was reset, and dialling it again immediately was refused: no process listens there any
   * more. Not reported when the peer is merely silent; once for each lost connection.
   */
  peerLost(id: NodeId): void
  report(notice: TransportNotice): void
}

export interface PeerStats extends PeerAddress {
  /** This node has dialled all the connections that it needs for sending to the peer. */
  readonly connected: boolean
  /** Accepted by `send` or `call`, and not yet passed to the operating system. */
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
  /** Connections to identified peers; and those whose peer has not identified itself yet. */
  readonly connections: number
  readonly unauthenticated: number
  /**
   * Connections since the start that were closed because of invalid data; closed because there were too many, or they
   * were too slow; refused, by either side.
   */
  readonly malformed: number
  readonly evicted: number
  readonly refused: number
}

/** Connections to the other nodes. Their background work does not keep the process alive. */
export interface Transport {
  /**
   * Listens, and then also dials. Called once. Resolves with the address that was bound, including the actual port.
   *
   * @throws `CANNOT_CONNECT` - the address cannot be bound. `INVALID_OPTION` - the certificate of this node was not
   * issued for its name or address.
   */
  listen(handlers: TransportHandlers): Promise<string>
  /** Replaces the list of nodes to stay connected to. It may contain this node. */
  setPeers(peers: readonly PeerAddress[]): void
  /**
   * Closes the connections with this node, or with all, when the calls on them have ended (at most 5 s). Both sides
   * then introduce themselves, and admit each other, again. An admission lasts as long as its connection, so this is
   * needed after a node has founded or joined a cluster, or has learned that another node became a member or was
   * removed.
   */
  reconnect(id?: NodeId): void
  /**
   * Sends the message immediately, or drops it: without a connection, or when the queue is full. Never blocks, never
   * throws. Messages on one connection stay in order. The data of entries must be copied or held (core/codec/slabs.ts) before
   * this returns.
   */
  send(to: NodeId, message: Message): void
  /**
   * Calls a member by its id, or the node that answers at an address.
   *
   * @throws outcome `not-applied`: the call certainly did not arrive. `CANNOT_CONNECT` - no connection, or refused.
   * `OVERLOADED` - the queue of this node is full, or the peer is processing too many calls. `BATCH_TOO_LARGE`,
   * `STOPPED`.
   * @throws outcome `unknown`: the call was sent. `CONNECTION_LOST`. `INTERNAL` - the peer's handler has failed.
   * @throws `TIMEOUT`, `AbortError` - with either outcome.
   */
  call(
    to: NodeId | { readonly address: string },
    request: Uint8Array,
    deadline: Deadline,
  ): Promise<Uint8Array>
  /** Uses these for new connections; the present ones stay open. */
  renewCertificates?(certificates: PeerCertificates): void
  /** For measurements: nothing in core depends on it. */
  stats(): TransportStats
  /**
   * Ends every call (`STOPPED` if it was not sent, else `CONNECTION_LOST`) and closes every socket. The peers get the answers that
   * were given, and learn which of their calls have not arrived. Waits for them for at most a second.
   */
  close(): Promise<void>
}
