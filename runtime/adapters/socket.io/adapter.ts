/**
 * The adapter of one namespace. Socket.IO's `ClusterAdapter` matches requests with their answers; this class gives it a transport,
 * and decides when the server's own clients are served:
 * - without recovery at once, so that they do not wait for the store;
 * - with recovery in the order of the log, because an offset must mean that the client has all earlier events.
 */
import type * as Library from 'socket.io-adapter'
import type { BroadcastOptions, ClusterMessage, ClusterResponse, Session } from 'socket.io-adapter'
import { systemPorts } from '../../system/system-ports.ts'
import { decode } from './encoding.ts'
import type { Envelope, Link, Message, Receiver } from './link.ts'
import { type Audience, type Packet, Recovery, type Socket, isRecoverable, withOffset } from './recovery.ts'

/** What the adapter uses of a namespace. */
export interface Namespace {
  readonly name: string
  readonly sockets: ReadonlyMap<string, Socket>
  readonly server: {
    readonly opts: { readonly connectionStateRecovery?: { readonly maxDisconnectionDuration?: number } }
  }
}

/** The answer to `serverSideEmit` of a server that does not have the namespace. */
const ABSENT = Symbol('absent')
/** Socket.IO's default for a request. */
const REQUEST_TIMEOUT_MS = 5000

/** A `fetchSockets` or `serverSideEmit` that waits for the answers of the servers in `missing`. */
interface Request {
  readonly answerType: Library.MessageType
  readonly missing: Set<string>
  readonly timer: ReturnType<typeof systemPorts.clock.after>
}

export function adapterClass(
  library: typeof Library,
): new (namespace: Namespace, link: Link) => Library.Adapter {
  const { MessageType } = library
  /** The methods that act on this server alone. */
  const local = library.Adapter.prototype

  return class ConcordAdapter extends library.ClusterAdapter implements Receiver {
    readonly #namespace: Namespace
    readonly #link: Link
    readonly #recovery: Recovery | undefined
    /** The other servers, as of the last request. */
    #others: ReadonlySet<string> = new Set()
    /** By request id. `ClusterAdapter` counts answers without checking which server sent them. */
    readonly #requests = new Map<string, Request>()
    /** With recovery, by socket id: the events of `socket.emit` that wait for their turn in the log. */
    readonly #unsent = new Map<string, Set<Envelope>>()

    constructor(namespace: Namespace, link: Link) {
      super(namespace)
      // Answers are addressed to the server, not to the namespace.
      Object.assign(this, { uid: link.id })
      this.#namespace = namespace
      this.#link = link
      const { recoveryMs } = link.settings
      if (recoveryMs !== undefined)
        this.#recovery = new Recovery(link, MessageType, namespace.name, recoveryMs)
      link.add(namespace.name, this)
    }

    override close(): Promise<void> {
      return this.#link.remove(this.#namespace.name, this)
    }

    protected async doPublish(message: ClusterMessage): Promise<string> {
      if (message.type === MessageType.FETCH_SOCKETS)
        this.#expect(
          message.data.requestId,
          MessageType.FETCH_SOCKETS_RESPONSE,
          message.data.opts.flags?.timeout,
        )
      if (message.type === MessageType.SERVER_SIDE_EMIT && message.data.requestId !== undefined)
        this.#expect(message.data.requestId, MessageType.SERVER_SIDE_EMIT_RESPONSE, undefined)
      this.#link.send(message)
      // Only events have an offset, and they do not come this way.
      return ''
    }

    protected async doPublishResponse(requester: string, response: ClusterResponse): Promise<void> {
      this.#link.send(response, requester)
    }

    receive(message: Message, revision: number): void {
      if (message.type === 'takeover') return this.#dropSocket(message.sid)
      if (message.type === MessageType.BROADCAST && message.data.requestId === undefined) {
        const { packet, opts } = message.data
        const audience = { rooms: new Set(opts.rooms), except: new Set(opts.except), flags: opts.flags }
        return this.#emit(packet as Packet, audience, revision)
      }
      if (
        message.type === MessageType.SOCKETS_JOIN ||
        message.type === MessageType.SOCKETS_LEAVE ||
        message.type === MessageType.DISCONNECT_SOCKETS
      )
        this.#recovery?.interrupt(message.data.opts)
      const isCounted =
        message.type === MessageType.FETCH_SOCKETS_RESPONSE ||
        message.type === MessageType.SERVER_SIDE_EMIT_RESPONSE
      // A server that has just started would take the place of one whose answer is awaited.
      if (isCounted && !this.#takeAnswer(message.data.requestId, message.uid)) return
      if (message.type === MessageType.SERVER_SIDE_EMIT_RESPONSE && message.absent)
        message.data.packet = ABSENT
      this.onMessage(message as ClusterMessage)
    }

    /** The clients connect again, and learn from `recovered` that they have missed events. */
    missed(): void {
      if (this.#recovery === undefined) return
      this.#recovery.interrupt({ rooms: [] })
      for (const socket of this.#namespace.sockets.values()) socket.conn.close()
    }

    left(server: string): void {
      for (const [requestId, { answerType: type }] of this.#requests) {
        const data = { requestId, sockets: [] }
        this.receive({ uid: server, nsp: this.#namespace.name, type, data, absent: true } as Message, 0)
      }
    }

    heartbeat(): void {
      this.#recovery?.saveAll()
    }

    /** Socket.IO does not handle a rejection. With an infinite count, its request ends with a timeout. */
    override async serverCount(): Promise<number> {
      try {
        this.#others = await this.#link.others()
        return this.#others.size + 1
      } catch (error) {
        this.#link.settings.report('the servers could not be counted', error)
        return Infinity
      }
    }

    override async broadcast(packet: Packet, opts: BroadcastOptions): Promise<void> {
      this.#everywhere(MessageType.BROADCAST, opts, { packet }, (data, revision) =>
        this.#emit(data.packet, opts, revision),
      )
    }

    override async addSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
      this.#everywhere(MessageType.SOCKETS_JOIN, opts, { rooms }, (data) =>
        local.addSockets.call(this, opts, data.rooms),
      )
    }

    override async delSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
      this.#everywhere(MessageType.SOCKETS_LEAVE, opts, { rooms }, (data) =>
        local.delSockets.call(this, opts, data.rooms),
      )
    }

    override async disconnectSockets(opts: BroadcastOptions, close: boolean): Promise<void> {
      this.#everywhere(MessageType.DISCONNECT_SOCKETS, opts, { close }, () =>
        local.disconnectSockets.call(this, opts, close),
      )
    }

    override fetchSockets(opts: BroadcastOptions): Promise<unknown[]> {
      return opts.flags?.local ? local.fetchSockets.call(this, opts) : super.fetchSockets(opts)
    }

    override serverSideEmit(packet: unknown[]): Promise<unknown> {
      const acknowledge = packet.at(-1)
      if (typeof acknowledge !== 'function') return super.serverSideEmit(packet)
      const withoutAbsent = (error: unknown, answers: unknown[]): unknown =>
        acknowledge(
          error,
          answers.filter((answer) => answer !== ABSENT),
        )
      return super.serverSideEmit([...packet.slice(0, -1), withoutAbsent])
    }

    override addAll(sid: string, rooms: Set<string>): void {
      void super.addAll(sid, rooms)
      if (this.#recovery === undefined) return
      const socket = this.#namespace.sockets.get(sid)
      if (socket !== undefined && !this.#unsent.has(sid)) this.#flushBeforeDisconnect(socket)
      for (const packet of this.#recovery.joined(sid, rooms, socket))
        local.broadcast.call(this, packet, { rooms: new Set([sid]) })
    }

    override del(sid: string, room: string): void {
      void super.del(sid, room)
      this.#recovery?.left(sid, room)
    }

    override delAll(sid: string): void {
      super.delAll(sid)
      this.#unsent.delete(sid)
      this.#recovery?.ended(sid)
    }

    override persistSession({ sid }: Pick<Session, 'sid'>): void {
      this.#recovery?.disconnected(sid)
    }

    override async restoreSession(pid: string, offset: string): Promise<Session> {
      const session = await this.#recovery
        ?.restore(pid, offset, (sid) => this.#dropSocket(sid))
        .catch((error: unknown) => this.#link.settings.report('a session was not recovered', error))
      // Socket.IO's type leaves out that there may be none.
      return session as Session
    }

    #expect(requestId: string, answerType: Library.MessageType, timeoutMs: number | undefined): void {
      const timer = systemPorts.clock.after(timeoutMs || REQUEST_TIMEOUT_MS, () =>
        this.#requests.delete(requestId),
      )
      this.#requests.set(requestId, { answerType, missing: new Set(this.#others), timer })
    }

    /** False if the request does not wait for that server. */
    #takeAnswer(requestId: string, server: string): boolean {
      const request = this.#requests.get(requestId)
      if (request?.missing.delete(server) !== true) return false
      if (request.missing.size === 0) {
        systemPorts.clock.cancel(request.timer)
        this.#requests.delete(requestId)
      }
      return true
    }

    /**
     * `socket.disconnect()` tells the client before it tells the adapter, so it is wrapped. The events may overtake the log,
     * because the session ends.
     */
    #flushBeforeDisconnect(socket: Socket): void {
      const unsent = new Set<Envelope>()
      this.#unsent.set(socket.id, unsent)
      const disconnect = socket.disconnect.bind(socket)
      socket.disconnect = (close) => {
        for (const envelope of unsent) {
          unsent.delete(envelope)
          const { packet, opts } = decode<{ data: { packet: Packet; opts: Audience } }>(envelope).data
          // Other sockets in the room of this one get the event at its turn.
          const except = new Set(this.rooms.get(socket.id))
          except.delete(socket.id)
          const sent = isRecoverable(packet, opts) ? withOffset(packet, this.#link.revision) : packet
          local.broadcast.call(this, sent, { rooms: new Set([socket.id]), except })
        }
        return disconnect(close)
      }
    }

    /** The client has noticed before this server that its connection is lost. */
    #dropSocket(sid: string): void {
      this.#recovery?.forget(sid)
      this.#namespace.sockets.get(sid)?.disconnect()
    }

    #emit(packet: Packet, opts: BroadcastOptions, revision: number | undefined): void {
      if (this.#recovery !== undefined && isRecoverable(packet, opts)) {
        packet = withOffset(packet, revision ?? this.#link.revision)
        this.#recovery.hold(packet, opts)
      }
      local.broadcast.call(this, packet, opts)
    }

    /** Sends a command to the other servers, and runs it here, also if it cannot be sent. */
    #everywhere<Data extends object>(
      type: Library.MessageType,
      { rooms, except = new Set(), flags }: BroadcastOptions,
      data: Data,
      runLocally: (data: Data, revision?: number) => void,
    ): void {
      const link = this.#link
      const nsp = this.#namespace.name
      const isEvent = type === MessageType.BROADCAST
      const run: typeof runLocally = (...args) => {
        if (!isEvent) this.#recovery?.interrupt({ rooms, except })
        runLocally(...args)
      }
      if (!flags?.local) {
        const opts = { rooms: [...rooms], except: [...except], flags }
        const message = { uid: link.id, nsp, type, data: { ...data, opts } } as Message
        if (this.#recovery === undefined) link.send(message)
        else {
          const envelope = link.envelopeOf(message)
          if (envelope !== undefined) {
            const isForOneRoom = isEvent && rooms.size === 1 && except.size === 0
            const unsent = isForOneRoom ? this.#unsent.get(opts.rooms[0]!)?.add(envelope) : undefined
            return link.sendInOrder(envelope, nsp, (revision) => {
              unsent?.delete(envelope)
              // The caller may change its objects meanwhile, so the command runs with the copy.
              run(decode<{ data: Data }>(envelope).data, revision)
            })
          }
        }
      }
      try {
        run(data)
      } catch (error) {
        link.settings.report('a message was not delivered', error)
      }
    }
  }
}
