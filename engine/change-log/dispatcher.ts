/**
 * Keeps writes cheap when many readers of the change log, such as watches, each wait for keys with their own prefix.
 * The change log is the node's history of changes to keys. It is read in batches, each of which holds all changes of
 * one revision.
 *
 * If each of 10,000 readers examined every new batch, every write would cost 10,000 checks. Instead, a reader with a
 * prefix joins the `Dispatcher` once it has read everything so far (see reader.ts). The dispatcher reads each new batch
 * once, and looks up its keys in a map of prefixes. That takes one lookup per key for each distinct length of prefix.
 * Readers whose prefix does not match are not touched.
 *
 * A matching reader that has no backlog is offered the batch directly, and may take it synchronously. If a matching
 * reader still needs the batch, the dispatcher notes the revision in the reader's `Notices`, and the reader later
 * fetches that batch from the log.
 *
 * The dispatcher drops a reader that falls too far behind. A dropped reader loses nothing: it goes on by reading the
 * log itself, and joins again when it has caught up.
 */
import type { ChangeBatch, ChangeReading } from './types.ts'

/** A reader with this many unread revisions is dropped by the dispatcher, and reads the log itself from there on. */
const MAX_UNREAD = 1024

/** A reader with a prefix, as the dispatcher sees it. */
export interface PrefixReader {
  /** Tells the reader that there is something to read, or that the dispatcher has dropped it. */
  wake(): void
  /**
   * Offers a batch directly to a reader that has no noted revisions. Returns true if the reader has taken the batch or
   * has read it before, so that the revision need not be noted.
   */
  offer(batch: ChangeBatch): boolean
}

/** The inbox of one reader: the revisions at which the dispatcher has found changes under its prefix. */
export class Notices {
  readonly prefix: string
  /** The noted revisions, in ascending order. The reader has passed those before the index `#nextAt`. */
  #revisions: number[] = []
  #nextAt = 0
  /**
   * The dispatcher itself, so that its position need not be copied to every reader after each batch. Once the reader
   * has left or is dropped, this is a fixed copy of the position at that time.
   */
  #position: { readonly position: number }
  /** True until the reader leaves the dispatcher or is dropped. */
  isFollowed = true
  readonly #reader: PrefixReader
  #lastAdded = 0

  constructor(prefix: string, position: { readonly position: number }, reader: PrefixReader) {
    this.prefix = prefix
    this.#position = position
    this.#reader = reader
  }

  /**
   * The dispatcher has examined the log up to this revision, so the reader may skip to it, except for noted revisions.
   */
  get position(): number {
    return this.#position.position
  }

  /** Returns the first noted revision after `revision`, or undefined if there is none. Discards the earlier ones. */
  nextAfter(revision: number): number | undefined {
    const revisions = this.#revisions
    while (this.#nextAt < revisions.length && revisions[this.#nextAt]! <= revision) this.#nextAt++
    if (this.#nextAt < revisions.length) return revisions[this.#nextAt]
    if (revisions.length > 0) this.#revisions = []
    this.#nextAt = 0
    return undefined
  }

  /**
   * Hands a matching batch to the reader, or notes its revision. Returns false, and notes nothing, if the reader has
   * too many unread revisions and must be dropped.
   */
  add(batch: ChangeBatch): boolean {
    const { revision } = batch
    // This method is called for each matching key, so it may have handled this batch already.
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
  /** Maps each length of prefix in `#byPrefix` to the number of distinct prefixes with that length. */
  readonly #lengths = new Map<number, number>()
  /** The dispatcher's own reader of all changes. It is open only while `#byPrefix` has readers. */
  #reading: ChangeReading | undefined
  /** All changes up to this revision have been examined. */
  position = 0

  /** @param read opens a reader of all changes from now on. */
  constructor(read: () => ChangeReading) {
    this.#openReading = read
  }

  /** Adds a reader that has read everything so far. */
  join(prefix: string, reader: PrefixReader): Notices {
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

  /** Removes a reader, and wakes it so that it notices. Does nothing if the reader was removed before. */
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

  /**
   * Examines all batches that can be read now. If reading fails, all readers are dropped. That also happens when a
   * backup has been restored, which the log reports as an error. Each reader then continues by itself, and finds out
   * whether the error concerns its prefix.
   */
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
      // Wake the readers only after all are removed, which closes the failed reading. A woken reader may join again at
      // once, and that must start a new reading.
      for (const notices of all) notices.wake()
    }
  }

  /** Passes the batch to each reader whose prefix matches one of its keys. */
  #note(batch: ChangeBatch): void {
    const { changes } = batch
    // Loop by index. The array is frozen, and with `for…of` V8 would then allocate an iterator and its results.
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
