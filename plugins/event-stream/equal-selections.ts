/**
 * Watches that select the same changes, and are caught up, have one reader of the change log together. The first of them
 * matches the keys of a batch, and the node encodes the result once. Each watch keeps its own memory and permissions, and one
 * that does not wait for a batch continues with a reader of its own: so a slow or refused watch does not affect the others.
 */
import type { ChangeBatch, ChangeReading, Clock, Context, Revision } from '../../engine/plugin.ts'
import type { Match, Selected } from './selection.ts'
import { SharedTimeSlice } from './shared-time-slice.ts'

/** The change log counts a batch once, however many watches get it. So the clock is read after this many offers. */
const OFFERS_PER_CHECK = 256

/** For each change of a batch, from the first up to the last that was examined. Undefined: it is not selected. */
export type Matches = (Match | undefined)[]

/** A watch that gets its batches from the shared reader. */
export interface Subscriber {
  /** @param matches the same list for all subscribers, which add to it. */
  offer(batch: ChangeBatch, matches: Matches): void
  /** The shared reader has failed. */
  readAlone(): void
}

/** The open watches with one signature. */
export class EqualWatches {
  readonly watches = new Set<object>()
  readonly #changes: Context['changes']
  readonly #selected: Selected
  readonly #slice: SharedTimeSlice
  readonly #subscribers = new Set<Subscriber>()
  /** Open while there are subscribers. */
  #reading: ChangeReading | undefined
  /** Defined while the reader is ahead of some subscribers: the revision up to which all have got their batches. */
  #offeredThrough: Revision | undefined
  /** Since the clock was read. */
  #offers = 0
  /** The reader has failed, and its subscribers are leaving. */
  #isFailing = false

  constructor(changes: Context['changes'], clock: Clock, selected: Selected) {
    this.#changes = changes
    this.#selected = selected
    this.#slice = SharedTimeSlice.of(clock)
  }

  /** All batches up to this revision have been offered. Only while there are subscribers. */
  get position(): Revision {
    return this.#offeredThrough ?? this.#reading!.position
  }

  /** Opens a reader for one watch, or for all subscribers. */
  read(after: Revision, signal?: AbortSignal, continues?: ChangeReading): ChangeReading {
    const { prefix, overlaps: needsPrefix } = this.#selected
    return this.#changes.read({ after, prefix, needsPrefix, signal, continues })
  }

  /** Opens a reader for a subscriber that is about to leave. */
  fork(after: Revision, signal: AbortSignal): ChangeReading {
    const reading = this.read(after, signal, this.#reading)
    // A compaction waits for a reader only from its first use on.
    reading.whenMore(() => undefined)?.()
    return reading
  }

  /** Returns false if the watch is alone or not caught up: then it keeps its own reader. */
  subscribe(subscriber: Subscriber, own: ChangeReading): boolean {
    if (this.watches.size < 2 || this.#isFailing) return false
    const { position } = own
    if (position !== this.#changes.range.newest) return false
    if (this.#reading === undefined) this.#wait((this.#reading = this.read(position)))
    else if (this.#reading.position > position) return false
    this.#subscribers.add(subscriber)
    return true
  }

  unsubscribe(subscriber: Subscriber): void {
    if (!this.#subscribers.delete(subscriber) || this.#subscribers.size > 0) return
    const reading = this.#reading
    this.#reading = undefined
    void reading?.return?.()
  }

  #wait(reading: ChangeReading): void {
    reading.whenMore(() => this.#offerAll(reading))
  }

  #offerAll(reading: ChangeReading): void {
    while (this.#reading === reading) {
      const batch = this.#take(reading)
      if (batch === undefined) return this.#wait(reading)
      const matches: Matches = []
      this.#offeredThrough = batch.revision - 1
      for (const subscriber of this.#subscribers) subscriber.offer(batch, matches)
      this.#offeredThrough = undefined
      this.#offers += this.#subscribers.size
      if (this.#offers < OFFERS_PER_CHECK) continue
      this.#offers = 0
      if (this.#slice.isOver()) return void this.#slice.whenRenewed(() => this.#offerAll(reading))
    }
  }

  /** After an error, each subscriber continues by itself, and finds out whether the error affects it. */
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

export class EqualSelections {
  readonly #changes: Context['changes']
  readonly #clock: Clock
  readonly #bySignature = new Map<string, EqualWatches>()

  constructor(changes: Context['changes'], clock: Clock) {
    this.#changes = changes
    this.#clock = clock
  }

  /** @param signature equal only for watches that deliver the same for every batch. */
  join(signature: string, selected: Selected, watch: object): EqualWatches {
    const equals = this.#bySignature.get(signature) ?? new EqualWatches(this.#changes, this.#clock, selected)
    this.#bySignature.set(signature, equals)
    equals.watches.add(watch)
    return equals
  }

  /** A second call has no effect. */
  leave(signature: string, watch: object): void {
    const watches = this.#bySignature.get(signature)?.watches
    watches?.delete(watch)
    if (watches?.size === 0) this.#bySignature.delete(signature)
  }
}
