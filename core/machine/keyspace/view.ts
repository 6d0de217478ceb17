/**
 * Lets an iterator or a snapshot read many keys, a few at a time, while writes go on. A view returns the records of a
 * space (one set of keys) in key order, as they were when the view was opened.
 *
 * Opening a view copies no records. Instead, cow-view.ts saves a record just before a write changes or removes it, if
 * the view has yet to read it. This file walks through the space's present keys, and combines them with the saved
 * ("kept") records. It tells old from new by the revision, which is the store's write counter.
 *
 * For example, a view is opened on the keys `a`, `b` and `c`. Then `b` is removed, `c` is changed, and `d` is added.
 * The view reads `a` from its slot, which is its present place in the space. It takes `b` from the list of removed
 * ("gone") keys, returns the saved record for `c`, and skips `d`.
 *
 * The saved records count against a memory budget. If that is exceeded, the oldest view is "dropped", and its next read
 * throws. An open view also slows writes a little, so close a view that you do not read to its end.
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
  /** Whether the sink can take another record. `read` checks this before each record. */
  readonly hasRoom: boolean
  /** Receives a record that has not changed since the view was opened. The sink reads it from this slot. */
  slot(slot: number): void
  /** Receives the saved copy of a record that has been changed or removed since the view was opened. */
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
  /**
   * Limits the memory for the saved records of all views that share it. Above the limit, the oldest view is dropped.
   */
  readonly budget: Budget
}

/** A view of one space at one revision. Whoever opens it must close it, or read it to its end, which closes it. */
export class View {
  /** The store's revision when the view was opened. */
  readonly revision: number
  /** The cluster's time when the view was opened. It decides which keys count as expired. */
  readonly clusterTime: number
  /** Cleared when the view is closed or dropped. Otherwise, a reference to the view would keep all keys in memory. */
  #space: Keyspace | undefined
  readonly #cow: CowView
  /** The key after which a new view can continue if this view is dropped. It becomes the error's `details.cursor`. */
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
    // Start at whichever of `prefix`, `from` and `after` comes last. Only `after` excludes the key itself.
    const first = isBefore(space.order, prefix, from) ? from : prefix
    const isAfter = after !== undefined && !isBefore(space.order, after, first)
    const bound = isAfter ? after : first
    this.#cow = openCowView(reader, space.views, machine.revision, prefix, bound, !isAfter, () => {
      this.#space = undefined
      this.#whenClosed?.()
    })
  }

  /** The space as it is now, in which a sink looks up its slots. Undefined once the view is closed or dropped. */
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

  /** The size of the saved records that the view holds now. */
  get heldBytes(): number {
    return this.#cow.heldBytes
  }

  /**
   * Returns up to `max` further records, or undefined at the end. Stops early once the returned values add up to
   * `maxBytes` or more. An empty list does not mean the end: a call examines at most `max` of the present keys, and all
   * of them may be newer than the view.
   *
   * Throws `SNAPSHOT_TOO_OLD` if the view was dropped, because the budget was exceeded or the view was idle. The
   * error's `details.cursor` is the last key that was read, after which a new view can continue.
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

  /**
   * Like `next`, but passes the records to `sink`, which can read unchanged records without copying them. Returns the
   * number of records that were passed, or undefined at the end.
   */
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
      // Removed keys are missing from `keys`. To keep the order, first pass on those that belong before this key.
      count += this.#readGone(space, sink, max - count, key)
      if (count >= max || !sink.hasRoom) return count
      if (this.#read(space, sink, key)) count++
    }
    const isEnd = keys.length < max || !keys.at(-1)!.startsWith(prefix)
    if (!isEnd) return count
    // No present key is left in the range, but removed keys may still follow. Close the view once they are read too.
    count += this.#readGone(space, sink, max - count, undefined)
    if (firstGone(this.#cow) === undefined) this.close()
    return count === 0 && !this.#isOpen ? undefined : count
  }

  /**
   * Passes one key's record to `sink`, if the key is in the view's range and existed when the view was opened. Ask for
   * keys in ascending order, because the view moves forward to this key and cannot go back.
   */
  readKey(key: string, sink: RecordSink): void {
    const space = this.#heldSpace()
    const { prefix, bound } = this.#cow
    const { order } = space
    if (!key.startsWith(prefix) || isBefore(order, key, bound)) return
    // Discard the saved records of the removed keys that are skipped. Leave the record of `key` itself for `#read`.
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

  /**
   * Marks the view as in use. Call this when the application takes a record that was read from the view earlier.
   * Otherwise, an application that needs a long time for each record would seem idle.
   */
  used(): void {
    this.#cow.reader.reads++
  }

  /**
   * Notes that the records are sent in pages to another process. While that process works on a page, nothing calls
   * `used`, so the view seems idle. With this mark, engine/calls/scan/open-readers.ts keeps an idle view if the memory
   * quota allows it.
   */
  markReadInPages(): void {
    this.#cow.reader.pagedView = this
  }

  /** Drops a view that has not been used for `idleMs`, to free its memory. The next read throws `SNAPSHOT_TOO_OLD`. */
  abandon(idleMs: number): void {
    dropReader(this.#cow.reader, { idleMs })
  }

  /** Returns the space, and counts a use of the view. Throws if the view has been closed or dropped. */
  #heldSpace(): Keyspace {
    const { reader } = this.#cow
    reader.reads++
    if (reader.lost !== undefined || this.#space === undefined) throw this.#lost(reader)
    return this.#space
  }

  /**
   * Gives `sink` the saved records of up to `max` keys that were removed since the view was opened, and returns how
   * many it gave.
   *
   * @param key the last key to consider, or undefined for no limit. It exists now, but may be among the removed keys
   *   too, if it was removed and then created again.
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

  /** Gives `sink` the record that `key` had when the view was opened. Returns false if there is none to give. */
  #read(space: Keyspace, sink: RecordSink, key: string): boolean {
    // Do not read a key twice. For example, `#readGone` has just passed on a key that was removed and created again.
    if (this.#cow.bound === key && !this.#cow.inclusive) return false
    this.#advance(key)
    const slot = find(space, key)
    // Search the saved records only if the key has changed. Checking its revision is cheaper, because the present
    // record is already in the processor's cache, and the saved records are not.
    const isUnchanged = slot >= 0 && revisionAt(space.columns, slot) <= this.revision
    const keptRecord = isUnchanged ? undefined : takeKept(this.#cow, key)
    if (keptRecord !== undefined) {
      sink.kept(keptRecord)
      return true
    }
    if (slot < 0) return false
    if (createRevisionAt(space.columns, slot) > this.revision) return false
    sink.slot(slot)
    return true
  }

  /** Moves the reading position past `key`. Writes to the keys up to there no longer save records for this view. */
  #advance(key: string): void {
    this.#cow.bound = key
    this.#cow.inclusive = false
  }

  #lost({ lost, budget: { limitBytes } }: ViewReader): ConcordError {
    if (lost === 'closed') return new ConcordError('STOPPED', 'this node has closed')
    if (lost === 'freed') {
      const text = 'this node has freed its old data to load a snapshot; continue after details.cursor'
      return new ConcordError('SNAPSHOT_TOO_OLD', text, { details: { cursor: this.#last } })
    }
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

/**
 * Opens views of all spaces at the same moment, or of the spaces whose ids are in `only`. The result is sorted by id.
 * The views share a new budget of `limitBytes`, and are dropped together if they exceed it.
 */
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
