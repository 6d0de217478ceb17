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
import { ClientsAhead } from './clients-ahead.ts'
import type { Link } from './link.ts'
import { MissedEvents, type Replay } from './missed-events.ts'
import { type Position, hasServer, highestRevision, parseOffset, withPosition } from './position.ts'
import { EVENT, type Envelope, type LossEffect, type Packet } from './protocol.ts'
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

type Namespace = { readonly name: string; readonly sockets: ReadonlyMap<string, Socket> }

/**
 * A session only moves down this table, and each stage is entered in one place. `forget` ends tracking in any stage.
 *
 *   stage         entered from           by
 *   connecting    (a new `Tracked`)      `joined` for a new client, `restore` for a returning client
 *   restored      connecting             `#markRestored`
 *   connected     connecting, restored   `#connect`
 *   interrupted   connected              `markInterrupted`
 */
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
  readonly #namespace: Namespace
  readonly #sessions: Sessions
  readonly #missedEvents: MissedEvents
  /** By socket id, the session of the connection that owns the id. A takeover replaces it, and `forget` removes it. */
  readonly #tracked = new Map<string, Tracked>()
  /** The ids of the sockets whose sessions are about to be saved. */
  readonly #changed = new Set<string>()
  readonly #clientsAhead = new ClientsAhead()
  #isClosed = false

  constructor(link: Link, backlog: Backlog, namespace: Namespace) {
    this.#link = link
    this.#backlog = backlog
    this.#namespace = namespace
    this.#sessions = new Sessions(link, namespace.name)
    this.#missedEvents = new MissedEvents(link, backlog, namespace.name)
  }

  /** Records that a socket has joined rooms. Socket.IO calls this once more when the socket has connected. */
  joined(sid: string, rooms: Iterable<string>): void {
    // Undefined while the socket is passing the middlewares.
    const socket = this.#namespace.sockets.get(sid)
    if (this.#isClosed) {
      // The namespace has closed, so close the connection. The client has not yet been told that it is connected, so it
      // keeps its session and can recover it on another server.
      socket?.conn.close()
      return
    }
    const { position } = this.#link
    const session = this.#tracked.getOrInsertComputed(sid, () => newSession(position))
    for (const room of rooms) if (!session.rooms.has(room)) session.rooms.set(room, position)
    if (socket === undefined) return
    this.#saveSoon(sid)
    if (!('socket' in session.stage)) this.#connect(sid, session, socket)
  }

  /** Gives a session its socket. For a recovered socket, this is step 4. */
  #connect(sid: string, session: Tracked, socket: Socket): void {
    const previous = session.stage
    session.stage = { name: 'connected', socket }
    if (!socket.recovered) {
      session.seen = [this.#link.position]
      // A middleware may have cleared `recovered`. The client still keeps its session, so it needs the missed events.
      if (previous.name === 'restored') this.#send(sid, previous.replay)
      return
    }
    if (previous.name !== 'restored') {
      // Another connection has taken over the session since this one restored it, and saves it from here on.
      this.forget(sid)
      return interruptAndClose(session, socket)
    }
    const replay = this.#missedEvents.update(session, previous.replay)
    if (replay === undefined) return interruptAndClose(session, socket)
    session.offset = replay.offset
    this.#send(sid, replay)
  }

  #send(sid: string, { events }: Replay): void {
    // Look the socket up each time, because a listener may disconnect it.
    for (const data of events) this.#namespace.sockets.get(sid)?.packet({ type: EVENT, data })
  }

  left(sid: string, room: string): void {
    if (this.#tracked.get(sid)?.rooms.delete(room) === true) this.#saveSoon(sid)
  }

  /** Records the offset of the latest event that was sent to a socket. */
  sent(sid: string, offset: string): void {
    const session = this.#tracked.get(sid)
    if (session !== undefined) session.offset = offset
  }

  /** Call this for each arriving event. Returns the ids of the sockets whose clients have the event already. */
  aheadOf({ from, number }: Envelope): Iterable<string> {
    return this.#clientsAhead.advance(from, number)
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
    for (const { server } of this.#tracked.get(sid)?.seen ?? []) this.#clientsAhead.remove(sid, server)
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
    if (ends === 'connections') return interruptAndClose(session, socket)
    // Delete the saved session now, because this server may be killed before the socket disconnects. Later events move
    // the client's offset past the loss notice, so another server would not see that the client lacks a message.
    if (session.stage.name === 'connected') this.#sessions.delete(socket.pid)
    markInterrupted(session, socket)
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
   */
  async restore(pid: string, offset: string): Promise<RestoredSession | undefined> {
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

    // During each wait, another connection of the client may take the session over from this one.
    const isOwner = (): boolean => this.#tracked.get(sid) === session
    await this.#takeOver(sid, session)
    if (!isOwner()) return undefined
    try {
      await this.#backlog.extend(db, highestRevision(seen))
      // Refuse while this server has a loss that it has not announced. The loss may concern this client, and it shows in
      // the backlog only once its notice is being sent.
      if (!isOwner() || this.#link.outbox.hasWaitingLosses) return undefined
      const replay = this.#missedEvents.select(session, savedAt, returnedAt)
      if (replay === undefined) return undefined
      this.#markRestored(sid, session, replay)
      return { sid, pid, rooms: [...rooms.keys()], data, missedPackets: [] }
    } finally {
      if (isOwner() && session.stage.name !== 'restored') this.forget(sid)
    }
  }

  /**
   * Step 2. Makes `session` the owner of the socket id, unless the takeover cannot be published. That happens in the
   * callback, and not after an `await`, so that competing takeovers win in the order of the channel.
   */
  #takeOver(sid: string, session: Tracked): Promise<void> {
    return new Promise((resolve) => {
      this.#link.sendAndReadBack({ type: 'takeover', nsp: this.#namespace.name, sid }, (outcome) => {
        try {
          if (typeof outcome !== 'number') return
          // The client's old socket may be on this server too.
          this.forget(sid)
          this.#namespace.sockets.get(sid)?.disconnect()
          this.#tracked.set(sid, session)
        } finally {
          resolve()
        }
      })
    })
  }

  #markRestored(sid: string, session: Tracked, replay: Replay): void {
    session.stage = { name: 'restored', replay }
    session.offset = replay.offset
    for (const position of session.seen)
      if (hasServer(position) && position.server !== this.#link.id) this.#clientsAhead.add(sid, position)
  }

  /** Saves a session in the next pass of the event loop, so that several changes share a write. */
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

function markInterrupted(session: Tracked, socket: Socket): void {
  session.stage = { name: 'interrupted', socket }
}

/** The client reconnects, and learns from `recovered` that it has missed events. */
function interruptAndClose(session: Tracked, socket: Socket): void {
  markInterrupted(session, socket)
  socket.conn.close()
}
