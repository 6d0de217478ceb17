/**
 * RandomInteger entries and queries, each query with a second definition of its result: all entries, evaluated one
 * by one and sorted by the bytes of their keys. It shares no code with the plugin: the types are stored
 * beside the values.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Filter, Path, Query, Selection } from '../../../plugins/query/index.ts'
import { pick, type RandomInteger } from '../../support/seeds.ts'

/** The order of values of different types. */
const TYPES = [
  'null',
  'boolean',
  'number',
  'bigint',
  'text',
  'date',
  'bytes',
  'array',
  'set',
  'map',
  'object',
]
type Typed = readonly [type: string, value: unknown]

const SCALARS: readonly Typed[] = [
  ['null', null],
  ['boolean', false],
  ['boolean', true],
  ['number', 0],
  ['number', -0],
  ['number', 5],
  ['number', -1.5],
  ['number', Infinity],
  ['number', Number.NaN],
  ['bigint', 5n],
  ['bigint', -(2n ** 70n)],
  ['text', '5'],
  ['text', ''],
  ['text', 'x'.repeat(3000)],
  // By UTF-16 units, the order of these two would be reversed.
  ['text', '\uff5e'],
  ['text', '\u{1f600}'],
  ['date', new Date(5)],
  ['date', new Date(-5)],
  ['date', new Date(Number.NaN)],
  ['bytes', new Uint8Array([5])],
  ['array', []],
  ['array', [5]],
  ['array', ['5', 5]],
  ['set', new Set([5])],
  ['map', new Map([['y', 5]])],
]

/** Members by their paths; a missing one is undefined. */
type Members = Readonly<Record<'x' | 'y' | 'x.y' | 'x.0' | 'a.b', Typed | undefined>>
const PATHS: readonly (readonly [keyof Members, Path])[] = [
  ['x', 'x'],
  ['y', 'y'],
  ['y', ['y']],
  ['x.y', 'x.y'],
  ['x.y', ['x', 'y']],
  ['x.0', 'x.0'],
  // A single name that contains a dot.
  ['a.b', ['a.b']],
]

export interface Known {
  readonly key: string
  readonly value: unknown
  readonly members: Members
}

const WORDS = ['a', 'b', 'ab', 'a/', 'b/', '\uff5e', '\u{1f600}', '/', 'é', '1']
export const anyKey = (chance: RandomInteger, mostWords = 3): string =>
  Array.from({ length: 1 + chance(mostWords) }, () => pick(chance, WORDS)).join('')

const NONE: Members = { x: undefined, y: undefined, 'x.y': undefined, 'x.0': undefined, 'a.b': undefined }

export function anyEntry(chance: RandomInteger, key: string): Known {
  const member = (): Typed | undefined => (chance(4) === 0 ? undefined : pick(chance, SCALARS))
  // Not every value has members.
  if (chance(10) === 0) return { key, value: pick(chance, SCALARS)[1], members: NONE }
  const nested = chance(3) === 0 ? member() : undefined
  const x: Typed | undefined = nested === undefined ? member() : ['object', { y: nested[1] }]
  const members = { x, y: member(), 'x.y': nested, 'x.0': firstOf(x), 'a.b': member() }
  const value = Object.fromEntries(
    (['x', 'y', 'a.b'] as const).flatMap((name) => {
      const found = members[name]
      // An undefined member counts as missing.
      return found === undefined && chance(2) === 0 ? [] : [[name, found?.[1]]]
    }),
  )
  return { key, value, members }
}

const itemsOf = (list: unknown): Typed[] =>
  (list as readonly unknown[]).map((item) => SCALARS.find(([, value]) => value === item)!)

const firstOf = (x: Typed | undefined): Typed | undefined => {
  if (x?.[0] !== 'array') return undefined
  return itemsOf(x[1])[0]
}

const bytes = (text: string): Buffer => Buffer.from(text)
const byKey = (a: string, b: string): number => Buffer.compare(bytes(a), bytes(b))

const isNaN = ([type, value]: Typed): boolean =>
  (type === 'number' || type === 'date') && Number.isNaN(Number(value))

/** Compares two values of one type; NaN if they have no order. */
function order([type, a]: Typed, [, b]: Typed): number {
  if (type === 'text') return byKey(a as string, b as string)
  if (type === 'bytes') return Buffer.compare(a as Uint8Array, b as Uint8Array)
  if (type === 'number' || type === 'date') return a === b ? 0 : Number(a) - Number(b)
  if (type === 'bigint') return Number((a as bigint) - (b as bigint))
  return Number.NaN
}

const same = (a: Typed, b: Typed): boolean =>
  a[0] === b[0] && (a[1] === b[1] || isDeepStrictEqual(a[1], b[1]))

interface Condition {
  readonly filter: Filter
  readonly holds: (members: Members) => boolean
}

export function anyCondition(chance: RandomInteger, depth = 0): Condition {
  const kind = chance(depth > 2 ? 1 : 6)
  if (kind === 1) {
    const inner = anyCondition(chance, depth + 1)
    return { filter: { not: inner.filter }, holds: (members) => !inner.holds(members) }
  }
  if (kind === 2 || kind === 3) {
    const length = kind === 2 ? 1 + chance(3) : chance(4)
    const inner = Array.from({ length }, () => anyCondition(chance, depth + 1))
    const filters = inner.map(({ filter }) => filter)
    return kind === 2
      ? { filter: { and: filters }, holds: (members) => inner.every(({ holds }) => holds(members)) }
      : { filter: { or: filters }, holds: (members) => inner.some(({ holds }) => holds(members)) }
  }
  return anyComparison(chance)
}

function anyComparison(chance: RandomInteger): Condition {
  const [at, path] = pick(chance, PATHS)
  const operand = pick(chance, SCALARS)
  const several = Array.from({ length: chance(4) }, () => pick(chance, SCALARS))
  const [type, value] = operand
  const there = (holds: (member: Typed) => boolean) => (members: Members) => {
    const member = members[at]
    return member !== undefined && holds(member)
  }
  const cases: readonly Condition[] = [
    { filter: { path, eq: value }, holds: there((member) => same(member, operand)) },
    { filter: { path, eq: value }, holds: there((member) => same(member, operand)) },
    { filter: { path, ne: value }, holds: there((member) => !same(member, operand)) },
    {
      filter: { path, in: several.map(([, one]) => one) },
      holds: there((member) => several.some((one) => same(member, one))),
    },
    {
      filter: { path, has: value },
      holds: there(([of, list]) => of === 'array' && itemsOf(list).some((item) => same(item, operand))),
    },
    { filter: { path, exists: true }, holds: there(() => true) },
    { filter: { path, exists: false }, holds: (members) => members[at] === undefined },
    {
      filter: { path, startsWith: '5' },
      holds: there(([of, one]) => of === 'text' && (one as string).startsWith('5')),
    },
  ]
  const hasOrder = ['number', 'bigint', 'text', 'date', 'bytes'].includes(type) && !isNaN(operand)
  if (!hasOrder) return pick(chance, cases)
  const bound = value as number
  const ordered = (holds: (by: number) => boolean) =>
    there((member) => member[0] === type && !isNaN(member) && holds(order(member, operand)))
  return pick(chance, [
    ...cases,
    { filter: { path, lt: bound }, holds: ordered((by) => by < 0) },
    { filter: { path, lte: bound }, holds: ordered((by) => by <= 0) },
    { filter: { path, gt: bound }, holds: ordered((by) => by > 0) },
    { filter: { path, gte: bound }, holds: ordered((by) => by >= 0) },
    // Between two equal bounds, which an index reads as a range.
    { filter: { path, gte: bound, lte: bound }, holds: ordered((by) => by === 0) },
  ])
}

/** Missing values first, NaN last among the numbers; values without an order are sorted by key. */
function compareMembers(a: Typed | undefined, b: Typed | undefined): number {
  const rank = (one: Typed | undefined): number => (one === undefined ? -1 : TYPES.indexOf(one[0]))
  if (a === undefined || b === undefined || a[0] !== b[0]) return rank(a) - rank(b)
  if (a[0] === 'boolean') return Number(a[1]) - Number(b[1])
  return isNaN(a) || isNaN(b) ? Number(isNaN(a)) - Number(isNaN(b)) : order(a, b) || 0
}

interface Asked<Q> {
  readonly query: Q
  /** The matching keys in order, without the limit. */
  readonly matching: (all: readonly Known[]) => string[]
}

export function anySelection(chance: RandomInteger): Asked<Selection> {
  const maybe = <T>(make: () => T): T | undefined => (chance(5) === 0 ? make() : undefined)
  const prefix = maybe(() => anyKey(chance, 1))
  const suffix = maybe(() => anyKey(chance, 1))
  const contains = maybe(() => anyKey(chance, 1))
  const pattern = maybe(() => pick(chance, ['^a', 'b.', '[^/]$', '(a|b){2}']))
  const range = maybe(() => [anyKey(chance), anyKey(chance)] as const)
  const condition = chance(4) === 0 ? undefined : anyCondition(chance)
  const given = { prefix, suffix, contains, pattern, range, where: condition?.filter }
  return {
    query: Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined)),
    matching: (all) =>
      all
        .filter(
          ({ key, members }) =>
            (prefix === undefined || key.startsWith(prefix)) &&
            (suffix === undefined || key.endsWith(suffix)) &&
            (contains === undefined || key.includes(contains)) &&
            // Anchored, because in Node.js 26 a search for `[^/]$` misses an emoji at the end of a key.
            (pattern === undefined || new RegExp(`^[^]*?(?:${pattern})`, 'u').test(key)) &&
            (range === undefined || (byKey(key, range[0]) >= 0 && byKey(key, range[1]) <= 0)) &&
            (condition === undefined || condition.holds(members)),
        )
        .map(({ key }) => key)
        .sort(byKey),
  }
}

/** A query that may also have an order, a position and a limit. */
export function anyQuery(chance: RandomInteger): Asked<Query> {
  const { query, matching } = anySelection(chance)
  const limited = chance(3) === 0 ? { ...query, limit: chance(20) } : query
  const kind = chance(5)
  if (kind === 0) {
    const after = anyKey(chance)
    const isBehind = (key: string): boolean => byKey(key, after) > 0
    return { query: { ...limited, after }, matching: (all) => matching(all).filter(isBehind) }
  }
  if (kind === 1) {
    return { query: { ...limited, order: 'descending' }, matching: (all) => matching(all).reverse() }
  }
  if (kind > 2) return { query: limited, matching }
  const [at, by] = pick(chance, PATHS)
  const direction = pick(chance, ['ascending', 'descending'] as const)
  const sign = direction === 'ascending' ? 1 : -1
  return {
    query: { ...limited, order: { by, direction } },
    matching: (all) => {
      const members = new Map(all.map((known) => [known.key, known.members[at]]))
      // The sort is stable: equal values stay in key order.
      return matching(all).sort((a, b) => sign * compareMembers(members.get(a), members.get(b)))
    },
  }
}
