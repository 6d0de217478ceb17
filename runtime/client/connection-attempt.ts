/**
 * One attempt of a client to connect. It dials an endpoint (the address of a node), and exchanges a hello with the
 * node. The hello is the first message, and the node's hello tells its cluster, its limits and its plugins.
 *
 * A socket that gets no answer in time is "overdue". It stays open in `OverdueAttempts`, and if its node answers after
 * all, a later attempt takes that connection instead of dialling.
 */
import type { Socket } from 'node:net'
import { within } from '../../engine/helpers/deadline.ts'
import type { Clock } from '../../engine/ports.ts'
import { type Connection, cannotConnect } from './connection.ts'
import type { Connections } from './connections.ts'
import type { Dialer, OverdueDial } from './dialer.ts'
import type { OverdueAttempts } from './overdue-attempts.ts'

/** The time for the handshakes of one attempt. It is also how long a call without a deadline waits for a connection. */
export const HANDSHAKE_MS = 5000

export interface AttemptParts {
  readonly clock: Clock
  readonly dialer: Dialer
  readonly connections: Connections
}

export class ConnectionAttempt {
  readonly #parts: AttemptParts
  readonly #overdue: OverdueAttempts
  readonly #aborter = new AbortController()
  /** The connection of the latest handshake, unless that has become overdue. */
  #connection: Connection | undefined

  constructor(parts: AttemptParts, overdue: OverdueAttempts) {
    this.#parts = parts
    this.#overdue = overdue
  }

  /** Whether an endpoint has accepted the socket, and its hello is not overdue. */
  get hasReachedNode(): boolean {
    return this.#connection !== undefined
  }

  /**
   * Connects, and passes the connection to `Connections.adopt`. If an endpoint accepts the socket but the handshake
   * fails, for example because it is not a node of this cluster, the next endpoint is tried. There are at most as many
   * tries as endpoints.
   */
  async run(): Promise<Connection> {
    const { dialer } = this.#parts
    for (let tries = 1; ; tries++) {
      const answered = this.#overdue.take()
      if (answered !== undefined) {
        dialer.moveTo?.(answered.endpointIndex)
        return this.#adopt(answered.connection)
      }
      const socket = await dialer.dial(this.#aborter.signal, this.#keepOverdueDial)
      try {
        const connection = await this.#handshakeInTime(socket)
        // The connection may have ended right after its hello. It then never becomes the current one.
        if (connection.hasEnded) dialer.moveOn()
        return this.#adopt(connection)
      } catch (error) {
        dialer.moveOn()
        if (this.#aborter.signal.aborted || tries >= dialer.alternatives) throw error
      }
    }
  }

  /** Ends the dial or the handshake in progress. */
  abort(reason?: Error): void {
    this.#aborter.abort(reason)
    this.#connection?.close()
  }

  /**
   * A node may accept the socket and never send its hello. If the dialer has `endsInSilence`, each endpoint therefore
   * gets only its share of `HANDSHAKE_MS`.
   */
  async #handshakeInTime(socket: Socket): Promise<Connection> {
    const { clock, dialer, connections } = this.#parts
    const connection = connections.open(socket)
    this.#connection = connection
    if (this.#aborter.signal.aborted) connection.close()
    const handshake = connections.handshake(connection)
    if (!dialer.endsInSilence) return handshake
    const deadlineMs = clock.monotonicMs() + HANDSHAKE_MS / dialer.alternatives
    return within(clock, { deadlineMs }, handshake, () => {
      this.#connection = undefined
      this.#overdue.add(dialer.index ?? 0, socket, handshake)
      return cannotConnect(new Error('the node sends no hello'))
    })
  }

  #adopt(connection: Connection): Connection {
    this.#overdue.closeAll()
    this.#parts.connections.adopt(connection)
    return connection
  }

  readonly #keepOverdueDial = (endpointIndex: number, { socket, accepted }: OverdueDial): void => {
    const { connections } = this.#parts
    const handshake = accepted.then(() => connections.handshake(connections.open(socket)))
    this.#overdue.add(endpointIndex, socket, handshake)
  }
}
