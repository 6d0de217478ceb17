/**
 * Defines how a query sorts its matches, and how the next page of a query continues where the previous one ended.
 *
 * A scan of the store yields keys in ascending order, so that order needs no sorting. For any other order, `readOrder`
 * turns the caller's option into a `Sorting`.
 *
 * A page ends at a "position", which the caller gets as text in `next` and passes back as `after`. In an order by key,
 * the position is the last key. In an order by a field, the position needs both the field's value and the key, because
 * several entries can have the same value. For a sort by age, it may be `{"by":36,"key":"user/ada"}`.
 */
import {
  compareKeys,
  fromJson,
  invalidArgument,
  readJson,
  toJson,
  type Entry,
  type Key,
} from '../../engine/plugin.ts'
import { compareValues, fieldAt, namesIn, type Path, type ValueType, typeOf } from './values.ts'

/**
 * Says how a query sorts its matches. `'ascending'` and `'descending'` sort by key. `{ by: 'age' }` sorts by a field of
 * the values, in ascending order unless you set `direction`.
 *
 * When you sort by a field in ascending order, the entries that lack the field come first. The other entries follow,
 * grouped by the type of the field. Strings are sorted by their UTF-8 bytes, and entries with equal fields are sorted
 * by key.
 */
export type Order =
  | 'ascending'
  | 'descending'
  | { readonly by: Path; readonly direction?: 'ascending' | 'descending' }

/** What determines the place of an entry in the order. */
export interface SortPosition {
  /** The value of the sort field. It is undefined if the entry lacks the field, or if the order is by key. */
  readonly by: unknown
  readonly key: Key
}

/** An order by a field, or the descending order of the keys. */
export interface Sorting {
  /** The path of the sort field, such as `['address', 'city']`. Undefined means that the order is by key. */
  readonly names: readonly string[] | undefined
  readonly isDescending: boolean
  /** The query returns only entries after this position. Undefined means that it starts at the beginning. */
  readonly start: SortPosition | undefined
}

const FORMS = '"ascending", "descending" or { by: path, direction }'

/**
 * Validates a query's option `order`. Returns undefined for the ascending order of the keys, which needs no sorting.
 *
 * @param after a position, as `positionOf` returns it.
 * @throws `INVALID_ARGUMENT`
 */
export function readOrder(order: unknown, after?: string): Sorting | undefined {
  if (order === undefined || order === 'ascending') return undefined
  if (order === 'descending') {
    const start = after === undefined ? undefined : { by: undefined, key: after }
    return { names: undefined, isDescending: true, start }
  }
  if (typeof order !== 'object' || order === null || !('by' in order))
    throw invalidArgument('order', order, FORMS)
  const { by, direction = 'ascending', ...others } = order as Readonly<Record<string, unknown>>
  for (const name of Object.keys(others)) throw invalidArgument('order', name, FORMS)
  if (direction !== 'ascending' && direction !== 'descending') {
    throw invalidArgument('order.direction', direction, '"ascending" or "descending"')
  }
  const names = namesIn(by, 'order.by')
  return {
    names,
    isDescending: direction === 'descending',
    start: after === undefined ? undefined : parsePosition(after),
  }
}

/**
 * Returns a negative number if `a` comes before `b`. Entries with equal sort fields are in ascending order of their
 * keys, even if the sort is descending.
 */
export function comparePositions({ names, isDescending }: Sorting, a: SortPosition, b: SortPosition): number {
  const order = names === undefined ? compareKeys(a.key, b.key) : compareValues(a.by, b.by)
  if (order !== 0) return isDescending ? -order : order
  return compareKeys(a.key, b.key)
}

/** An empty value of each container type, for `sortField`. A sort ignores what an array, set, map or object holds. */
const EMPTY: Readonly<Partial<Record<ValueType, unknown>>> = {
  array: [],
  set: new Set(),
  map: new Map(),
  object: {},
}

/**
 * Returns the field by which a value is sorted. A container is replaced by an empty one of its type, which sorts the
 * same and keeps the position small.
 */
export function sortField(value: unknown, names: NonNullable<Sorting['names']>): unknown {
  const by = fieldAt(value, names)
  return EMPTY[typeOf(by)!] ?? by
}

/** Returns the position of an entry. It is text, so that it can also be passed over HTTP and on the command line. */
export function positionOf({ key, value }: Entry, sorting: Sorting | undefined): string {
  if (sorting?.names === undefined) return key
  return JSON.stringify(toJson({ by: sortField(value, sorting.names), key }))
}

function parsePosition(position: string): SortPosition {
  const { by, key } = Object(jsonIn(position)) as { readonly by?: unknown; readonly key?: unknown }
  if (typeof key !== 'string') {
    throw invalidArgument(
      'after',
      position,
      '`next` of the previous page, because the order is not that of the keys',
    )
  }
  return { by, key }
}

function jsonIn(text: string): unknown {
  try {
    return fromJson(readJson(text))
  } catch {
    return undefined
  }
}
