/** The order of a query, and positions in it, from which another query can continue. */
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
  /** The field; undefined if it is missing, and in an order by key. */
  readonly by: unknown
  readonly key: Key
}

/** Any order except that of the scan. */
export interface Sorting {
  /** The path of a field; undefined: sort by key. */
  readonly names: readonly string[] | undefined
  readonly isDescending: boolean
  /** Only entries after this place; undefined: all. */
  readonly start: SortPosition | undefined
}

const FORMS = '"ascending", "descending" or { by: path, direction }'

/**
 * Undefined: the order of the scan.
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

export function comparePositions({ names, isDescending }: Sorting, a: SortPosition, b: SortPosition): number {
  const order = names === undefined ? compareKeys(a.key, b.key) : compareValues(a.by, b.by)
  if (order !== 0) return isDescending ? -order : order
  return compareKeys(a.key, b.key)
}

/** The order does not depend on the content of these. */
const EMPTY: Readonly<Partial<Record<ValueType, unknown>>> = {
  array: [],
  set: new Set(),
  map: new Map(),
  object: {},
}

/** The field by which a value is sorted, without content that the order ignores. */
export function sortField(value: unknown, names: NonNullable<Sorting['names']>): unknown {
  const by = fieldAt(value, names)
  return EMPTY[typeOf(by)!] ?? by
}

/** The position after an entry, as text that every interface can pass on: its key, or JSON that also has the field. */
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
