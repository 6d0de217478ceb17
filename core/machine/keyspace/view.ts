/**
 * Views: all keys of a space as they were at one moment, in key order, a few at a time, while the state changes.
 * Iterators and snapshots read them; `cow-view.ts` keeps the old versions.
 *
 * An open view costs writers a little: close a view that is not read to its end.
 */
import { unpacked } from '../../codec/index.ts'
import { ConcordError } from '../../errors.ts'
import { createRevisionAt, revisionAt } from './columns.ts'
import { type Keyspace, bytesAt, createKeyspace, find, keysInOrder, recordAt } from './keyspace.ts'
import { type Machine, USERS } from '../machine.ts'
import type { Budget, CowView, ViewReader } from './cow-view.ts'
import {
  closeCowView,
  createBudget,
  createReader,
  dropFirstGone,
  firstGone,
  dropReader,
  openCowView,
  takeKept,
} from './cow-view.ts'
import { isBefore } from './order.ts'
import { GROUP, preloadKeys } from './preload.ts'
import type { RecordView } from '../commands/result.ts'
import type { RawRecord } from './values.ts'

/** Receives the records of a view, one after another. */
export interface RecordSink {
  /** Checked before each record. */
  readonly hasRoom: boolean
  /** A record that has not changed since the view was opened, and is still in its slot. */
  slot(slot: number): void
  /** A saved record. */
  kept(record: RawRecord): void
}

export interface ViewOptions {
  /** Default: the users' space. */
  readonly space?: number | undefined
  /** Only keys that start with this; default all. */
  readonly prefix?: string | undefined
  /** Only keys from this one on. */
  readonly from?: string | undefined
  /** Only keys after this one. */
  readonly after?: string | undefined
  /** Limits the old versions that are held for all views with the same budget: above it the oldest view is dropped. */
  readonly budget: Budget
}

/** A view of one space at one revision. The caller that opened it closes it; reading it to the end does so, too. */
export class View {
  /** Revision of the store at this time, and the clusterTime that decides which keys are due. */
  readonly revision: number
  readonly clusterTime: number
  /** Undefined once the view is closed or dropped: otherwise a reader that is kept would keep all keys in memory. */
  #space: Keyspace | undefined
  readonly #cow: CowView
  #last: string | undefined
  #isOpen = true
  #whenClosed: (() => void) | undefined

  constructor(
    machine: Machine,
    space: Keyspace,
    { prefix = '', from = prefix, after }: Pick<ViewOptions, 'prefix' | 'from' | 'after'>,
    reader: ViewReader,
  ) {
    this.revision = machine.revision
    this.clusterTime = machine.clusterTime
    this.#space = space
    this.#last = after
    const first = isBefore(space.order, prefix, from) ? from : prefix
    const isAfter = after !== undefined && !isBefore(space.order, after, first)
    const bound = isAfter ? after : first
    this.#cow = openCowView(reader, space.views, machine.revision, prefix, bound, !isAfter, () => {
      this.#space = undefined
      this.#whenClosed?.()
    })
  }

  /** The current keys, in which a taker looks up slots; undefined once the view is closed or dropped. */
  get space(): Keyspace | undefined {
    return this.#space
  }

  /** Calls `fn` once, when the view is closed or dropped. */
  whenClosed(fn: () => void): void {
    this.#whenClosed = fn
  }

  /** False once it is closed or dropped. */
  get isHeld(): boolean {
    return this.#space !== undefined
  }

  /** Size of the old versions that are held now. */
  get heldBytes(): number {
    return this.#cow.heldBytes
  }

  /**
   * The next records. May be empty although there are more, because at most `max` keys are examined. Ends with the
   * record with which the values reach `maxBytes`. Undefined after the last one. Throws `SNAPSHOT_TOO_OLD` when the
   * budget was exceeded and this was the oldest view; then `details.cursor` is the last key read, after which a later
   * view can continue.
   */
  next(max: number, maxBytes = Infinity): RecordView[] | undefined {
    const records: RecordView[] = []
    let bytes = 0
    const count = this.read(max, {
      get hasRoom() {
        return bytes < maxBytes
      },
      slot: (slot) => {
        bytes += bytesAt(this.#space!, slot)
        records.push(recordAt(this.#space!, slot))
      },
      kept: (record) => {
        bytes += record.envelope.content.length
        records.push(recordOf(record))
      },
    })
    this.#last = records.at(-1)?.key ?? this.#last
    return count === undefined ? undefined : records
  }

  /** Like `next`, for a taker that reads the records in place. Returns how many it was given. */
  read(max: number, sink: RecordSink): number | undefined {
    if (!this.#isOpen) return undefined
    const space = this.#heldSpace()
    let count = 0
    const { bound, inclusive, prefix } = this.#cow
    const keys = keysInOrder(space, bound, inclusive, max)
    for (let at = 0; at < keys.length; at++) {
      const key = keys[at]!
      if (at % GROUP === 0) preloadKeys(space, keys, at)
      if (!key.startsWith(prefix)) break
      count += this.#readGone(space, sink, max - count, key)
      if (count >= max || !sink.hasRoom) return count
      if (this.#read(space, sink, key)) count++
    }
    const isEnd = keys.length < max || !keys.at(-1)!.startsWith(prefix)
    if (!isEnd) return count
    count += this.#readGone(space, sink, max - count, undefined)
    if (firstGone(this.#cow) === undefined) this.close()
    return count === 0 && !this.#isOpen ? undefined : count
  }

  /** Passes on the record of one key, if it existed when the view was opened and is in its range. Keys must come in order. */
  readKey(key: string, sink: RecordSink): void {
    const space = this.#heldSpace()
    const { prefix, bound } = this.#cow
    const { order } = space
    if (!key.startsWith(prefix) || isBefore(order, key, bound)) return
    for (let gone = firstGone(this.#cow); gone !== undefined; gone = firstGone(this.#cow)) {
      if (isBefore(order, key, gone)) break
      dropFirstGone(order, this.#cow)
      if (gone !== key) takeKept(this.#cow, gone)
    }
    this.#read(space, sink, key)
    this.#last = key
  }

  close(): void {
    if (!this.#isOpen) return
    this.#isOpen = false
    closeCowView(this.#cow)
  }

  /** The reader has taken one of the records that it already has: it may need long for each, and is not idle. */
  used(): void {
    this.#cow.reader.reads++
  }

  /** The reader is in another process, and works through each page for any time without a call of `used`. */
  markReadInPages(): void {
    this.#cow.reader.pagedView = this
  }

  /** Frees the memory of a view whose reader has been idle for this long: the next read throws `SNAPSHOT_TOO_OLD`. */
  abandon(idleMs: number): void {
    dropReader(this.#cow.reader, { idleMs })
  }

  /** The space of a view that is still open. */
  #heldSpace(): Keyspace {
    const { reader } = this.#cow
    reader.reads++
    if (reader.lost !== undefined || this.#space === undefined) throw this.#lost(reader)
    return this.#space
  }

  /**
   * Passes on the keys that were removed since the view was opened, up to `key`; and `key` itself if it was removed and
   * created again.
   */
  #readGone({ order }: Keyspace, sink: RecordSink, max: number, key: string | undefined): number {
    let count = 0
    while (count < max && sink.hasRoom) {
      const gone = firstGone(this.#cow)
      if (gone === undefined || (key !== undefined && isBefore(order, key, gone))) break
      dropFirstGone(order, this.#cow)
      this.#advance(gone)
      const record = takeKept(this.#cow, gone)
      if (record === undefined) continue
      sink.kept(record)
      count++
    }
    return count
  }

  /** Passes on a key that exists now, unless it is newer than the view. */
  #read(space: Keyspace, sink: RecordSink, key: string): boolean {
    if (this.#cow.bound === key && !this.#cow.inclusive) return false
    this.#advance(key)
    const slot = find(space, key)
    // The row is in the cache and the saved records are not, so they are searched only for a key that has changed.
    const isUnchanged = slot >= 0 && revisionAt(space.columns, slot) <= this.revision
    const kept = isUnchanged ? undefined : takeKept(this.#cow, key)
    if (kept !== undefined) {
      sink.kept(kept)
      return true
    }
    if (slot < 0) return false
    if (createRevisionAt(space.columns, slot) > this.revision) return false
    sink.slot(slot)
    return true
  }

  #advance(key: string): void {
    this.#cow.bound = key
    this.#cow.inclusive = false
  }

  #lost({ lost, budget: { limitBytes } }: ViewReader): ConcordError {
    if (lost === 'closed') return new ConcordError('STOPPED', 'this node has closed')
    if (typeof lost === 'object') {
      const text = `nothing was read for ${lost.idleMs} ms, and keys have changed since; continue after details.cursor`
      return new ConcordError('SNAPSHOT_TOO_OLD', text, { details: { cursor: this.#last } })
    }
    return new ConcordError(
      'SNAPSHOT_TOO_OLD',
      `more than ${limitBytes} bytes changed while this reader and later ones were open; continue after details.cursor`,
      { details: { cursor: this.#last, limitBytes } },
    )
  }
}

/** Converts a saved record to the form that `recordAt` returns. */
export function recordOf({ envelope, ...record }: RawRecord): RecordView {
  return { ...record, value: unpacked(envelope) }
}

/** Opens a view of the machine as it is now. A space that does not exist has no keys. */
export function openView(machine: Machine, options: ViewOptions): View {
  const { space: id = USERS, budget } = options
  const space = machine.spaces.get(id) ?? createKeyspace(id)
  return new View(machine, space, options, createReader(budget))
}

/** Views of all spaces, or of `only` these, at one moment, in the order of their ids, with a limit of their own. */
export function openAll(
  machine: Machine,
  limitBytes: number,
  only?: readonly number[],
): { space: Keyspace; view: View }[] {
  const reader = createReader(createBudget(limitBytes))
  const wanted = [...machine.spaces.values()].filter(({ id }) => only?.includes(id) ?? true)
  const spaces = wanted.sort((a, b) => a.id - b.id)
  return spaces.map((space) => ({ space, view: new View(machine, space, {}, reader) }))
}
