/**
 * The recent events and commands of all namespaces, in the order in which this server has delivered them, and indexed by room.
 * Recovering clients are served from it. If one needs earlier events, the backlog is extended from the store's history, once for all.
 */
import type { Store } from '../../../core/api/store.ts'
import { withDeadline } from '../../../core/base/time.ts'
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
  readonly from: string
  readonly number: number
  /** Infinite for an own message that has not been read back. */
  revision: number
  /** Whether only this server has the message: it was sent with `local`, or its sending has failed. */
  isLocal: boolean
  readonly isCommand: boolean
  readonly namespace: string
  readonly audience: Audience
  /** Undefined if it cannot be replayed: it could not be encoded, or stands for a lost message. */
  readonly envelope: Envelope | undefined
  /** The server's position after it delivered the message. */
  readonly position: Position
  /** Rises in the order of delivery. */
  readonly order: number
  readonly bytes: number
  readonly addedMs: number
}

const MAX_BYTES = 64 * 1024 * 1024
/** The memory of an item, and of each of its rooms in the index. */
const ITEM_BYTES = 400
const ROOM_BYTES = 100
/** Items outlive the recovery time by this, because a server notices a lost connection only at its ping timeout. */
const GRACE_MS = 60_000
const READ_MS = 10_000

const { clock } = systemPorts

export class Backlog {
  /** Rises with every new item, and every gap. */
  version = 0
  /** Own messages up to this number may be neither here nor in the store. */
  lostNumber = 0
  readonly #channel: string
  readonly #keepMs: number
  #items: Item[] = []
  /** The items of each room and namespace, by `indexKey`. */
  readonly #index = new Map<string, Set<Item>>()
  /** This server's items that are still being published, by message number. */
  readonly #unconfirmed = new Map<number, Item>()
  #bytes = 0
  /** All published items after this revision are here. */
  #start = 0
  /** `#start` cannot go below this: the history lacks earlier messages, or they do not fit. */
  #lowestStart = 0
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

  /** Records the revision of a message of this server. Messages keep their order, so earlier ones without a revision have failed. */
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

  /** Starts again after a gap, across which no client can recover. */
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

  reaches(revision: number): boolean {
    return revision >= this.#start
  }

  /** Tries to reach back to `revision`. The channel must have a message after the present start, at which the reading ends. */
  async extend(db: Store, revision: number): Promise<void> {
    // A read in progress may start after `revision`. All that wait for it share the next one.
    for (
      let readings = 0;
      readings < 2 && !this.reaches(revision) && revision >= this.#lowestStart;
      readings++
    ) {
      this.#wantedStart = Math.min(this.#wantedStart, revision)
      await (this.#reading ??= this.#read(db).finally(() => (this.#reading = undefined)))
    }
  }

  /** The items for the whole namespace or for one of `rooms` that pass `test`, in the order of delivery. */
  select(namespace: string, rooms: Iterable<string>, test: (item: Item) => boolean): Item[] {
    const found = new Set<Item>()
    const keys = [undefined, ...rooms].map((room) => indexKey(namespace, room))
    for (const key of [indexKey(ALL_NAMESPACES), ...keys])
      for (const item of this.#index.get(key) ?? []) if (test(item)) found.add(item)
    return [...found].toSorted((a, b) => a.order - b.order)
  }

  async #read(db: Store): Promise<void> {
    // Wait until all clients of this tick have lowered `#wantedStart`.
    await Promise.resolve()
    let start = this.#wantedStart
    this.#wantedStart = Infinity
    let items: Item[] = []
    let bytes = 0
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
    // Items are dropped in the order of delivery, so some below the start may still be here.
    const kept = new Set(
      this.#items.filter((item) => item.revision <= this.#start).map((item) => item.revision),
    )
    const items = read.filter(({ revision }) => !kept.has(revision))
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

/** The key of a room in the index, or without `room` that of the whole namespace. */
const indexKey = (namespace: string, room?: string): string =>
  `${namespace.length} ${namespace}${room === undefined ? '' : ` ${room}`}`

const indexKeys = ({ namespace, audience: { rooms } }: Item): string[] =>
  rooms.length === 0 ? [indexKey(namespace)] : rooms.map((room) => indexKey(namespace, room))

/** Undefined for a message that means nothing to a recovering client. */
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
