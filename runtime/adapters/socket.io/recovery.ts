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
 */
import type { Session as RestoredSession } from 'socket.io-adapter'
import { systemPorts } from '../../system/system-ports.ts'
import type { Backlog } from './backlog.ts'
import type { Link } from './link.ts'
import { MissedEvents, type Replay } from './missed-events.ts'
import { type Position, parseOffset, withPosition } from './position.ts'
import type { Envelope, LossEffect, Packet } from './protocol.ts'
import { type LoadedSession, type Session, Sessions } from './sessions.ts'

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

/** A session goes through these stages in this order. A new session skips `restored`. */
type Stage =
  /** A new socket is passing the middlewares, or `restore` is in progress. */
  | { readonly name: 'connecting' }
  /** `restore` has selected the missed events, and the socket is passing the middlewares. */
  | { readonly name: 'restored'; readonly replay: Replay }
  /** The only stage in which the session is saved. */
  | { readonly name: 'connected'; readonly socket: Socket }
  /** The socket has missed a message, so its client must not recover the session. */
  | { readonly name: 'interrupted'; readonly socket: Socket }

/** A session as this server keeps it in memory, while its socket is connected or is being recovered. */
interface Tracked extends Session {
  stage: Stage
}

export class Recovery {
  readonly #link: Link
  readonly #backlog: Backlog
  readonly #namespace: string
  readonly #sessions: Sessions
  readonly #missedEvents: MissedEvents
  /** The sessions of connected and recovering sockets, by socket id. */
  readonly #tracked = new Map<string, Tracked>()
  /** The ids of the sockets whose sessions are about to be saved. */
  readonly #changed = new Set<string>()
  /** For `aheadOf`: by former server and socket id, the number of that server's last message which the client has. */
  readonly #clientsAhead = new Map<string, Map<string, number>>()
  #isClosed = false

  constructor(link: Link, backlog: Backlog, namespace: string) {
    this.#link = link
    this.#backlog = backlog
    this.#namespace = namespace
    this.#sessions = new Sessions(link, namespace)
    this.#missedEvents = new MissedEvents(link, backlog, namespace)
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
    const session = this.#tracked.get(sid) ?? newSession(position)
    this.#tracked.set(sid, session)
    for (const room of rooms) if (!session.rooms.has(room)) session.rooms.set(room, position)
    if (socket === undefined) return []
    this.#saveSoon(sid)
    return 'socket' in session.stage ? [] : this.#connect(sid, session, socket)
  }

  /** Gives a session its socket, and returns the events that the client has missed. */
  #connect(sid: string, session: Tracked, socket: Socket): unknown[][] {
    const previous = session.stage
    session.stage = { name: 'connected', socket }
    if (!socket.recovered) {
      session.seen = [this.#link.position]
      return []
    }
    if (previous.name !== 'restored') {
      // Another connection has taken over the session since this one restored it, and saves it from here on.
      this.forget(sid)
      interrupt(session, socket)
      return []
    }
    const replay = this.#missedEvents.update(session, previous.replay)
    if (replay === undefined) {
      interrupt(session, socket)
      return []
    }
    session.offset = replay.offset
    return replay.events
  }

  left(sid: string, room: string): void {
    if (this.#tracked.get(sid)?.rooms.delete(room) === true) this.#saveSoon(sid)
  }

  /** Records the offset of the latest event that was sent to a socket. */
  sent(sid: string, offset: string): void {
    const session = this.#tracked.get(sid)
    if (session !== undefined) session.offset = offset
  }

  /**
   * Returns the ids of the sockets that must not get this event, because their clients have it already. Forgets the
   * clients that the event has caught up with. A server delivers its own events before it has published them. So a
   * client can get an event on server A, and move to server B before the event arrives there.
   */
  aheadOf({ from, number }: Envelope): Iterable<string> {
    const clients = this.#clientsAhead.get(from)
    if (clients === undefined) return []
    for (const [sid, lastNumber] of clients) if (lastNumber < number) clients.delete(sid)
    if (clients.size === 0) this.#clientsAhead.delete(from)
    return clients.keys()
  }

  /**
   * Saves the session of a socket that has lost its connection and may come back, unless the socket has missed a
   * message. The adapter calls `ended` next.
   */
  disconnected(sid: string): void {
    const session = this.#tracked.get(sid)
    if (session?.stage.name === 'interrupted') return
    if (session?.stage.name === 'connected') this.#sessions.save(session.stage.socket, session, false)
    this.forget(sid)
  }

  /** Deletes the session of a closed socket, unless `disconnected` has saved it. */
  ended(sid: string): void {
    const stage = this.#tracked.get(sid)?.stage
    this.forget(sid)
    if (stage === undefined || !('socket' in stage)) return
    const { socket } = stage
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
      const clients = this.#clientsAhead.get(server)
      clients?.delete(sid)
      if (clients?.size === 0) this.#clientsAhead.delete(server)
    }
    this.#tracked.delete(sid)
  }

  /**
   * Ends the session of a connected socket for which a message was lost, so that its client cannot recover it. If
   * `ends` is `connections`, it closes the connection too.
   */
  missed(sid: string, ends: LossEffect): void {
    const session = this.#tracked.get(sid)
    if (session === undefined || !('socket' in session.stage)) return
    const { socket } = session.stage
    if (ends === 'connections') return interrupt(session, socket)
    // Delete the saved session now, because this server may be killed before the socket disconnects. Later events move
    // the client's offset past the loss notice, so another server would not see that the client lacks a message.
    if (session.stage.name === 'connected') this.#sessions.delete(socket.pid)
    session.stage = { name: 'interrupted', socket }
  }

  /** Saves the sessions that have changed. Runs at each heartbeat, because a change to `socket.data` emits no event. */
  saveAll(): void {
    for (const session of this.#tracked.values()) this.#saveIfConnected(session)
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
    const parsedOffset = parseOffset(offset)
    if (parsedOffset === undefined) return undefined
    const db = await this.#link.store
    const loaded = await this.#sessions.load(db, pid)
    if (loaded === undefined) return undefined
    const { sid, data, rooms, savedAt } = loaded
    const returnedAt = this.#link.position
    const arrival = loaded.arrival.server === this.#link.id ? loaded.arrival : returnedAt
    const seen = seenBy(loaded, offset, parsedOffset)
    const session: Tracked = { stage: { name: 'connecting' }, rooms, seen, arrival, offset }

    await this.#takeOver(sid, session, dropSocket)
    // During each wait, another connection of the client may take the session over in turn.
    const isOwner = (): boolean => this.#tracked.get(sid) === session
    if (!isOwner()) return undefined
    try {
      await this.#backlog.extend(db, seen[0]!.revision)
      if (!isOwner()) return undefined
      this.#prepareReplay(sid, session, savedAt, returnedAt)
      if (session.stage.name !== 'restored') return undefined
      return { sid, pid, rooms: [...rooms.keys()], data, missedPackets: [] }
    } finally {
      if (isOwner() && session.stage.name !== 'restored') this.forget(sid)
    }
  }

  /** Step 2. The session is tracked from the moment that the takeover is read back, and not at all if that fails. */
  #takeOver(sid: string, session: Tracked, dropSocket: (sid: string) => void): Promise<void> {
    return new Promise((resolve) => {
      this.#link.sendAndReadBack({ type: 'takeover', nsp: this.#namespace, sid }, (outcome) => {
        resolve()
        if (typeof outcome !== 'number') return
        dropSocket(sid)
        this.#tracked.set(sid, session)
      })
    })
  }

  /** Step 3. Moves the session to the stage `restored`, unless its client would miss an event. */
  #prepareReplay(sid: string, session: Tracked, savedAt: Position, returnedAt: Position): void {
    // Refuse while this server has a loss that it has not announced. The loss may concern this client, and it shows in
    // the backlog only once its notice is being sent.
    if (this.#link.outbox.hasWaitingLosses) return
    const replay = this.#missedEvents.select(session, savedAt, returnedAt)
    if (replay === undefined) return
    session.stage = { name: 'restored', replay }
    session.offset = replay.offset
    for (const { server, number } of session.seen) {
      if (server === this.#link.id || server === '') continue
      const clients = this.#clientsAhead.get(server) ?? new Map<string, number>()
      this.#clientsAhead.set(server, clients.set(sid, number))
    }
  }

  /** Saves a session in the next turn of the event loop, so that several changes share a write. */
  #saveSoon(sid: string): void {
    if (this.#changed.size === 0) {
      systemPorts.clock.after(0, () => {
        for (const id of this.#changed) this.#saveIfConnected(this.#tracked.get(id))
        this.#changed.clear()
      })
    }
    this.#changed.add(sid)
  }

  #saveIfConnected(session: Tracked | undefined): void {
    if (session?.stage.name === 'connected') this.#sessions.save(session.stage.socket, session, true)
  }
}

function newSession(arrival: Position): Tracked {
  return { stage: { name: 'connecting' }, rooms: new Map(), seen: [], arrival, offset: '' }
}

/** Returns how far a returning client has got, from its saved session and the `offset` that it has sent. */
function seenBy(loaded: LoadedSession, offset: string, parsedOffset: Position): Position[] {
  const seen = withPosition(loaded.seen, parsedOffset)
  // If the client has the last event that was sent to it before the session was saved, it has missed nothing up to that
  // save. So a client that got no events for a long time can still recover.
  return offset === loaded.offset ? withPosition(seen, loaded.savedAt) : seen
}

/** Closes the connection and ends the session. The client reconnects, and learns from `recovered` that it has missed events. */
function interrupt(session: Tracked, socket: Socket): void {
  session.stage = { name: 'interrupted', socket }
  socket.conn.close()
}
