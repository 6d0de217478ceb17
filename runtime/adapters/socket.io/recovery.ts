/**
 * Connection state recovery for one namespace. A client that comes back names the offset of its last event, and its new server
 * 1. loads the session;
 * 2. publishes a `Takeover`, at which the earlier server drops the socket, and reads the channel up to that message;
 * 3. takes the missed events from its backlog;
 * 4. sends them when the socket has passed the middlewares, with those that came meanwhile. Socket.IO would send them earlier, and
 *    a client whose attempt fails would keep them, and get them twice.
 * If it cannot give the client each event once, the client gets a new session.
 */
import type { Session as RestoredSession } from 'socket.io-adapter'
import { systemPorts } from '../../system/system-ports.ts'
import type { Backlog, Item } from './backlog.ts'
import { decode, encodedBytes } from './encoding.ts'
import type { Link } from './link.ts'
import { type Position, covers, offsetOf, parseOffset, withPosition } from './position.ts'
import type { Broadcast, Envelope, LossEffect, Packet } from './protocol.ts'
import { type Session, Sessions } from './sessions.ts'

/** What the adapter uses of a socket. */
export interface Socket {
  readonly id: string
  readonly pid: string
  readonly data: unknown
  readonly recovered: boolean
  readonly connected: boolean
  readonly conn: { close(): unknown }
  packet(packet: Packet): void
  disconnect(): unknown
}

interface Tracked extends Session {
  /** Undefined until the socket has connected. */
  socket?: Socket
  /** The missed events, with the server's position and the backlog's version at the time they were selected. */
  replayed?: { readonly events: unknown[][]; readonly position: Position; readonly version: number }
  /** Set if the socket has missed a message. Its session is then no longer saved. */
  isInterrupted?: true
}

/** Bounds of one recovery. Beyond them the client gets a new session. */
const MAX_EVENTS = 10_000
const MAX_BYTES = 16 * 1024 * 1024

export class Recovery {
  readonly #link: Link
  readonly #backlog: Backlog
  readonly #namespace: string
  readonly #sessions: Sessions
  /** The sessions of connected and recovering sockets, by socket id. */
  readonly #tracked = new Map<string, Tracked>()
  /** The ids of the sockets whose sessions are about to be saved. */
  readonly #changed = new Set<string>()
  /** The number of the last message that a client got on an earlier server, by that server and the socket id. */
  readonly #ahead = new Map<string, Map<string, number>>()
  #isClosed = false

  constructor(link: Link, backlog: Backlog, namespace: string) {
    this.#link = link
    this.#backlog = backlog
    this.#namespace = namespace
    this.#sessions = new Sessions(link, namespace)
  }

  /** Records the rooms, and returns the events that the socket has yet to receive. `socket` is undefined until it has connected. */
  joined(sid: string, rooms: Iterable<string>, socket: Socket | undefined): unknown[][] {
    if (this.#isClosed) {
      // The client has not been told that it is connected, so it keeps its session for another server.
      socket?.conn.close()
      return []
    }
    const { position } = this.#link
    const tracked: Tracked = this.#tracked.get(sid) ?? {
      rooms: new Map(),
      seen: [],
      arrival: position,
      offset: '',
    }
    this.#tracked.set(sid, tracked)
    for (const room of rooms) if (!tracked.rooms.has(room)) tracked.rooms.set(room, position)
    if (socket === undefined) return []
    this.#saveSoon(sid)
    if (tracked.socket !== undefined) return []
    tracked.socket = socket
    if (!socket.recovered) tracked.seen = [position]
    const { replayed } = tracked
    const missed = replayed?.events.splice(0) ?? []
    if (!socket.recovered || replayed?.version === this.#backlog.version) return missed
    // Without `replayed`, another connection has taken the session, and saves it.
    if (replayed === undefined) this.forget(sid)
    const events =
      replayed && this.#replay(tracked, withPosition(tracked.seen, replayed.position), () => true)
    if (events === undefined) interrupt(tracked)
    return events === undefined ? [] : missed.concat(events)
  }

  left(sid: string, room: string): void {
    if (this.#tracked.get(sid)?.rooms.delete(room) === true) this.#saveSoon(sid)
  }

  sent(sid: string, offset: string): void {
    const tracked = this.#tracked.get(sid)
    if (tracked !== undefined) tracked.offset = offset
  }

  /** The sockets that have this event already: their clients have moved here faster than it has. */
  aheadOf({ from, number }: Envelope): Iterable<string> {
    const sockets = this.#ahead.get(from)
    if (sockets === undefined) return []
    for (const [sid, last] of sockets) if (last < number) sockets.delete(sid)
    if (sockets.size === 0) this.#ahead.delete(from)
    return sockets.keys()
  }

  /** Saves the session of a socket that has lost its connection, and may come back. `ended` follows. */
  disconnected(sid: string): void {
    const tracked = this.#tracked.get(sid)
    if (tracked?.isInterrupted) return
    this.#save(tracked, false)
    this.forget(sid)
  }

  /** Deletes the session of a closed socket, unless `disconnected` has saved it. */
  ended(sid: string): void {
    const socket = this.#tracked.get(sid)?.socket
    this.forget(sid)
    if (socket === undefined) return
    this.#sessions.delete(socket.pid)
    // When Socket.IO cleans up an abandoned attempt to recover, it also removes the connected socket that has the same id.
    void Promise.resolve().then(() => socket.connected && socket.conn.close())
  }

  /** Stops saving sessions. The namespace gets no more messages, so a later position would skip some. */
  close(): void {
    this.#isClosed = true
    this.#tracked.clear()
  }

  /** Stops tracking a socket. Its saved session stays in the store. */
  forget(sid: string): void {
    for (const { server } of this.#tracked.get(sid)?.seen ?? []) {
      const sockets = this.#ahead.get(server)
      if (sockets?.delete(sid) === true && sockets.size === 0) this.#ahead.delete(server)
    }
    this.#tracked.delete(sid)
  }

  /** Ends the session of a connected socket that lacks a message. */
  missed(sid: string, ends: LossEffect): void {
    const tracked = this.#tracked.get(sid)
    if (tracked?.socket === undefined) return
    if (ends === 'connections') return interrupt(tracked)
    // Deleted now, because later events take the client's offset past the notice, and this server may be killed.
    if (!tracked.isInterrupted) this.#sessions.delete(tracked.socket.pid)
    tracked.isInterrupted = true
  }

  /** Saves the sessions that have changed. Runs at each heartbeat, because a change to `socket.data` emits no event. */
  saveAll(): void {
    for (const tracked of this.#tracked.values()) this.#save(tracked, true)
  }

  /**
   * Loads a session, takes it over and selects its missed events. Undefined if the session has ended, or if the client would miss an event.
   * @param dropSocket closes the client's earlier socket, if this server still has it.
   */
  async restore(
    pid: string,
    offset: string,
    dropSocket: (sid: string) => void,
  ): Promise<RestoredSession | undefined> {
    const position = parseOffset(offset)
    if (position === undefined) return undefined
    const link = this.#link
    const db = await link.store
    const loaded = await this.#sessions.load(db, pid)
    if (loaded === undefined) return undefined
    const { sid, data, rooms, savedAt } = loaded
    let seen = withPosition(loaded.seen, position)
    // The client has the last event before the save, so it has missed none until then, however long it was idle.
    if (offset === loaded.offset) seen = withPosition(seen, savedAt)
    const { position: returnedAt } = link
    const arrival = loaded.arrival.server === link.id ? loaded.arrival : returnedAt
    const tracked: Tracked = { rooms, seen, arrival, offset }
    const isOwner = (): boolean => this.#tracked.get(sid) === tracked
    await new Promise<void>((resolve) =>
      link.sendAndReadBack({ type: 'takeover', nsp: this.#namespace, sid }, (outcome) => {
        resolve()
        if (typeof outcome !== 'number') return
        dropSocket(sid)
        this.#tracked.set(sid, tracked)
      }),
    )
    try {
      if (isOwner()) await this.#backlog.extend(db, seen[0]!.revision)
      // Another connection of the client may have taken the session meanwhile.
      if (!isOwner()) return undefined
      // A loss enters the backlog only when its notice is sent.
      if (link.outbox.hasWaitingLosses) return undefined
      // A local command is only for the clients that are on the server at that time.
      const isMissed = (command: Item): boolean =>
        !covers(command.audience.flags?.local ? returnedAt : savedAt, command)
      const events = this.#replay(tracked, seen, isMissed)
      if (events === undefined) return undefined
      tracked.replayed = { events, position: link.position, version: this.#backlog.version }
      for (const { server, number } of seen)
        if (server !== link.id && server !== '')
          this.#ahead.set(server, (this.#ahead.get(server) ?? new Map<string, number>()).set(sid, number))
      return { sid, pid, rooms: [...rooms.keys()], data, missedPackets: [] }
    } finally {
      if (tracked.replayed === undefined && isOwner()) this.forget(sid)
    }
  }

  /**
   * The arguments of the socket's events after `seen`. Undefined if some are lost or they are too many, or if the socket has missed a
   * command, because it would keep a room that it was to leave.
   */
  #replay(
    tracked: Tracked,
    seen: readonly Position[],
    isMissed: (command: Item) => boolean,
  ): unknown[][] | undefined {
    const { rooms, arrival } = tracked
    const { revision } = seen[0]!
    const ownNumber = Math.max(
      arrival.number,
      seen.find(({ server }) => server === this.#link.id)?.number ?? 0,
    )
    const backlog = this.#backlog
    if (
      !backlog.reaches(revision) ||
      revision > this.#link.position.revision ||
      ownNumber < backlog.lostNumber
    )
      return undefined
    const items = backlog.select(this.#namespace, rooms.keys(), (item) => {
      if (item.revision <= revision || (item.isLocal && item.number <= ownNumber)) return false
      return !seen.some((at) => covers(at, item)) && isFor(rooms, item) && (!item.isCommand || isMissed(item))
    })
    if (items.length > MAX_EVENTS || items.some((item) => item.isCommand || item.envelope === undefined))
      return undefined
    if (items.reduce((sum, { envelope }) => sum + encodedBytes(envelope!), 0) > MAX_BYTES) return undefined
    if (items.length > 0) tracked.offset = offsetOf(items.at(-1)!.position)
    return items.map((item) => [
      ...decode<Broadcast>(item.envelope!).data.packet.data,
      offsetOf(item.position),
    ])
  }

  /** Saves a session in the next turn of the event loop, so that several changes share a write. */
  #saveSoon(sid: string): void {
    if (this.#changed.size === 0) {
      systemPorts.clock.after(0, () => {
        for (const id of this.#changed) this.#save(this.#tracked.get(id), true)
        this.#changed.clear()
      })
    }
    this.#changed.add(sid)
  }

  #save(tracked: Tracked | undefined, isConnected: boolean): void {
    if (tracked?.socket !== undefined && !tracked.isInterrupted)
      this.#sessions.save(tracked.socket, tracked, isConnected)
  }
}

/** Closes the connection and ends the session. The client reconnects, and learns from `recovered` that it has missed events. */
function interrupt(tracked: Tracked): void {
  tracked.isInterrupted = true
  tracked.socket!.conn.close()
}

function isFor(rooms: Session['rooms'], item: Item): boolean {
  const wasIn = (room: string): boolean => rooms.has(room) && !covers(rooms.get(room)!, item)
  const { audience } = item
  return (audience.rooms.length === 0 || audience.rooms.some(wasIn)) && !audience.except.some(wasIn)
}
