/**
 * Examines each new change once for all readers that have a prefix, and notes for each of them at which revisions
 * there is something to read. Readers whose prefix does not match add no cost to a write.
 */
import type { ChangeBatch, ChangeReading } from './types.ts'

/** A reader with this many unread revisions is dropped by the dispatcher, and reads the log itself from there on. */
const MAX_UNREAD = 1024

/** A reader with a prefix, as the dispatcher sees it. */
export interface Follower {
  /** There is something to read, or the dispatcher has dropped the reader. */
  wake(): void
  /** Like `wake`, when this batch is the only unread one. Returns whether the reader has taken it immediately. */
  offer(batch: ChangeBatch): boolean
}

/** The revisions with changes for one reader. */
export class Notices {
  readonly prefix: string
  /** Ascending. */
  #revisions: number[] = []
  #nextAt = 0
  /** The current position of the dispatcher or, after it has dropped the reader, its position at that time. */
  #position: { readonly position: number }
  isFollowed = true
  readonly #reader: Follower
  #lastAdded = 0

  constructor(prefix: string, position: { readonly position: number }, reader: Follower) {
    this.prefix = prefix
    this.#position = position
    this.#reader = reader
  }

  /** Up to this revision, only the noted revisions have changes for the reader. */
  get position(): number {
    return this.#position.position
  }

  /** The first noted revision after `revision`; undefined when there is none. */
  nextAfter(revision: number): number | undefined {
    const revisions = this.#revisions
    while (this.#nextAt < revisions.length && revisions[this.#nextAt]! <= revision) this.#nextAt++
    if (this.#nextAt < revisions.length) return revisions[this.#nextAt]
    if (revisions.length > 0) this.#revisions = []
    this.#nextAt = 0
    return undefined
  }

  /** Returns false when the reader has too many unread revisions. */
  add(batch: ChangeBatch): boolean {
    const { revision } = batch
    // The batch has several changes for the reader.
    if (this.#lastAdded === revision) return true
    this.#lastAdded = revision
    const revisions = this.#revisions
    if (revisions.length === 0 && this.#reader.offer(batch)) return true
    if (revisions.length >= MAX_UNREAD) {
      if (revisions.length - this.#nextAt >= MAX_UNREAD) return false
      revisions.splice(0, this.#nextAt)
      this.#nextAt = 0
    }
    revisions.push(revision)
    this.#reader.wake()
    return true
  }

  detach(): void {
    this.isFollowed = false
    this.#position = { position: this.position }
  }

  wake(): void {
    this.#reader.wake()
  }
}

export class Dispatcher {
  readonly #openReading: () => ChangeReading
  readonly #byPrefix = new Map<string, Set<Notices>>()
  /** Lengths of the prefixes, with the number of prefixes of each length. */
  readonly #lengths = new Map<number, number>()
  #reading: ChangeReading | undefined
  /** All changes up to this revision have been examined. */
  position = 0

  /** @param read opens a reader of all changes from now on. */
  constructor(read: () => ChangeReading) {
    this.#openReading = read
  }

  /** Adds a reader that has read everything so far. */
  join(prefix: string, reader: Follower): Notices {
    if (this.#reading === undefined) this.#start()
    const notices = new Notices(prefix, this, reader)
    const others = this.#byPrefix.get(prefix)
    if (others !== undefined) {
      others.add(notices)
    } else {
      this.#byPrefix.set(prefix, new Set([notices]))
      this.#lengths.set(prefix.length, (this.#lengths.get(prefix.length) ?? 0) + 1)
    }
    return notices
  }

  leave(notices: Notices): void {
    if (!notices.isFollowed) return
    this.#remove(notices)
    notices.wake()
  }

  #remove(notices: Notices): void {
    notices.detach()
    const { prefix } = notices
    const others = this.#byPrefix.get(prefix)!
    others.delete(notices)
    if (others.size > 0) return
    this.#byPrefix.delete(prefix)
    const left = this.#lengths.get(prefix.length)! - 1
    if (left > 0) this.#lengths.set(prefix.length, left)
    else this.#lengths.delete(prefix.length)
    if (this.#byPrefix.size > 0) return
    void this.#reading?.return?.()
    this.#reading = undefined
  }

  #start(): void {
    const reading = this.#openReading()
    this.#reading = reading
    this.position = reading.position
    const follow = (): void => {
      this.#follow(reading)
      reading.whenMore(follow)
    }
    reading.whenMore(follow)
  }

  /** An error, also that for a restore, drops all readers: each continues by itself, and finds out whether it is affected. */
  #follow(reading: ChangeReading): void {
    try {
      for (let batch = reading.take(); batch !== undefined; batch = reading.take()) {
        this.#note(batch)
        this.position = batch.revision
      }
      this.position = reading.position
    } catch {
      if (this.#reading !== reading) return
      const all = [...this.#byPrefix.values()].flatMap((some) => [...some])
      for (const notices of all) this.#remove(notices)
      // Only now: a reader may join again at once, which must start a new reading.
      for (const notices of all) notices.wake()
    }
  }

  #note(batch: ChangeBatch): void {
    const { changes } = batch
    // By index: V8 allocates an iterator and its results for a frozen array.
    for (let at = 0; at < changes.length; at++) {
      const { key } = changes[at]!
      for (const length of this.#lengths.keys()) {
        const wanted = length <= key.length ? this.#byPrefix.get(key.slice(0, length)) : undefined
        if (wanted === undefined) continue
        for (const notices of wanted) if (!notices.add(batch)) this.leave(notices)
      }
    }
  }
}
