/**
 * The adapter of one namespace. It serves the server's own sockets at the call, as Socket.IO's adapter in memory does, and sends
 * the same call to the other servers. Socket.IO's `ClusterAdapter` runs and answers the calls that arrive from them.
 */
import type * as Library from 'socket.io-adapter'
import type { BroadcastOptions, ClusterMessage, ClusterResponse, Session } from 'socket.io-adapter'
import { sleep } from '../../../core/base/time.ts'
import { systemPorts } from '../../system/system-ports.ts'
import type { Link, Receiver } from './link.ts'
import { offsetOf } from './position.ts'
import {
  type Answer,
  type Audience,
  type Broadcast,
  type Command,
  EVENT,
  type Envelope,
  type LossEffect,
  type Message,
  type Packet,
  type Request,
  type Takeover,
  Type,
  isRecoverable,
} from './protocol.ts'
import { Recovery, type Socket } from './recovery.ts'

/** What the adapter uses of a namespace. */
export interface Namespace {
  readonly name: string
  readonly sockets: ReadonlyMap<string, Socket>
  readonly server: {
    readonly opts: { readonly connectionStateRecovery?: { readonly maxDisconnectionDuration?: number } }
    readonly engine?: { readonly clients?: Readonly<Record<string, { readonly writeBuffer?: unknown[] }>> }
  }
}

/** How long `io.close()` waits for slow clients to take their last events, and how often it looks. */
const FLUSH = { limitMs: 1000, everyMs: 5 } as const

const audienceOf = ({ rooms, except, flags }: BroadcastOptions): Audience => ({
  rooms: [...rooms],
  except: [...(except ?? [])],
  flags,
})

export function adapterClass(
  library: typeof Library,
): new (namespace: Namespace, link: Link) => Library.Adapter {
  /** The methods that act on this server alone. */
  const local = library.Adapter.prototype

  return class ConcordAdapter extends library.ClusterAdapter implements Receiver {
    readonly #namespace: Namespace
    readonly #link: Link
    readonly #recovery: Recovery | undefined
    #isInBroadcastWithAck = false

    constructor(namespace: Namespace, link: Link) {
      super(namespace)
      // Answers are addressed to the server, not to the namespace.
      Object.assign(this, { uid: link.id })
      this.#namespace = namespace
      this.#link = link
      this.#recovery = link.backlog && new Recovery(link, link.backlog, namespace.name)
      link.add(namespace.name, this)
    }

    override async close(): Promise<void> {
      this.#recovery?.close()
      const removed = this.#link.remove(this.#namespace.name, this)
      if (!this.#link.hasNamespaces) await flush(this.#namespace.server)
      await removed
    }

    protected async doPublish(message: ClusterMessage): Promise<string> {
      this.#link.outbox.send(message as Message)
      // Only events have an offset, and they do not come this way.
      return ''
    }

    protected async doPublishResponse(requester: string, response: ClusterResponse): Promise<void> {
      this.#link.answer(requester, response)
    }

    receive(message: Request | Command | Takeover, envelope: Envelope): void {
      if (message.type === 'takeover') return this.#dropSocket(message.sid)
      if (message.type !== Type.BROADCAST) return this.#run(message)
      const { opts, requestId } = message.data
      const except = [...opts.except, ...(this.#recovery?.aheadOf(envelope) ?? [])]
      if (requestId === undefined)
        this.#emit(message, { rooms: new Set(opts.rooms), except: new Set(except), flags: opts.flags ?? {} })
      else this.#run({ ...message, data: { ...message.data, opts: { ...opts, except } } })
    }

    missed(rooms: readonly string[], ends: LossEffect): void {
      this['apply']({ rooms: new Set(rooms) }, ({ id }: Socket) => this.#recovery?.missed(id, ends))
    }

    heartbeat(): void {
      this.#recovery?.saveAll()
    }

    /** Infinite if the store does not answer. */
    override async serverCount(): Promise<number> {
      if (this.#isInBroadcastWithAck) {
        this.#isInBroadcastWithAck = false
        return 1
      }
      try {
        return (await this.#link.others()).size + 1
      } catch (error) {
        this.#link.settings.report('the servers could not be counted', error)
        return Infinity
      }
    }

    override async broadcast(packet: Packet, opts: BroadcastOptions): Promise<void> {
      const message = this.#message(Type.BROADCAST, { packet, opts: audienceOf(opts) })
      this.#everywhere(message, () => this.#emit(message, opts))
    }

    /**
     * Sends an event that clients acknowledge. Socket.IO then calls `serverCount()`, and waits for a count of clients from each server.
     * Servers come and go meanwhile, so the adapter reports a single server, and the total count once the request is complete.
     */
    override broadcastWithAck(
      packet: Packet,
      opts: BroadcastOptions,
      countClients: (count: number) => void,
      acknowledge: (answer: unknown) => void,
    ): void {
      let clients = 0
      const request = this.#message(Type.BROADCAST, { packet, opts: audienceOf(opts) })
      const onAnswer = (answer: Answer): void => {
        if (answer.type === Type.CLIENT_COUNT) clients += answer.data.clientCount
        if (answer.type === Type.CLIENT_ANSWER) acknowledge(answer.data.packet)
      }
      const asked = opts.flags?.local
        ? Promise.resolve()
        : this.#link.requests.ask(request, opts.flags?.timeout, onAnswer)
      asked.then(
        () => countClients(clients),
        // Socket.IO can only end it with its own timeout.
        () => undefined,
      )
      local.broadcastWithAck.call(this, packet, opts, (count) => (clients += count), acknowledge)
      this.#isInBroadcastWithAck = true
    }

    override async addSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
      const message = this.#message(Type.JOIN, { rooms, opts: audienceOf(opts) })
      this.#everywhere(message, () => local.addSockets.call(this, opts, rooms))
    }

    override async delSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
      const message = this.#message(Type.LEAVE, { rooms, opts: audienceOf(opts) })
      this.#everywhere(message, () => local.delSockets.call(this, opts, rooms))
    }

    override async disconnectSockets(opts: BroadcastOptions, close: boolean): Promise<void> {
      const message = this.#message(Type.DISCONNECT, { close, opts: audienceOf(opts) })
      this.#everywhere(message, () => local.disconnectSockets.call(this, opts, close))
    }

    override async fetchSockets(opts: BroadcastOptions): Promise<unknown[]> {
      const own: Promise<unknown[]> = local.fetchSockets.call(this, opts)
      if (opts.flags?.local) return own
      const lists: (readonly unknown[])[] = []
      const request = this.#message(Type.FETCH_SOCKETS, { opts: audienceOf(opts) })
      await this.#link.requests.ask(request, opts.flags?.timeout, (answer) => {
        if (answer.type === Type.SOCKETS) lists.push(answer.data.sockets)
      })
      return (await own).concat(...lists)
    }

    override async serverSideEmit(packet: unknown[]): Promise<unknown> {
      const acknowledge = packet.at(-1)
      if (typeof acknowledge !== 'function') return super.serverSideEmit(packet)
      const answers: unknown[] = []
      const request = this.#message(Type.SERVER_SIDE_EMIT, { packet: packet.slice(0, -1) })
      const asked = this.#link.requests.ask(request, undefined, (answer) => {
        if (answer.type === Type.SERVER_SIDE_ANSWER) answers.push(answer.data.packet)
      })
      return asked.then(
        () => acknowledge(null, answers),
        (error: unknown) => acknowledge(error, answers),
      )
    }

    override addAll(sid: string, rooms: Set<string>): void {
      // First, because a listener of `join-room` may emit to the room.
      const missed = this.#recovery?.joined(sid, rooms, this.#namespace.sockets.get(sid)) ?? []
      for (const data of missed) this.#namespace.sockets.get(sid)?.packet({ type: EVENT, data })
      void super.addAll(sid, rooms)
    }

    override del(sid: string, room: string): void {
      this.#recovery?.left(sid, room)
      void super.del(sid, room)
    }

    override delAll(sid: string): void {
      super.delAll(sid)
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

    #message<T extends Message['type'], Data>(
      type: T,
      data: Data,
    ): { type: T; uid: string; nsp: string; data: Data } {
      return { type, uid: this.#link.id, nsp: this.#namespace.name, data }
    }

    #run(message: Request | Command): void {
      // The numbers of `Type` are those of Socket.IO's enum.
      this.onMessage(message as unknown as ClusterMessage)
    }

    /** Closes the earlier socket of a recovering client, which has noticed the lost connection before this server. */
    #dropSocket(sid: string): void {
      this.#recovery?.forget(sid)
      this.#namespace.sockets.get(sid)?.disconnect()
    }

    #emit(message: Broadcast, opts: BroadcastOptions): void {
      let { packet } = message.data
      const recovery = this.#recovery
      if (recovery !== undefined && isRecoverable(message)) {
        const offset = offsetOf(this.#link.position)
        packet = { ...packet, data: [...packet.data, offset] }
        // Socket.IO's own choice of recipients, which its types call private.
        this['apply'](opts, ({ id }: Socket) => recovery.sent(id, offset))
      }
      local.broadcast.call(this, packet, opts)
    }

    /** Sends a message to the other servers, and runs it here, also if it cannot be sent. */
    #everywhere(message: Broadcast | Command, runLocally: () => void): void {
      const { outbox, backlog, settings } = this.#link
      const sent = message.data.opts.flags?.local ? undefined : outbox.send(message)
      backlog?.addOwn(message, sent ?? outbox.prepare(message), this.#link.position)
      try {
        runLocally()
      } catch (error) {
        settings.report('a message was not delivered', error)
      }
    }
  }
}

/** Waits until the connections have sent their queued packets, which `io.close()` would discard. */
async function flush({ engine }: Namespace['server']): Promise<void> {
  const { clock } = systemPorts
  const endMs = clock.monotonicMs() + FLUSH.limitMs
  const isQueued = (): boolean =>
    Object.values(engine?.clients ?? {}).some((each) => each.writeBuffer?.length)
  while (isQueued() && clock.monotonicMs() < endMs) await sleep(clock, FLUSH.everyMs, { keepAlive: true })
}
