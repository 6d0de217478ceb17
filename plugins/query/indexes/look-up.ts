/**
 * Chooses the index that a query uses, and the ranges to read in that index.
 *
 * An index lists the keys under one prefix, sorted by one or more fields of their values. A field is named by its path,
 * such as `['address', 'city']`. A look-up reads some ranges of an index, and yields the "candidates". These are the
 * keys that the query then tests against its whole `where`. So a look-up may yield too many keys, but must not miss a
 * match.
 *
 * For example, take an index on city and age, and a query for the city Berlin or Paris and an age of at least 18. The
 * look-up has two ranges: `{ equal: ['Berlin'], least: 18 }` and `{ equal: ['Paris'], least: 18 }`. `equal` has the
 * values of the index's first fields, and `least` is a bound for the next field. An `IndexRange` describes a whole
 * look-up, and its `members` are these ranges.
 *
 * `cheapest` finds the look-up with the fewest candidates, and `inOrder` finds one that suits the query's sort order.
 * ../access-path.ts decides between the two.
 */
import {
  ConcordError,
  type IndexRange,
  type MemberRange,
  type OperationCall,
  type PluginIndexes,
  type SliceIndex,
} from '../../../engine/plugin.ts'
import type { Sorting } from '../order.ts'
import { isSamePath, namesIn } from '../values.ts'
import type { Comparison, Filter } from '../where.ts'

type Indexes = Pick<Statistics, 'list' | 'count'>

/** The parts of a query on which the choice of an index depends. */
export interface IndexNeeds {
  readonly where: unknown
  /** The query selects only keys that start with this. */
  readonly prefix: string
  /** Number of candidates without an index. */
  readonly keys: number
}

/** A comparison from `where`, with the path of the field that it tests. */
interface Condition {
  readonly names: readonly string[]
  readonly comparison: Comparison
}

/** Maximum number of ranges in one look-up. A field that would exceed it is not used to narrow the look-up. */
const MAX_RANGES = 1000

/**
 * Returns the look-up with the fewest candidates, or undefined if no look-up has fewer than a read without an index.
 */
export function cheapest(indexes: Indexes, { where, prefix, keys }: IndexNeeds): IndexRange | undefined {
  const conditions = conditionsOf(where)
  if (conditions.length === 0) return undefined
  let best: IndexRange | undefined
  let least = keys
  for (const index of indexes.list()) {
    const members = isUsable(index, prefix) ? rangesFor(index, conditions) : undefined
    if (members === undefined) continue
    const range = { name: index.name, definition: index, members }
    const count = indexes.count(range)
    if (count === undefined || count >= least) continue
    best = range
    least = count
  }
  return best
}

/**
 * Returns a look-up in an index that is already sorted as the query asks. A query with a limit can then read just one
 * end of the range. Returns undefined if no index suits.
 *
 * The sort field `by` must be the index's last field, and the conditions must allow just one value for each field
 * before it. For example, an index on city and age suits a sort by age if the city must be Berlin. It does not suit if
 * the city may also be Paris, because all of Berlin comes before the youngest person in Paris.
 */
export function inOrder(
  indexes: Indexes,
  { names: by = [], isDescending, start }: Sorting,
  { where, prefix }: IndexNeeds,
): IndexRange | undefined {
  const conditions = conditionsOf(where)
  for (const index of indexes.list()) {
    const at = index.paths.findIndex((path) => isSamePath(path, by))
    // `by` must be the last field. A query breaks ties by key, but the index would break them by its next field.
    if (at < 0 || at < index.paths.length - 1 || index.multi || !isUsable(index, prefix)) continue
    // The fields before `by` must give a single range, with a value for each of these fields.
    const before = rangesFor({ ...index, paths: index.paths.slice(0, at) }, conditions) ?? [{}]
    const [only] = before
    if (only === undefined || before.length > 1 || (only.equal?.length ?? 0) !== at) continue
    // `start` is the position at which the query's previous page ended. The look-up continues from there.
    const first = start && { member: start.by, key: start.key, isFromEnd: isDescending }
    const members = (rangesFor(index, conditions) ?? [only]).map((memberRange) => ({
      ...memberRange,
      start: first,
    }))
    const range = { name: index.name, definition: index, members }
    // There is no count if this node has not built its copy of the index yet.
    if (indexes.count(range) !== undefined) return range
  }
  return undefined
}

/** Whether each range of a look-up gives a value for every field of the index. */
export const isExact = ({ definition, members }: IndexRange): boolean =>
  members.every(({ equal }) => equal?.length === definition!.paths.length)

/** Whether the index is ready, and covers all keys that start with the query's `prefix`. */
const isUsable = (index: SliceIndex, prefix: string): boolean =>
  index.isReady && prefix.startsWith(index.prefix)

/**
 * Returns the conditions that every match must meet: a plain comparison, or the comparisons inside `and`. It takes none
 * from inside `or` or `not`, because a match need not meet those. A `where` that is a function gives none.
 */
function conditionsOf(where: unknown): readonly Condition[] {
  if (typeof where !== 'object' || where === null) return []
  const filter = where as Filter
  if ('and' in filter) return filter.and.flatMap(conditionsOf)
  if (!('path' in filter)) return []
  return [{ names: namesIn(filter.path, 'where.path'), comparison: filter }]
}

/**
 * Turns the conditions into ranges of an index. Returns undefined if they do not narrow the index's first field.
 *
 * It goes through the index's fields in order:
 *
 * - If the conditions list the field's values (city is Berlin or Paris), each range is split into one per value.
 * - Otherwise the field's bounds, if any (age at least 18), are added to each range, and the loop ends. Later fields
 *   cannot narrow a range, because the keys that meet their conditions do not lie together in the index.
 */
function rangesFor(
  { paths, multi }: Pick<SliceIndex, 'paths' | 'multi'>,
  conditions: readonly Condition[],
): readonly MemberRange[] | undefined {
  let ranges: MemberRange[] = [{}]
  for (const path of paths) {
    const comparisons = conditions
      .filter(({ names }) => isSamePath(names, path))
      .map((condition) => condition.comparison)
    const values = valuesOf(comparisons, multi)
    if (values === undefined) {
      const bounds = boundsOf(comparisons)
      if (bounds !== undefined) ranges = ranges.map((range) => ({ ...range, ...bounds }))
      break
    }
    if (ranges.length * values.length > MAX_RANGES) break
    const narrower: MemberRange[] = []
    for (const { equal = [] } of ranges)
      for (const value of values) narrower.push({ equal: [...equal, value] })
    ranges = narrower
  }
  // If the range is still `{}`, nothing has narrowed it. An empty list, as from `in: []`, means that no key matches.
  const [first] = ranges
  return first !== undefined && Object.keys(first).length === 0 ? undefined : ranges
}

/**
 * Returns the values that the comparisons allow for a field, such as `[1, 2]` for `in: [1, 2]`. Returns undefined if
 * they do not list any, as with `gt: 1`. The result `[undefined]` means that the field must be missing.
 *
 * @param multi true if the index lists each item of an array separately.
 */
function valuesOf(comparisons: readonly Comparison[], multi: boolean): readonly unknown[] | undefined {
  for (const comparison of comparisons) {
    const { has, exists } = comparison
    if (exists === false) return [undefined]
    if (multi && has !== undefined) return [has]
    const values = 'eq' in comparison ? [comparison.eq] : comparison.in
    // A `multi` index lists `['a', 'b']` under 'a' and under 'b', so a look-up of the whole array would miss it.
    if (values !== undefined && !(multi && values.some(Array.isArray))) return values
  }
  return undefined
}

/**
 * Returns the bounds that the comparisons set for a field, or undefined if they set none. `gt` is treated like `gte`,
 * and `lt` like `lte`. The query drops the surplus candidates when it tests them.
 */
function boundsOf(comparisons: readonly Comparison[]): Omit<MemberRange, 'equal'> | undefined {
  for (const { startsWith } of comparisons) if (startsWith !== undefined) return { startsWith }
  const least = comparisons.map(({ gt, gte }) => gte ?? gt).find(isGiven)
  const most = comparisons.map(({ lt, lte }) => lte ?? lt).find(isGiven)
  return least === undefined && most === undefined ? undefined : { least, most }
}

const isGiven = (bound: unknown): boolean => bound !== undefined

/**
 * Fixed estimates that replace a look-up's real number of candidates when that number must stay hidden from the caller.
 * `exact` is used if `isExact` is true for the look-up.
 */
const ASSUMED = { exact: 64, other: 1024 } as const

/**
 * Supplies the counts from which a query chooses its index. The counts never include keys that the caller may not read.
 * Otherwise the chosen index, which `db.explain` shows, could reveal how many hidden keys have a certain value.
 */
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

  /**
   * The number of candidates without an index. It is Infinity if the caller may not read the query's whole prefix, or if
   * the node has freed its data to load a snapshot. The query's scan then waits for the new data.
   */
  get keys(): number {
    if (!this.#mayReadPrefix) return Infinity
    try {
      return this.#indexes.countKeys(this.#prefix)
    } catch (error) {
      if (ConcordError.is(error) && error.code === 'NOT_READY') return Infinity
      throw error
    }
  }

  /** Approximate number of candidates of a look-up; undefined if the index is not built on this node. */
  count(range: IndexRange): number | undefined {
    const { prefix } = range.definition!
    if (this.#call.mayRead({ prefix })) return this.#indexes.count(range)
    // The index covers keys that the caller may not read, so count only within the query's prefix. The index can do
    // that only for an exact look-up, and the result is safe to use only if the caller may read that prefix.
    const counted = this.#indexes.count(range, this.#prefix)
    if (counted === undefined || (isExact(range) && this.#mayReadPrefix)) return counted
    return isExact(range) ? ASSUMED.exact : ASSUMED.other
  }
}
