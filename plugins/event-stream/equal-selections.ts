/**
 * Saves work when many watches select the same changes, such as a thousand clients that all watch `config/`.
 *
 * A watch reads the change log, the node's history of committed changes, in batches of one revision each. With a reader
 * for each watch, the node would match and encode every batch a thousand times. So equal watches form a group
 * (`EqualWatches`). A watch that has caught up with the log gives up its own reader, and subscribes to the group's
 * shared reader. That reader offers each batch to all subscribers. The first subscriber matches the keys, the others
 * reuse its result, and the node encodes that result once.
 *
 * Each watch still has its own memory accounting and permission checks. A subscriber that is not waiting when a batch
 * is offered leaves, and continues with a reader of its own. So a slow or refused watch does not affect the others. The
 * subscriber's side is in selected-reading.ts.
 */
import type { ChangeBatch, ChangeReading, Clock, Context, Revision } from '../../engine/plugin.ts'
import { SharedMatches } from './batch-selection.ts'
import type { Selected } from './selection.ts'
import { SharedTimeSlice } from './shared-time-slice.ts'

/**
 * After this many offers, the shared reader checks whether it must yield to the event loop. The change log's own limit
 * on batches per pass of the event loop is not enough, because one batch can mean a thousand offers.
 */
const OFFERS_PER_CHECK = 256

/** A watch that gets its batches from the shared reader. */
export interface Subscriber {
  /** @param matches the same object for all subscribers. */
  offer(batch: ChangeBatch, matches: SharedMatches): void
  /** The shared reader has failed. The subscriber must unsubscribe, and continue with a reader of its own. */
  readAlone(): void
}

/** A group of equal watches, and their shared reader. */
export class EqualWatches {
  /** All open watches of the group, whether they are subscribers or read alone. */
  readonly watches = new Set<object>()
  readonly #changes: Context['changes']
  readonly #selected: Selected
  /** The time that all watches of the node together may use in one pass of the event loop. */
  readonly #slice: SharedTimeSlice
  readonly #subscribers = new Set<Subscriber>()
  /** The shared reader. It is open while there are subscribers. */
  #reading: ChangeReading | undefined
  /**
   * While a batch is being offered, the revision before that batch. The reader has passed the batch by then, but some
   * subscribers have not got it yet. A subscriber that leaves now must continue from here, or it would miss the batch.
   */
  #offeredThrough: Revision | undefined
  /** The number of offers since `#slice` was last checked. */
  #offers = 0
  /** The reader has failed, and its subscribers are leaving. */
  #isFailing = false

  constructor(changes: Context['changes'], clock: Clock, selected: Selected) {
    this.#changes = changes
    this.#selected = selected
    this.#slice = SharedTimeSlice.of(clock)
  }

  /** All batches up to this revision have been offered to all subscribers. Valid only while there are subscribers. */
  get position(): Revision {
    return this.#offeredThrough ?? this.#reading!.position
  }

  /** Opens a reader for one watch, or for all subscribers. */
  read(after: Revision, signal?: AbortSignal, continues?: ChangeReading): ChangeReading {
    const { prefix, overlaps: needsPrefix } = this.#selected
    return this.#changes.read({ after, prefix, needsPrefix, signal, continues })
  }

  /**
   * Opens a reader for a subscriber that is about to leave. A compaction (`db.compactHistory`) deletes old changes, but
   * lets open readers go on for a while. The new reader inherits that allowance from the shared reader.
   */
  fork(after: Revision, signal: AbortSignal): ChangeReading {
    const reading = this.read(after, signal, this.#reading)
    // A compaction waits only for readers that have been used. So use this one: register a callback, and cancel it.
    reading.whenMore(() => undefined)?.()
    return reading
  }

  /**
   * Subscribes a watch whose own reader is `ownReading`. Returns false if the watch is alone in its group or has not
   * caught up, or if the shared reader is failing. The watch then keeps its own reader.
   */
  subscribe(subscriber: Subscriber, ownReading: ChangeReading): boolean {
    if (this.watches.size < 2 || this.#isFailing) return false
    const { position } = ownReading
    if (position !== this.#changes.range.newest) return false
    if (this.#reading === undefined) this.#wait((this.#reading = this.read(position)))
    else if (this.#reading.position > position) return false
    this.#subscribers.add(subscriber)
    return true
  }

  /** Removes a subscriber. If it was the last one, closes the shared reader. */
  unsubscribe(subscriber: Subscriber): void {
    if (!this.#subscribers.delete(subscriber) || this.#subscribers.size > 0) return
    const reading = this.#reading
    this.#reading = undefined
    void reading?.return?.()
  }

  #wait(reading: ChangeReading): void {
    reading.whenMore(() => this.#offerAll(reading))
  }

  /** Offers each available batch to all subscribers, and then waits for more. Stops if the reader was closed. */
  #offerAll(reading: ChangeReading): void {
    while (this.#reading === reading) {
      const batch = this.#take(reading)
      if (batch === undefined) return this.#wait(reading)
      const matches = new SharedMatches()
      this.#offeredThrough = batch.revision - 1
      for (const subscriber of this.#subscribers) subscriber.offer(batch, matches)
      this.#offeredThrough = undefined
      this.#offers += this.#subscribers.size
      if (this.#offers < OFFERS_PER_CHECK) continue
      this.#offers = 0
      if (this.#slice.isOver()) return void this.#slice.whenRenewed(() => this.#offerAll(reading))
    }
  }

  /**
   * Returns the next batch, if there is one. If the reader fails, each subscriber continues with a reader of its own,
   * and so finds out whether the error affects it.
   */
  #take(reading: ChangeReading): ChangeBatch | undefined {
    try {
      return reading.take()
    } catch {
      this.#isFailing = true
      for (const subscriber of this.#subscribers) subscriber.readAlone()
      this.#isFailing = false
      return undefined
    }
  }
}

/** Sorts the open watches of a node into groups. */
export class EqualSelections {
  readonly #changes: Context['changes']
  readonly #clock: Clock
  readonly #bySignature = new Map<string, EqualWatches>()

  constructor(changes: Context['changes'], clock: Clock) {
    this.#changes = changes
    this.#clock = clock
  }

  /**
   * Adds a watch to its group, and returns the group.
   *
   * @param signature names the group. Two watches may have the same one only if they deliver the same for every batch.
   */
  join(signature: string, selected: Selected, watch: object): EqualWatches {
    const equals = this.#bySignature.get(signature) ?? new EqualWatches(this.#changes, this.#clock, selected)
    this.#bySignature.set(signature, equals)
    equals.watches.add(watch)
    return equals
  }

  /** Removes a watch from its group, and forgets the group if it is now empty. A second call has no effect. */
  leave(signature: string, watch: object): void {
    const watches = this.#bySignature.get(signature)?.watches
    watches?.delete(watch)
    if (watches?.size === 0) this.#bySignature.delete(signature)
  }
}
