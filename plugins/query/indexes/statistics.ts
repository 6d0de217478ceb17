/**
 * The numbers by which a query chooses its plan. They count only keys that the caller may read: the choice shows in
 * `explain`, and would otherwise reveal how many other keys have a value.
 */
import type { IndexRange, OperationCall, PluginIndexes, SliceIndex } from '../../../core/plugin.ts'

/** Assumed numbers of candidates where they cannot be counted: for a value of every path, and for any other look-up. */
const ASSUMED = { exact: 64, other: 1024 } as const

export class Statistics {
  readonly #indexes: PluginIndexes
  readonly #call: Pick<OperationCall, 'mayRead'>
  readonly #prefix: string
  readonly #mayReadPrefix: boolean

  /** @param prefix all candidates of the query start with this. */
  constructor(indexes: PluginIndexes, call: Pick<OperationCall, 'mayRead'>, prefix: string) {
    this.#indexes = indexes
    this.#call = call
    this.#prefix = prefix
    this.#mayReadPrefix = call.mayRead({ prefix })
  }

  list(): readonly SliceIndex[] {
    return this.#indexes.list()
  }

  /** Number of candidates without an index; Infinity if some of them are unreadable. */
  get keys(): number {
    return this.#mayReadPrefix ? this.#indexes.countKeys(this.#prefix) : Infinity
  }

  /** Approximate number of candidates of a look-up; undefined if the index is not built on this node. */
  count(range: IndexRange): number | undefined {
    const { prefix, paths } = range.definition!
    if (this.#call.mayRead({ prefix })) return this.#indexes.count(range)
    const counted = this.#indexes.count(range, this.#prefix)
    const isExact = range.members.every(({ equal }) => equal?.length === paths.length)
    if (counted === undefined || (isExact && this.#mayReadPrefix)) return counted
    return isExact ? ASSUMED.exact : ASSUMED.other
  }
}
