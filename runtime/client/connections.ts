/**
 * Holds the connections of one client, and knows which of them new calls use: the current one.
 *
 * The client can "leave" the current connection, for example because its node has no leader or announces that it
 * closes. New calls then need another connection, while the calls in flight finish on the old one.
 *
 *     open, handshake, adopt ──> current ──leave──> left ──> ended
 *                                   └──────────────────────────^
 *
 * Invariants:
 * - The node of the current connection has sent its hello, and has not announced that it closes.
 * - When a connection ceases to be the current one, the dialer moves on to its next endpoint.
 * - The client stays with the first cluster that it reaches, or with one that was restored from a backup of it. Only a
 *   standby may forget its cluster: see `#checkCluster`.
 */
import type { Socket } from 'node:net'
import type { ConcordError } from '../../core/errors.ts'
import { isNodeFine } from '../../engine/helpers/temporary-errors.ts'
import type { NodeHello } from '../protocol/messages.ts'
import { ClusterBinding } from './cluster-binding.ts'
import { Connection, type ConnectionOptions } from './connection.ts'
import type { Dialer } from './dialer.ts'
import type { Link } from './request.ts'

interface ConnectionsParts extends Pick<ConnectionOptions, 'clock' | 'calls'> {
  readonly dialer: Dialer
  /** The cluster of the main client, if this client only reads on its behalf. Only the main client may change it. */
  readonly mainCluster: ClusterBinding | undefined
  /** Called when the current connection has ended, or a node has announced that it closes. */
  readonly onNodeGone: () => void
}

export class Connections {
  readonly cluster: ClusterBinding
  readonly #parts: ConnectionsParts
  #current: Connection | undefined
  /** Connections that take no new calls, but still have some in flight. */
  readonly #left = new Set<Connection>()
  #lastHandshake: { readonly number: number; readonly hello: NodeHello } | undefined

  constructor(parts: ConnectionsParts) {
    this.#parts = parts
    this.cluster = parts.mainCluster ?? new ClusterBinding()
  }

  get current(): Connection | undefined {
    return this.#current
  }

  /** The handshake of the connection that was adopted last, even if that has ended. Handshakes are numbered from 1. */
  get lastHandshake(): { readonly number: number; readonly hello: NodeHello } | undefined {
    return this.#lastHandshake
  }

  /** Makes a connection over a new socket. It belongs to the caller until `adopt`. */
  open(socket: Socket): Connection {
    const { clock, calls, dialer, onNodeGone } = this.#parts
    const connection: Connection = new Connection(socket, {
      clock,
      calls,
      endsInSilence: dialer.endsInSilence,
      onLost: () => this.#forget(connection),
      onSuspect: () => this.leave(connection),
      onCluster: () => {
        if (this.#checkCluster(connection) !== undefined) this.leave(connection)
      },
      onClosing: (notice) => {
        dialer.standby?.closing(notice)
        this.#leaveIfCurrent(connection)
        onNodeGone()
      },
    })
    return connection
  }

  /** Exchanges hellos with the node. Closes the connection and throws if the client must not use that node. */
  async handshake(connection: Connection): Promise<Connection> {
    try {
      await connection.handshake(this.#parts.dialer.standby?.hello())
      const refusal = this.#checkCluster(connection)
      if (refusal !== undefined) throw refusal
      return connection
    } catch (error) {
      connection.close()
      throw error
    }
  }

  /** Makes a connection the current one after its handshake, unless it is lost already. */
  adopt(connection: Connection): void {
    this.#lastHandshake = { number: (this.#lastHandshake?.number ?? 0) + 1, hello: connection.hello }
    if (!connection.isLost) this.#current = connection
  }

  /** Leaves a connection, unless another one would be no better. See `Links.leave`. */
  leave(link: Link, error?: ConcordError): void {
    // A standby that expects a successor keeps its connection, because another one would reach the same node.
    if (this.#parts.dialer.standby?.expectsSuccessor() === true || isNodeFine(error)) return
    // The same holds for a node on a thread or at a local socket, unless that node is stopping.
    const isRunning = error !== undefined && error.code !== 'STOPPED' && link.restartError === undefined
    if (isRunning && !this.#parts.dialer.endsInSilence) return
    this.#leaveIfCurrent(link)
  }

  closeAll(): void {
    this.#current?.close()
    for (const connection of this.#left) connection.close()
  }

  #leaveIfCurrent(link: Link): void {
    const connection = this.#current
    if (connection !== link || connection === undefined) return
    this.#current = undefined
    this.#parts.dialer.moveOn()
    this.#left.add(connection)
    connection.leave()
    // A watch keeps its connection open, perhaps for days. In an outage the client leaves one connection after another,
    // so new watches would use up the node's `limits.connections`. Gather them all on the next connection instead.
    const watched = [...this.#left].filter((left) => left.hasResumableStreams)
    if (watched.length > 1) for (const left of watched) left.interruptResumableStreams()
  }

  /** Called when a connection has ended. */
  #forget(connection: Connection): void {
    this.#left.delete(connection)
    if (connection !== this.#current) return
    this.#current = undefined
    this.#parts.dialer.moveOn()
    this.#parts.onNodeGone()
  }

  /** Binds the client to the node's cluster if it may. Returns an error if the node must not be used. */
  #checkCluster({ hello }: Connection): ConcordError | undefined {
    const { dialer, mainCluster } = this.#parts
    // The node may have no cluster or no data yet. A standby that expects a successor then forgets its old cluster, so
    // that it accepts whichever cluster the node creates or joins, as the process that runs the node does.
    const isStarting = hello.clusterId === undefined || hello.awaitsState === true
    if (dialer.standby?.expectsSuccessor() === true && isStarting) this.cluster.forget()
    if (mainCluster === undefined) this.cluster.follow(hello)
    return this.cluster.refusal(hello, dialer.alternatives > 1)
  }
}
