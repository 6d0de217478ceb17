/**
 * A Socket.IO client that reconnects must get the events that it has missed. The backlog keeps a server's recent
 * messages in memory for this purpose, in the order in which the server delivered them, and indexed by room. There is
 * one backlog for all namespaces of a server. `Link` and the adapter fill it, and `Recovery` reads it.
 *
 * An item is one kept message. Besides events, there are commands (which make sockets join rooms, leave rooms or
 * disconnect) and loss notices (which say that a server could not publish a message). These two are not replayed. They
 * are kept because a client that has missed one cannot recover.
 *
 * A message has a number, which its sender counts up. Once it is published, it also has a revision, its place in the
 * store's order of writes. A server delivers its own messages at once, and learns their revisions only when it reads
 * them back from its subscription. A position says how far a server has delivered: up to a revision, and up to a number
 * of its own messages.
 *
 * The backlog is complete after the revision `#start`. If `#start` is 500 and a client has its events only up to 420,
 * `extend` reads the messages 421 to 500 from the store's history. They stay in the backlog, so other clients need no
 * second read.
 */
import type { Store } from '../../../engine/api/store.ts'
import { withDeadline } from '../../../core/base/time.ts'
import { sizeOfQueue } from '../../../engine/helpers/queue-sizes.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { decode, encodedBytes } from './encoding.ts'
import type { NumberedMessage } from './outbox.ts'
import { PartJoiner, type Published } from './parts.ts'
import { type Position, atRevision } from './position.ts'
import {
  ALL_NAMESPACES,
  type Audience,
  type Envelope,
  type Message,
  affectsSessions,
  isCommand,
  isLossNotice,
} from './protocol.ts'

export interface Item {
  /** The id of the sender. */
  readonly from: string
  readonly number: number
  /** Infinite for a message of this server that has not been read back from the store. */
  revision: number
  /** Whether only this server has the message: it was sent with `local`, or its sending has failed. */
  isLocal: boolean
  readonly isCommand: boolean
  readonly namespace: string
  readonly audience: Audience
  /** The encoded message. Undefined if there is nothing to replay: the encoding failed, or this is a loss notice. */
  readonly envelope: Envelope | undefined
  /** This server's position after it delivered the message. For an item from the history, just its revision. */
  readonly position: Position
  /** The sort key for the order of delivery. It is negative for items from the history, so that they come first. */
  readonly order: number
  readonly bytes: number
  readonly addedMs: number
}

const MAX_BYTES = sizeOfQueue('published')
/** The estimated memory of an item without its message, and of the index entry for each of its rooms. */
const ITEM_BYTES = 400
const ROOM_BYTES = 100
/**
 * Items expire this much later than the time that a client has to recover. That time begins when the server notices
 * the lost connection, which may be only at its ping timeout.
 */
const GRACE_MS = 60_000
const READ_MS = 10_000

const { clock } = systemPorts

/**
 * Invariants: `#index` holds exactly the items of `#items`, and `#bytes` is the sum of their `bytes`. Each item in
 * `#unconfirmed` is also in `#items`, and has an infinite revision.
 */
export class Backlog {
  /** Rises with each appended item and each `reset`. `Recovery` compares it to see whether it must select again. */
  version = 0
  /**
   * This server's messages up to this number may be missing from both the backlog and the store. That happens when a
   * message without a revision is dropped, and at a `reset`.
   */
  lostNumber = 0
  readonly #channel: string
  readonly #keepMs: number
  #items: Item[] = []
  /** The items of each room and namespace, by `indexKey`. */
  readonly #index = new Map<string, Set<Item>>()
  /** This server's items that are still being published, by message number. */
  readonly #unconfirmed = new Map<number, Item>()
  #bytes = 0
  /** The backlog has all published items after this revision. */
  #start = 0
  /** `extend` cannot lower `#start` below this revision, because earlier messages are lost or do not fit in memory. */
  #lowestStart = 0
  /** The lowest revision that a caller of `extend` wants from the next read of the history. */
  #wantedStart = Infinity
  #reading: Promise<void> | undefined

  constructor(channel: string, recoveryMs: number) {
    this.#channel = channel
    this.#keepMs = recoveryMs + GRACE_MS
  }

  addReceived(message: Message, envelope: Envelope, position: Position): void {
    const item = itemOf(message, envelope, envelope, position, this.version)
    if (item !== undefined) this.#append(item)
  }

  addOwn(message: Message, { number, envelope }: NumberedMessage, position: Position): void {
    const item = itemOf(message, { from: position.server, number }, envelope, position, this.version)
    if (item === undefined) return
    item.revision = Infinity
    if (!item.isLocal) this.#unconfirmed.set(number, item)
    this.#append(item)
  }

  /**
   * Records the revision of a message of this server, which has just been read back. Messages are published in order.
   * So an earlier message that is still unconfirmed has failed, and is marked as local.
   */
  confirm(number: number, revision: number): void {
    if (number <= this.lostNumber) this.recordGap(revision)
    for (const item of this.#unconfirmed.values()) {
      if (item.number > number) break
      this.#unconfirmed.delete(item.number)
      if (item.number === number) item.revision = revision
      else item.isLocal = true
    }
  }

  /** Records that messages up to this revision may be missing. */
  recordGap(revision: number): void {
    this.#start = Math.max(this.#start, revision)
  }

  /**
   * Empties the backlog after the server's subscription has skipped messages up to `revision`. No client can recover
   * across that gap. `number` becomes the new `lostNumber`.
   */
  reset(revision: number, number: number): void {
    this.#dropWhile(() => true)
    this.#start = this.#lowestStart = revision
    this.lostNumber = number
    this.version++
  }

  expire(): void {
    const oldestMs = clock.monotonicMs() - this.#keepMs
    this.#dropWhile(({ addedMs }) => addedMs < oldestMs)
  }

  /** Whether the backlog has all published items after `revision`. */
  reaches(revision: number): boolean {
    return revision >= this.#start
  }

  /**
   * Tries to add the messages after `revision` from the store's history. Check the result with `reaches`.
   *
   * The read ends at the first message whose revision is at least `#start`, so the channel must have one. The caller
   * ensures that by publishing a message first.
   */
  async extend(db: Store, revision: number): Promise<void> {
    // Allow two reads, because a read that is already in progress may not go back as far as `revision`. All callers
    // that it leaves unsatisfied share the next read.
    for (
      let readings = 0;
      readings < 2 && !this.reaches(revision) && revision >= this.#lowestStart;
      readings++
    ) {
      this.#wantedStart = Math.min(this.#wantedStart, revision)
      await (this.#reading ??= this.#read(db).finally(() => (this.#reading = undefined)))
    }
  }

  /**
   * Returns the items that pass `test` and are addressed to one of `rooms`, to the whole namespace or to all
   * namespaces. They are in the order of delivery.
   */
  select(namespace: string, rooms: Iterable<string>, test: (item: Item) => boolean): Item[] {
    const matches = new Set<Item>()
    const keys = [undefined, ...rooms].map((room) => indexKey(namespace, room))
    for (const key of [indexKey(ALL_NAMESPACES), ...keys])
      for (const item of this.#index.get(key) ?? []) if (test(item)) matches.add(item)
    return [...matches].toSorted((a, b) => a.order - b.order)
  }

  /** Reads the history from `#wantedStart` to `#start` with a temporary subscription, and prepends the items. */
  async #read(db: Store): Promise<void> {
    // Wait until all clients of this tick have lowered `#wantedStart`.
    await Promise.resolve()
    let start = this.#wantedStart
    this.#wantedStart = Infinity
    let items: Item[] = []
    let bytes = 0
    // Gives up the messages up to `revision`, because one of them is missing or they take too much memory.
    const skipTo = (revision: number): void => {
      start = revision
      this.#lowestStart = Math.max(this.#lowestStart, revision)
      items = items.filter((item) => item.revision > revision)
      bytes = items.reduce((sum, item) => sum + item.bytes, 0)
    }
    const parts = new PartJoiner()
    const ended = new AbortController()
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const finishAt = (revision: number): void => {
      if (revision < this.#start) return
      ended.abort()
      if (start < this.#start && start >= this.#lowestStart) this.#prepend(items, start)
      resolve()
    }
    const read = (published: Published, { revision }: { readonly revision: number }): void => {
      const envelope = revision <= this.#start ? parts.add(published) : undefined
      if (envelope === 'lost') skipTo(revision)
      else if (envelope !== undefined) {
        const order = revision - Number.MAX_SAFE_INTEGER
        const item = itemOf(decode(envelope), envelope, envelope, atRevision(revision), order)
        if (item !== undefined) items.push(item)
        bytes += item?.bytes ?? 0
        // If the items are too large, give up the oldest eighth.
        if (bytes > MAX_BYTES) skipTo(items[items.length >> 3]!.revision)
      }
      finishAt(revision)
    }
    const onMissed = ({ revision }: { readonly revision: number }): void => {
      skipTo(revision)
      finishAt(revision)
    }
    const options = { after: start, signal: ended.signal, onMissed, onError: reject }
    db.subscribe(this.#channel, read, options).catch(reject)
    await withDeadline(
      clock,
      READ_MS,
      promise,
      () => {
        throw new Error(`the missed events were not read within ${READ_MS} ms`)
      },
      { keepAlive: true },
    ).finally(() => ended.abort())
  }

  #prepend(read: readonly Item[], start: number): void {
    // Avoid duplicates. Items are dropped in the order of delivery, which can differ from the order of revisions. So
    // some items at or below `#start` may still be here.
    const keptRevisions = new Set(
      this.#items.filter((item) => item.revision <= this.#start).map((item) => item.revision),
    )
    const items = read.filter(({ revision }) => !keptRevisions.has(revision))
    for (const item of items) this.#addToIndex(item)
    this.#items = items.concat(this.#items)
    this.#start = start
    this.#trim()
  }

  #append(item: Item): void {
    this.version++
    this.#items.push(item)
    this.#addToIndex(item)
    this.#trim()
  }

  #addToIndex(item: Item): void {
    this.#bytes += item.bytes
    for (const key of indexKeys(item)) this.#index.set(key, (this.#index.get(key) ?? new Set()).add(item))
  }

  /** Drops the oldest items of a full backlog. It frees a sixteenth at once, because dropping copies the list. */
  #trim(): void {
    if (this.#bytes <= MAX_BYTES) return
    this.#dropWhile(() => this.#bytes > MAX_BYTES - MAX_BYTES / 16)
    this.#lowestStart = this.#start
  }

  #dropWhile(test: (oldest: Item) => boolean): void {
    let count = 0
    for (const item of this.#items) {
      if (!test(item)) break
      count++
      this.#bytes -= item.bytes
      for (const key of indexKeys(item)) {
        const items = this.#index.get(key)
        if (items?.delete(item) === true && items.size === 0) this.#index.delete(key)
      }
      if (item.revision !== Infinity) this.recordGap(item.revision)
      else {
        this.lostNumber = item.number
        this.#unconfirmed.delete(item.number)
      }
    }
    if (count > 0) this.#items = this.#items.slice(count)
  }
}

/** Returns the index key of a room. Without `room`, returns the key for messages to the whole namespace. */
const indexKey = (namespace: string, room?: string): string =>
  `${namespace.length} ${namespace}${room === undefined ? '' : ` ${room}`}`

const indexKeys = ({ namespace, audience: { rooms } }: Item): string[] =>
  rooms.length === 0 ? [indexKey(namespace)] : rooms.map((room) => indexKey(namespace, room))

/** Makes the item for a message. Returns undefined if the message does not matter to a recovering client. */
function itemOf(
  message: Message,
  { from, number }: Pick<Envelope, 'from' | 'number'>,
  envelope: Envelope | undefined,
  position: Position,
  order: number,
): Item | undefined {
  if (!affectsSessions(message)) return undefined
  const audience = message.data.opts
  return {
    from,
    number,
    revision: position.revision,
    isLocal: audience.flags?.local === true,
    isCommand: isCommand(message) && !isLossNotice(message),
    namespace: message.nsp,
    audience,
    envelope: isLossNotice(message) ? undefined : envelope,
    position,
    order,
    bytes: ITEM_BYTES + ROOM_BYTES * audience.rooms.length + (envelope ? encodedBytes(envelope) : 0),
    addedMs: clock.monotonicMs(),
  }
}
