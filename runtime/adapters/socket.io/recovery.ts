/**
 * Implements Socket.IO's connection state recovery for one namespace. A client that has lost its connection may come
 * back to any server. It should get its session back (its socket id, rooms and data), and each event that it has
 * missed, exactly once. If the server cannot ensure that, the client gets a new session. The adapter calls this class.
 *
 * Sessions are saved in the store, and a server's recent events are kept in its backlog. A position says how far a
 * server has delivered events: up to a revision (a place in the store's order of writes), and up to the number of its
 * own last message. The number is needed because a server delivers its own events before they have a revision. An
 * offset is a position as text. It is appended to each recoverable event.
 *
 * A returning client sends its last offset. Its new server then:
 * 1. loads the session;
 * 2. publishes a `Takeover`, which makes the old server drop the socket, and reads the channel up to that message;
 * 3. selects the missed events from its backlog;
 * 4. sends these events once the socket has passed the middlewares, together with those that arrived meanwhile.
 *
 * If the events were handed to Socket.IO, it would send them before the middlewares. A client whose attempt then failed
 * would keep them, and get them again at its next attempt.
 *
 * Commands (calls that make sockets join rooms, leave rooms or disconnect) are not replayed. A client that has missed
 * one gets a new session. So does a client that has missed a loss notice, which says that a server could not publish a
 * message.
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

/** A session as this server keeps it in memory, while its socket is connected or is being recovered. */
interface Tracked extends Session {
  /** Undefined until the socket has connected. */
  socket?: Socket
  /** The missed events, with the server's position and the backlog's version at the time they were selected. */
  replayed?: { readonly events: unknown[][]; readonly position: Position; readonly version: number }
  /** Set if the socket has missed a message. Its session is then no longer saved. */
  isInterrupted?: true
}

/** Limits on the missed events of one client. A client that has missed more gets a new session. */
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
  /**
   * The clients that may be ahead of this server, see `aheadOf`. The outer key is the id of a client's former server,
   * and the inner key is the socket id. The value is the former server's message number in the client's position.
   */
  readonly #ahead = new Map<string, Map<string, number>>()
  #isClosed = false

  constructor(link: Link, backlog: Backlog, namespace: string) {
    this.#link = link
    this.#backlog = backlog
    this.#namespace = namespace
    this.#sessions = new Sessions(link, namespace)
  }

  /**
   * Records that a socket has joined rooms. `socket` is undefined while it has not connected yet. The first call with a
   * recovered `socket` is step 4: it returns the missed events, which the caller sends. Other calls return none.
   */
  joined(sid: string, rooms: Iterable<string>, socket: Socket | undefined): unknown[][] {
    if (this.#isClosed) {
      // The namespace has closed, so close the connection. The client has not yet been told that it is connected, so it
      // keeps its session and can recover it on another server.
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
    // The backlog has changed since `restore`, so select the events that arrived meanwhile. But if `replayed` is
    // missing, another connection has taken over the session and now saves it. Then this socket is closed.
    if (replayed === undefined) this.forget(sid)
    const events =
      replayed && this.#replay(tracked, withPosition(tracked.seen, replayed.position), () => true)
    if (events === undefined) interrupt(tracked)
    return events === undefined ? [] : missed.concat(events)
  }

  left(sid: string, room: string): void {
    if (this.#tracked.get(sid)?.rooms.delete(room) === true) this.#saveSoon(sid)
  }

  /** Records the offset of the latest event that was sent to a socket. */
  sent(sid: string, offset: string): void {
    const tracked = this.#tracked.get(sid)
    if (tracked !== undefined) tracked.offset = offset
  }

  /**
   * Returns the ids of the sockets that must not get this event, because their clients have it already. A server
   * delivers its own events before it has published them. So a client can get an event on server A, and move to server
   * B before the event arrives there.
   */
  aheadOf({ from, number }: Envelope): Iterable<string> {
    const sockets = this.#ahead.get(from)
    if (sockets === undefined) return []
    for (const [sid, last] of sockets) if (last < number) sockets.delete(sid)
    if (sockets.size === 0) this.#ahead.delete(from)
    return sockets.keys()
  }

  /**
   * Saves the session of a socket that has lost its connection and may come back, unless the socket has missed a
   * message. The adapter calls `ended` next.
   */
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
    // A socket that is still connected afterwards was removed by mistake, so close it. When Socket.IO cleans up an
    // abandoned attempt to recover, it also removes the connected socket that has the same id.
    void Promise.resolve().then(() => socket.connected && socket.conn.close())
  }

  /**
   * Stops saving sessions. A closed namespace gets no more messages, but the position of the server may move on. A
   * session that was saved with a later position would skip the messages in between when it is recovered.
   */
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

  /**
   * Ends the session of a connected socket for which a message was lost, so that its client cannot recover it. If
   * `ends` is `connections`, it closes the connection too.
   */
  missed(sid: string, ends: LossEffect): void {
    const tracked = this.#tracked.get(sid)
    if (tracked?.socket === undefined) return
    if (ends === 'connections') return interrupt(tracked)
    // Delete the saved session now, because this server may be killed before the socket disconnects. Later events move
    // the client's offset past the loss notice, so another server would not see that the client lacks a message.
    if (!tracked.isInterrupted) this.#sessions.delete(tracked.socket.pid)
    tracked.isInterrupted = true
  }

  /** Saves the sessions that have changed. Runs at each heartbeat, because a change to `socket.data` emits no event. */
  saveAll(): void {
    for (const tracked of this.#tracked.values()) this.#save(tracked, true)
  }

  /**
   * Does steps 1 to 3: loads a session, takes it over and selects its missed events. Returns undefined if the session
   * cannot be recovered, for example because it has ended, or because the client would miss an event.
   *
   * @param pid the private id of the session, which the client has sent.
   * @param dropSocket closes the client's old socket, if this server still has it.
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
    // If the client has the last event that was sent to it before the session was saved, it has missed nothing up to
    // that save. So a client that got no events for a long time can still recover.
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
      // Refuse while this server has a loss that it has not announced. The loss may concern this client, and it shows
      // in the backlog only once its notice is being sent.
      if (link.outbox.hasWaitingLosses) return undefined
      // A command counts as missed if it came after the session was saved. But a command with the flag `local` is only
      // for the clients that are on this server at the time, so it counts only if it came after the client returned.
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
   * Returns the events for the socket that come after the positions in `seen`, each as its arguments plus its offset.
   *
   * Returns undefined if this server may lack some of them, or if they exceed the limits. It also does so if the socket
   * has missed a command, because the socket might otherwise stay in a room that it was told to leave.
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

/** Whether the item is addressed to a socket with these rooms. A room counts only if it was joined before the item. */
function isFor(rooms: Session['rooms'], item: Item): boolean {
  const wasIn = (room: string): boolean => rooms.has(room) && !covers(rooms.get(room)!, item)
  const { audience } = item
  return (audience.rooms.length === 0 || audience.rooms.some(wasIn)) && !audience.except.some(wasIn)
}
