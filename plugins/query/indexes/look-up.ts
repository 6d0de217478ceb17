/** Selects the index for a query, and the ranges to read in it, from the conditions that every match must meet. */
import type {
  IndexRange,
  MemberRange,
  OperationCall,
  PluginIndexes,
  SliceIndex,
} from '../../../engine/plugin.ts'
import type { Sorting } from '../order.ts'
import { isSamePath, namesIn } from '../values.ts'
import type { Comparison, Filter } from '../where.ts'

type Indexes = Pick<Statistics, 'list' | 'count'>

/** What a query needs from an index. */
export interface IndexNeeds {
  readonly where: unknown
  /** All candidates start with this. */
  readonly prefix: string
  /** Number of candidates without an index. */
  readonly keys: number
}

/** The conditions on one path. */
interface Condition {
  readonly names: readonly string[]
  readonly comparison: Comparison
}

/** Maximum number of values that are looked up separately. */
const MAX_RANGES = 1000

/** The index with the fewest candidates; undefined if reading all keys is cheaper. */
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
 * An index whose order returns the first matches: the conditions fix all fields before that of the order, which comes
 * next.
 */
export function inOrder(
  indexes: Indexes,
  { names: by = [], isDescending, start }: Sorting,
  { where, prefix }: IndexNeeds,
): IndexRange | undefined {
  const conditions = conditionsOf(where)
  for (const index of indexes.list()) {
    const at = index.paths.findIndex((path) => isSamePath(path, by))
    // Keys with equal fields are in key order only if `by` is the last field of the index.
    if (at < 0 || at < index.paths.length - 1 || index.multi || !isUsable(index, prefix)) continue
    const before = rangesFor({ ...index, paths: index.paths.slice(0, at) }, conditions) ?? [{}]
    const [only] = before
    if (only === undefined || before.length > 1 || (only.equal?.length ?? 0) !== at) continue
    const first = start && { member: start.by, key: start.key, isFromEnd: isDescending }
    const members = (rangesFor(index, conditions) ?? [only]).map((one) => ({ ...one, start: first }))
    const range = { name: index.name, definition: index, members }
    if (indexes.count(range) !== undefined) return range
  }
  return undefined
}

/** Whether a look-up has a value for every path of its index. */
export const isExact = ({ definition, members }: IndexRange): boolean =>
  members.every(({ equal }) => equal?.length === definition!.paths.length)

const isUsable = (index: SliceIndex, prefix: string): boolean =>
  index.isReady && prefix.startsWith(index.prefix)

/** Conditions that every match must meet. A function has no usable conditions. */
function conditionsOf(where: unknown): readonly Condition[] {
  if (typeof where !== 'object' || where === null) return []
  const filter = where as Filter
  if ('and' in filter) return filter.and.flatMap(conditionsOf)
  if (!('path' in filter)) return []
  return [{ names: namesIn(filter.path, 'where.path'), comparison: filter }]
}

/** Undefined if there is no condition on the first field. */
function rangesFor(
  { paths, multi }: Pick<SliceIndex, 'paths' | 'multi'>,
  conditions: readonly Condition[],
): readonly MemberRange[] | undefined {
  let ranges: MemberRange[] = [{}]
  for (const path of paths) {
    const comparisons = conditions.filter(({ names }) => isSamePath(names, path)).map((one) => one.comparison)
    const values = valuesOf(comparisons, multi)
    if (values === undefined) {
      const bounds = boundsOf(comparisons)
      if (bounds !== undefined) ranges = ranges.map((range) => ({ ...range, ...bounds }))
      break
    }
    if (ranges.length * values.length > MAX_RANGES) break
    ranges = ranges.flatMap(({ equal = [] }) => values.map((value) => ({ equal: [...equal, value] })))
  }
  const [first] = ranges
  return first !== undefined && Object.keys(first).length === 0 ? undefined : ranges
}

/** The values of which the field must have one. */
function valuesOf(comparisons: readonly Comparison[], multi: boolean): readonly unknown[] | undefined {
  for (const comparison of comparisons) {
    const { has, exists } = comparison
    if (exists === false) return [undefined]
    if (multi && has !== undefined) return [has]
    const values = 'eq' in comparison ? [comparison.eq] : comparison.in
    // In an index of items, a list is not an indexed value.
    if (values !== undefined && !(multi && values.some(Array.isArray))) return values
  }
  return undefined
}

function boundsOf(comparisons: readonly Comparison[]): Omit<MemberRange, 'equal'> | undefined {
  for (const { startsWith } of comparisons) if (startsWith !== undefined) return { startsWith }
  const least = comparisons.map(({ gt, gte }) => gte ?? gt).find(isGiven)
  const most = comparisons.map(({ lt, lte }) => lte ?? lt).find(isGiven)
  return least === undefined && most === undefined ? undefined : { least, most }
}

const isGiven = (bound: unknown): boolean => bound !== undefined

/** Assumed numbers of candidates where they cannot be counted: for a value of every path, and for any other look-up. */
const ASSUMED = { exact: 64, other: 1024 } as const

/**
 * The numbers by which a query chooses its plan. They count only keys that the caller may read: the choice shows in
 * `explain`, and would otherwise reveal how many other keys have a value.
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

  /** Number of candidates without an index; Infinity if some of them are unreadable. */
  get keys(): number {
    return this.#mayReadPrefix ? this.#indexes.countKeys(this.#prefix) : Infinity
  }

  /** Approximate number of candidates of a look-up; undefined if the index is not built on this node. */
  count(range: IndexRange): number | undefined {
    const { prefix } = range.definition!
    if (this.#call.mayRead({ prefix })) return this.#indexes.count(range)
    const counted = this.#indexes.count(range, this.#prefix)
    if (counted === undefined || (isExact(range) && this.#mayReadPrefix)) return counted
    return isExact(range) ? ASSUMED.exact : ASSUMED.other
  }
}
