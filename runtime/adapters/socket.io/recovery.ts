/**
 * Connection state recovery for one namespace. A socket's session is saved while it is connected, because a server that is killed
 * saves nothing. The events that a client has missed are read from the change log, after the revision that is its offset.
 *
 * A recovering server publishes a `Takeover`. It reads the log up to that message, and from there on holds the events for the
 * socket until it is connected. So the client gets each event once.
 */
import { createHash } from 'node:crypto'
import type { ClusterMessage, MessageType, Session } from 'socket.io-adapter'
import type { Store } from '../../../core/api/store.ts'
import { withDeadline } from '../../../core/base/time.ts'
import { ConcordError } from '../../../core/errors.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { type Encoded, decode, encode } from './encoding.ts'
import type { Envelope, Link, Message } from './link.ts'

/** What the adapter uses of a socket. */
export interface Socket {
  readonly id: string
  readonly pid: string
  readonly data: unknown
  readonly conn: { close(): unknown }
  disconnect(close?: boolean): unknown
}

export interface Packet {
  readonly type: number
  readonly id?: number
  readonly data: unknown[]
}

/** Whom a message is for. */
export interface Audience {
  readonly rooms: Iterable<string>
  readonly except?: Iterable<string> | undefined
  readonly flags?: { readonly volatile?: boolean } | undefined
}

/** By room, the revision at which the socket has joined it. Earlier events of the room are not for it. */
type Rooms = Map<string, number>

interface State {
  readonly sid: string
  readonly rooms: [string, number][]
  readonly data: unknown
}

/** The value of a session's key: an encoded `State`, as of `revision`. `server` is null once the socket has disconnected. */
type Saved = Encoded & { readonly revision: number; readonly server: string | null }

interface Tracked {
  readonly rooms: Rooms
  /** Undefined until the socket has connected. */
  socket?: Socket
  /** It has missed a message while it was recovering, so it is not saved. */
  isInterrupted?: true
  /** Of the last write, unless that has failed. */
  saved?: { readonly digest: string; readonly ms: number } | undefined
}

const EVENT = 2
/** The key of a connected socket outlives the recovery time by this, and is renewed after half of it. */
const CONNECTED_TTL_MS = 3_600_000
/** Bounds of one recovery. Beyond them the client gets a new session. */
const MAX_EVENTS = 10_000
const MAX_BYTES = 16 * 1024 * 1024
const REPLAY_MS = 10_000

/** A client takes the last string of any event for its offset. The `@` keeps a number in a volatile event from passing as one. */
export const withOffset = (packet: Packet, revision: number): Packet => ({
  ...packet,
  data: [...packet.data, `@${revision}`],
})

export const isRecoverable = (packet: Packet, { flags }: Audience): boolean =>
  packet.type === EVENT && packet.id === undefined && flags?.volatile === undefined

function isFor(rooms: Rooms, audience: Audience, revision: number): boolean {
  const has = (room: string): boolean => (rooms.get(room) ?? Infinity) < revision
  const targets = [...audience.rooms]
  return (targets.length === 0 || targets.some(has)) && ![...(audience.except ?? [])].some(has)
}

export class Recovery {
  readonly #link: Link
  readonly #types: typeof MessageType
  readonly #namespace: string
  readonly #recoveryMs: number
  /** These three by socket id. */
  readonly #tracked = new Map<string, Tracked>()
  readonly #changed = new Set<string>()
  /** The events for a recovered socket that is not connected yet; undefined after too many, or after `interrupt`. */
  readonly #held = new Map<string, Packet[] | undefined>()

  constructor(link: Link, types: typeof MessageType, namespace: string, recoveryMs: number) {
    this.#link = link
    this.#types = types
    this.#namespace = namespace
    this.#recoveryMs = recoveryMs
  }

  /** Returns the events that were held for the socket. `socket` is undefined until it has connected. */
  joined(sid: string, rooms: Iterable<string>, socket: Socket | undefined): Packet[] {
    const tracked: Tracked = this.#tracked.get(sid) ?? { rooms: new Map() }
    this.#tracked.set(sid, tracked)
    for (const room of rooms) if (!tracked.rooms.has(room)) tracked.rooms.set(room, this.#link.revision)
    if (socket === undefined) return []
    tracked.socket = socket
    this.#saveSoon(sid)
    const held = this.#held.get(sid)
    // The client connects again, and asks for the events that were too many to hold.
    if (this.#held.delete(sid) && held === undefined) socket.conn.close()
    return held ?? []
  }

  left(sid: string, room: string): void {
    if (this.#tracked.get(sid)?.rooms.delete(room) === true) this.#saveSoon(sid)
  }

  /** The socket has lost its connection, and may come back. `ended` follows. */
  disconnected(sid: string): void {
    const tracked = this.#tracked.get(sid)
    if (tracked !== undefined) this.#save(tracked, null)
    this.forget(sid)
  }

  /** Unless `disconnected` came first, the session cannot be recovered. */
  ended(sid: string): void {
    const socket = this.#tracked.get(sid)?.socket
    this.forget(sid)
    if (socket !== undefined)
      void this.#link.write('a session was not deleted', (db) => db.delete(this.#key(socket.pid)))
  }

  /** Leaves the session's key as it is. */
  forget(sid: string): void {
    this.#tracked.delete(sid)
    this.#held.delete(sid)
  }

  /** Saves the sessions that have changed, for nothing tells of a change to `socket.data`. */
  saveAll(): void {
    for (const tracked of this.#tracked.values()) this.#save(tracked, this.#link.id)
  }

  hold(packet: Packet, audience: Audience): void {
    for (const [sid, held] of this.#held) {
      if (held === undefined || !isFor(this.#tracked.get(sid)!.rooms, audience, Number.MAX_VALUE)) continue
      if (held.push(packet) > MAX_EVENTS) this.#held.set(sid, undefined)
    }
  }

  /**
   * A command to join, leave or disconnect does not reach a socket that is still recovering. Its client connects again, and the
   * replay then finds the command, and refuses the session.
   */
  interrupt(audience: Audience): void {
    for (const sid of this.#held.keys()) {
      const tracked = this.#tracked.get(sid)!
      if (!isFor(tracked.rooms, audience, Number.MAX_VALUE)) continue
      tracked.isInterrupted = true
      this.#held.set(sid, undefined)
    }
  }

  /**
   * Undefined if the session has ended, or if the client would miss an event.
   * @param dropSocket closes the client's earlier socket, if this server still has it.
   */
  async restore(
    pid: string,
    offset: string,
    dropSocket: (sid: string) => void,
  ): Promise<Session | undefined> {
    if (!/^@\d{1,15}$/.test(offset)) return undefined
    const link = this.#link
    const db = await link.store
    const saved = await db.get<Saved>(this.#key(pid))
    if (saved === undefined) return undefined
    if (
      saved.server !== null &&
      (await db.get(`${link.settings.prefix}recent/${saved.server}`)) === undefined
    )
      return undefined
    const state = decode<State>(saved)
    const { sid, data } = state
    const rooms: Rooms = new Map(state.rooms)
    const tracked: Tracked = { rooms }
    const takeover = link.envelopeOf({ type: 'takeover', nsp: this.#namespace, sid })!
    const isTaken = await new Promise<boolean>((resolve) =>
      link.sendInOrder(takeover, this.#namespace, (revision) => {
        resolve(revision !== undefined)
        if (revision === undefined) return
        dropSocket(sid)
        this.#tracked.set(sid, tracked)
        this.#held.set(sid, [])
      }),
    )
    if (!isTaken) return undefined
    const after = Math.max(Number(offset.slice(1)), rooms.get(sid) ?? 0)
    let missedPackets: unknown[][] | undefined
    try {
      missedPackets = await this.#replay(db, after, takeover, rooms, saved.revision)
    } finally {
      if (missedPackets === undefined && this.#tracked.get(sid) === tracked) this.forget(sid)
    }
    // Another connection of the client may have taken the session meanwhile.
    if (missedPackets === undefined || this.#tracked.get(sid) !== tracked) return undefined
    return { sid, pid, rooms: [...rooms.keys()], data, missedPackets }
  }

  async #replay(
    db: Store,
    after: number,
    takeover: Envelope,
    rooms: Rooms,
    savedRevision: number,
  ): Promise<unknown[][] | undefined> {
    const types = this.#types
    const events: unknown[][] = []
    let bytes = 0
    const done = new AbortController()
    const result = Promise.withResolvers<unknown[][] | undefined>()
    const finish = (outcome?: unknown[][]): void => {
      result.resolve(outcome)
      done.abort()
    }
    const read = (envelope: Envelope, { revision }: { readonly revision: number }): void => {
      if (envelope.from === takeover.from && envelope.number === takeover.number) return finish(events)
      const message = decode<Message>(envelope) as ClusterMessage
      if (message.nsp !== this.#namespace || !('data' in message) || !('opts' in message.data)) return
      if (message.type === types.FETCH_SOCKETS || !isFor(rooms, message.data.opts, revision)) return
      if (message.type !== types.BROADCAST) {
        // The socket was to change its rooms, or to be disconnected, and the saved session does not show it.
        if (revision > savedRevision) finish()
        return
      }
      const packet = message.data.packet as Packet
      if (message.data.requestId !== undefined || !isRecoverable(packet, message.data.opts)) return
      bytes += envelope.buffers.reduce((sum, { length }) => sum + length, envelope.json.length)
      if (events.push(withOffset(packet, revision).data) > MAX_EVENTS || bytes > MAX_BYTES) finish()
    }
    const options = { after, signal: done.signal, onMissed: () => finish(), onError: result.reject }
    db.subscribe(`${this.#link.settings.prefix}all`, read, options).catch((error: unknown) =>
      ConcordError.is(error) && error.code === 'REVISION_UNKNOWN' ? finish() : result.reject(error),
    )
    try {
      return await withDeadline(systemPorts.clock, REPLAY_MS, result.promise, () => undefined)
    } finally {
      done.abort()
    }
  }

  /** The private id is a secret of the client, so the key has only its hash. */
  #key(pid: string): string {
    const hash = createHash('sha256').update(JSON.stringify([this.#namespace, pid]))
    return `${this.#link.settings.prefix}sessions/${hash.digest('base64url')}`
  }

  /** The changes of one turn of the event loop take one write. */
  #saveSoon(sid: string): void {
    if (this.#changed.size === 0) {
      systemPorts.clock.after(0, () => {
        for (const id of this.#changed) {
          const tracked = this.#tracked.get(id)
          if (tracked !== undefined) this.#save(tracked, this.#link.id)
        }
        this.#changed.clear()
      })
    }
    this.#changed.add(sid)
  }

  #save(tracked: Tracked, server: string | null): void {
    const { socket, saved: last } = tracked
    if (socket === undefined || tracked.isInterrupted) return
    const link = this.#link
    const failure = 'a session was not saved for recovery'
    let encoded: Encoded | undefined
    let problem: unknown
    try {
      encoded = encode({ sid: socket.id, rooms: [...tracked.rooms], data: socket.data } satisfies State)
    } catch (error) {
      problem = error
    }
    const saved = {
      digest: encoded === undefined ? '' : digestOf(encoded),
      ms: systemPorts.clock.monotonicMs(),
    }
    if (server !== null && last?.digest === saved.digest && saved.ms - last.ms < CONNECTED_TTL_MS / 2) return
    tracked.saved = saved
    if (encoded === undefined) link.settings.report(failure, problem)
    const key = this.#key(socket.pid)
    const ttl = (this.#recoveryMs + (server === null ? 0 : CONNECTED_TTL_MS)) / 1000
    const value: Saved | undefined = encoded && { ...encoded, revision: link.revision, server }
    void link.write(failure, async (db) => {
      try {
        await (value === undefined ? db.delete(key) : db.put(key, value, { ttl }))
      } catch (error) {
        const isLatest = tracked.saved === saved
        tracked.saved = undefined
        // An earlier state may have rooms that the socket has left. A deletion also passes at the quota.
        if (isLatest) await db.delete(key).catch(() => undefined)
        throw error
      }
    })
  }
}

function digestOf({ json, marker, buffers }: Encoded): string {
  const hash = createHash('sha256').update(json.replaceAll(marker, ''))
  for (const buffer of buffers) hash.update(buffer)
  return hash.digest('base64')
}
