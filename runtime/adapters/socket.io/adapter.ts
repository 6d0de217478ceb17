/**
 * A Socket.IO server knows only the sockets that are connected to it. This adapter makes calls such as
 * `io.to(room).emit()` reach the sockets of all servers that share a store. Socket.IO creates one adapter for each
 * namespace, through the factory that `createAdapter` returns.
 *
 * The adapter runs a call on this server's sockets at once, as Socket.IO's in-memory adapter does. Unless the call has
 * the flag `local`, the adapter also publishes it through the link, which is the server's connection to the others,
 * shared by all its namespaces. When a call arrives from another server, the adapter delivers a plain event itself. It
 * leaves the other calls to its base class, Socket.IO's `ClusterAdapter`, which runs them and sends any answers.
 *
 * A command is a call that makes sockets join rooms, leave rooms or disconnect. A request is a call that the other
 * servers answer, such as `fetchSockets`.
 *
 * If Socket.IO's connection state recovery is on, a client that reconnects gets its session back (its id, rooms and
 * data), and the events that it has missed. For this, the adapter appends an offset to each recoverable event, a string
 * that says how far the client has got. It also reports each change of a socket's rooms to `Recovery`.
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

/** Returns the adapter class. Its base class is passed in, because `socket.io-adapter` is loaded only on demand. */
export function adapterClass(
  library: typeof Library,
): new (namespace: Namespace, link: Link) => Library.Adapter {
  /** The methods of Socket.IO's in-memory adapter, which act only on this server's sockets. */
  const local = library.Adapter.prototype

  return class ConcordAdapter extends library.ClusterAdapter implements Receiver {
    readonly #namespace: Namespace
    readonly #link: Link
    /** Undefined if connection state recovery is off. */
    readonly #recovery: Recovery | undefined
    /** True from the end of `broadcastWithAck` until the call of `serverCount` with which Socket.IO follows it. */
    #isInBroadcastWithAck = false

    constructor(namespace: Namespace, link: Link) {
      super(namespace)
      // The base class gives each adapter its own `uid`, to which answers are addressed. Use the server's id instead,
      // because all namespaces share one channel for answers.
      Object.assign(this, { uid: link.id })
      this.#namespace = namespace
      this.#link = link
      this.#recovery = link.backlog && new Recovery(link, link.backlog, namespace)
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
      // The base class expects an offset as the result. Only events to clients need one, and `broadcast` sends them
      // without this method.
      return ''
    }

    protected async doPublishResponse(returnAddress: string, response: ClusterResponse): Promise<void> {
      const [requester, publicKey] = returnAddress.split(' ')
      this.#link.answer(requester!, response, publicKey)
    }

    receive(message: Request | Command | Takeover, envelope: Envelope): void {
      if (message.type === 'takeover') return this.#dropSocket(message.sid)
      if (message.type !== Type.BROADCAST) return this.#run(message)
      const { opts, requestId } = message.data
      // Skip the sockets whose clients already got this event from its sender, before they moved to this server.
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

    /**
     * Counts the running servers, including this server. Returns infinity if the store does not answer. Directly after
     * `broadcastWithAck` it returns 1, for the reason given there.
     */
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
     * Sends an event that clients acknowledge.
     *
     * Socket.IO then calls `serverCount()`, and expects one call of `countClients` for each server. But servers may
     * start or close in the meantime, so the two numbers could differ. The adapter therefore claims that there is a
     * single server, and calls `countClients` once, with the total, when the request is complete.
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
      const allAnswered = opts.flags?.local
        ? Promise.resolve()
        : this.#link.requests.ask(request, opts.flags?.timeout, onAnswer)
      allAnswered.then(
        () => countClients(clients),
        // There is no way to pass the failure to Socket.IO. Its own timeout ends the broadcast.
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
      const localSockets: Promise<unknown[]> = local.fetchSockets.call(this, opts)
      if (opts.flags?.local) return localSockets
      const lists: (readonly unknown[])[] = []
      const request = this.#message(Type.FETCH_SOCKETS, { opts: audienceOf(opts) })
      await this.#link.requests.ask(request, opts.flags?.timeout, (answer) => {
        if (answer.type === Type.SOCKETS) lists.push(answer.data.sockets)
      })
      return (await localSockets).concat(...lists)
    }

    override async serverSideEmit(packet: unknown[]): Promise<unknown> {
      const acknowledge = packet.at(-1)
      if (typeof acknowledge !== 'function') return super.serverSideEmit(packet)
      const answers: unknown[] = []
      const request = this.#message(Type.SERVER_SIDE_EMIT, { packet: packet.slice(0, -1) })
      const allAnswered = this.#link.requests.ask(request, undefined, (answer) => {
        if (answer.type === Type.SERVER_SIDE_ANSWER) answers.push(answer.data.packet)
      })
      return allAnswered.then(
        () => acknowledge(null, answers),
        (error: unknown) => acknowledge(error, answers),
      )
    }

    override addAll(sid: string, rooms: Set<string>): void {
      // Send a recovered socket its missed events before it joins the rooms. A listener of `join-room` may emit to the
      // room, and that new event must not overtake the missed events.
      this.#recovery?.joined(sid, rooms)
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
        ?.restore(pid, offset)
        .catch((error: unknown) => this.#link.settings.report('a session was not recovered', error))
      // The result is undefined if the session was not recovered. Socket.IO handles that, but its type does not say so.
      return session as Session
    }

    #message<T extends Message['type'], Data>(
      type: T,
      data: Data,
    ): { type: T; uid: string; nsp: string; data: Data } {
      return { type, uid: this.#link.id, nsp: this.#namespace.name, data }
    }

    /** Lets the base class run another server's call on this server, and answer it if it is a request. */
    #run(message: Request | Command): void {
      // Of the request, the base class passes only `uid` on to `doPublishResponse`, so that carries the key too.
      const { publicKey } = message.data
      const returnAddress = publicKey === undefined ? message.uid : `${message.uid} ${publicKey}`
      // The cast is safe, because `Type` has the same numbers as Socket.IO's enum.
      this.onMessage({ ...message, uid: returnAddress } as unknown as ClusterMessage)
    }

    /**
     * Closes the old socket of a client that is recovering its session. The client may have noticed the lost connection
     * before this server, so the old socket can still look connected here.
     */
    #dropSocket(sid: string): void {
      this.#recovery?.forget(sid)
      this.#namespace.sockets.get(sid)?.disconnect()
    }

    /** Delivers an event to this server's sockets. With recovery, it appends the offset to a recoverable event. */
    #emit(message: Broadcast, opts: BroadcastOptions): void {
      let { packet } = message.data
      const recovery = this.#recovery
      if (recovery !== undefined && isRecoverable(message)) {
        const offset = offsetOf(this.#link.position)
        packet = { ...packet, data: [...packet.data, offset] }
        // Record the offset for each recipient. `apply` is how Socket.IO selects them, but its types call it private.
        this['apply'](opts, ({ id }: Socket) => recovery.sent(id, offset))
      }
      local.broadcast.call(this, packet, opts)
    }

    /**
     * Sends a message to the other servers, unless it has the flag `local`. Then runs the message on this server, even
     * if it could not be sent. With recovery, the message is also offered to the backlog, which keeps recent messages
     * for clients that reconnect.
     */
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
    Object.values(engine?.clients ?? {}).some((client) => client.writeBuffer?.length)
  while (isQueued() && clock.monotonicMs() < endMs) await sleep(clock, FLUSH.everyMs, { keepAlive: true })
}
