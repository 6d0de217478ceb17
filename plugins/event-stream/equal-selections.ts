/**
 * Watches that select the same changes share the work on a batch: the first one matches its keys, and the node encodes the
 * result once. Each watch keeps its own position, memory and permissions, so a slow or refused one does not affect the others.
 */
import type { ChangeBatch, Clock } from '../../core/plugin.ts'
import type { Match } from './selection.ts'

/** For each change of a batch, from the first up to the last that was examined. Undefined: it is not selected. */
export type Matches = (Match | undefined)[]

/** The open watches with one signature. */
export class EqualWatches {
  readonly members = new Set<object>()
  readonly #clock: Clock
  /** Of this turn of the event loop, in which all watches that keep up read a new batch. */
  readonly #matches = new Map<ChangeBatch, Matches>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** The same list for all members, which add to it. Undefined for a watch that is alone. */
  matchesOf(batch: ChangeBatch): Matches | undefined {
    if (this.members.size < 2) return undefined
    const known = this.#matches.get(batch)
    if (known !== undefined) return known
    if (this.#matches.size === 0) this.#clock.soon(() => this.#matches.clear())
    const matches: Matches = []
    this.#matches.set(batch, matches)
    return matches
  }
}

export class EqualSelections {
  readonly #clock: Clock
  readonly #bySignature = new Map<string, EqualWatches>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** @param signature equal only for watches that deliver the same for every batch. */
  join(signature: string, watch: object): EqualWatches {
    const equals = this.#bySignature.get(signature) ?? new EqualWatches(this.#clock)
    this.#bySignature.set(signature, equals)
    equals.members.add(watch)
    return equals
  }

  /** A second call has no effect. */
  leave(signature: string, watch: object): void {
    const members = this.#bySignature.get(signature)?.members
    members?.delete(watch)
    if (members?.size === 0) this.#bySignature.delete(signature)
  }
}
