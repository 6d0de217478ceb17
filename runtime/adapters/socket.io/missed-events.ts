/**
 * Selects the events that a returning client has missed, from the backlog of this server's recent messages.
 *
 * The client must get all of them or a new session. So the selection fails if this server may lack some, or if there
 * are too many. It also fails if the client has missed a message that cannot be replayed:
 * - A command, which makes sockets join rooms, leave rooms or disconnect. The socket might otherwise stay in a room
 *   that it was told to leave.
 * - A loss notice, which says that a server could not publish a message.
 */
import type { Backlog, Item } from './backlog.ts'
import { decode, encodedBytes } from './encoding.ts'
import type { Link } from './link.ts'
import { type Position, covers, highestRevision, offsetOf, withPosition } from './position.ts'
import type { Broadcast, Envelope } from './protocol.ts'
import type { Session } from './sessions.ts'

/** Limits on the missed events of one client. A client that has missed more gets a new session. */
const MAX_EVENTS = 10_000
const MAX_BYTES = 16 * 1024 * 1024

export interface Replay {
  /** Each event is a list of its arguments, followed by its offset. */
  readonly events: unknown[][]
  /** The offset that the client has once it has got these events. */
  readonly offset: string
  /** This server's position and the version of its backlog when the events were selected. */
  readonly selectedAt: Position
  readonly backlogVersion: number
}

export class MissedEvents {
  readonly #link: Link
  readonly #backlog: Backlog
  readonly #namespace: string

  constructor(link: Link, backlog: Backlog, namespace: string) {
    this.#link = link
    this.#backlog = backlog
    this.#namespace = namespace
  }

  /**
   * Returns what the client has missed while it was away, or undefined if the selection fails.
   *
   * @param savedAt the position of its former server when that server last saved the session.
   * @param returnedAt the position of this server when the client came back.
   */
  select(session: Session, savedAt: Position, returnedAt: Position): Replay | undefined {
    // The saved session shows the effect of the commands before the save. A command with the flag `local` is only for
    // the clients that are on this server at the time, so it counts only if it came after the client returned.
    const isMissedCommand = (command: Item): boolean =>
      !covers(command.audience.flags?.local ? returnedAt : savedAt, command)
    const items = this.#unseenItems(session)?.filter((item) => !item.isCommand || isMissedCommand(item))
    return items && this.#replayOf(items, session)
  }

  /** Adds the events that have arrived since `earlier` was selected. Returns undefined if the selection fails. */
  update(session: Session, earlier: Replay): Replay | undefined {
    if (earlier.backlogVersion === this.#backlog.version) return { ...earlier, offset: session.offset }
    const items = this.#unseenItems({ ...session, seen: withPosition(session.seen, earlier.selectedAt) })
    const later = items && this.#replayOf(items, session)
    return later && { ...later, events: earlier.events.concat(later.events) }
  }

  /** Returns the messages for the socket that its client has not seen, or undefined if the backlog may lack some. */
  #unseenItems({ rooms, seen, arrival }: Session): Item[] | undefined {
    const seenRevision = highestRevision(seen)
    if (!this.#backlog.reaches(seenRevision) || seenRevision > this.#link.position.revision) return undefined

    // Some messages exist only on this server, so they are told by their number. The client does not need those from
    // before its arrival, or those that it has seen here.
    const seenHere = seen.find(({ server }) => server === this.#link.id)
    const lastUnneededNumber = Math.max(arrival.number, seenHere?.number ?? 0)
    if (lastUnneededNumber < this.#backlog.lostNumber) return undefined

    return this.#backlog.select(this.#namespace, rooms.keys(), (item) => {
      if (item.revision <= seenRevision) return false
      if (item.isLocal && item.number <= lastUnneededNumber) return false
      if (seen.some((position) => covers(position, item))) return false
      return isAddressedTo(rooms, item)
    })
  }

  #replayOf(items: readonly Item[], session: Session): Replay | undefined {
    if (items.length > MAX_EVENTS || !items.every(isReplayable)) return undefined
    const bytes = items.reduce((sum, { envelope }) => sum + encodedBytes(envelope), 0)
    if (bytes > MAX_BYTES) return undefined
    const events = items.map(({ envelope, position }) => [...argumentsIn(envelope), offsetOf(position)])
    const lastItem = items.at(-1)
    const offset = lastItem === undefined ? session.offset : offsetOf(lastItem.position)
    return { events, offset, selectedAt: this.#link.position, backlogVersion: this.#backlog.version }
  }
}

const argumentsIn = (envelope: Envelope): readonly unknown[] => decode<Broadcast>(envelope).data.packet.data

const isReplayable = (item: Item): item is Item & { readonly envelope: Envelope } =>
  !item.isCommand && item.envelope !== undefined

/** A room counts only if the socket joined it before the item. */
function isAddressedTo(rooms: Session['rooms'], item: Item): boolean {
  const wasIn = (room: string): boolean => rooms.has(room) && !covers(rooms.get(room)!, item)
  const { audience } = item
  return (audience.rooms.length === 0 || audience.rooms.some(wasIn)) && !audience.except.some(wasIn)
}
