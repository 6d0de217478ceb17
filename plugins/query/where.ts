/**
 * Conditions on values as data, for callers that cannot pass a function. They are converted once to a function of the
 * value. Unknown names are refused, because ignoring a condition would select more keys.
 */
import { invalidArgument, abridge } from '../../engine/plugin.ts'
import {
  compareValues,
  isEqual,
  isOrdered,
  fieldAt,
  namesIn,
  type Path,
  type ValueType,
  typeOf,
} from './values.ts'

/**
 * A condition on one field of a value, such as `{ path: 'age', gte: 18, lt: 65 }`. Give at least one operator. If you
 * give several, the field must satisfy all of them.
 */
export interface Comparison {
  /** The field to compare, such as `'address.city'`. */
  readonly path: Path
  /** Matches if the field exists and equals this value, which can be of any type. */
  readonly eq?: unknown
  /** Matches if the field exists and does not equal this value. */
  readonly ne?: unknown
  /** Matches if the field is less than this value, and has the same type. */
  readonly lt?: Ordered
  /** Matches if the field is less than or equal to this value, and has the same type. */
  readonly lte?: Ordered
  /** Matches if the field is greater than this value, and has the same type. */
  readonly gt?: Ordered
  /** Matches if the field is greater than or equal to this value, and has the same type. */
  readonly gte?: Ordered
  /** Matches if the field equals one of these values. An empty array matches nothing. */
  readonly in?: readonly unknown[]
  /** Matches if the field is a string that starts with this text. */
  readonly startsWith?: string
  /** Matches if the field is an array that contains this item. */
  readonly has?: unknown
  /** With true, matches if the field exists, even if it is null. With false, matches if the field is missing. */
  readonly exists?: boolean
}

/** The types that `lt`, `lte`, `gt` and `gte` can compare. Strings are compared by their UTF-8 bytes. */
export type Ordered = number | bigint | string | Date | Uint8Array

/**
 * A condition on a value, written as a plain object. It is either a comparison of one field, or a combination of other
 * conditions with `and`, `or` or `not`.
 *
 * An empty `or` matches nothing. An empty `and` matches every value, so a deletion refuses it.
 */
export type Filter =
  | Comparison
  | { readonly and: readonly Filter[] }
  | { readonly or: readonly Filter[] }
  | { readonly not: Filter }

/** Observations during an evaluation, for `explain`. */
export interface Observations {
  /** True if a comparison found a value of another type. */
  otherType: boolean
}

export type Matcher = (value: unknown, observed: Observations) => boolean

/** Maximum number of conditions in one filter: each is evaluated for every key that is read. */
const MAX_CONDITIONS = 1000
/** Maximum depth of nested conditions. */
const MAX_DEPTH = 32

/**
 * @param at position of the filter in the input, for errors.
 * @throws `INVALID_ARGUMENT`
 */
export function readFilter(filter: unknown, at: string): Matcher {
  return read(filter, at, { left: MAX_CONDITIONS, depth: 0 })
}

interface Budget {
  left: number
  depth: number
}

const FORMS = '{ path, and an operator }, { and: […] }, { or: […] } or { not: … }'

function read(filter: unknown, at: string, budget: Budget): Matcher {
  if (!isRecord(filter))
    throw invalidArgument(at, filter, typeof filter === 'string' ? `${FORMS}, as JSON` : FORMS)
  if (--budget.left < 0) throw invalidArgument(at, filter, `at most ${MAX_CONDITIONS} conditions`)
  if ('path' in filter) return readComparison(filter, at)
  const [name, ...others] = Object.keys(filter)
  if (others.length > 0 || !(name === 'and' || name === 'or' || name === 'not')) {
    const names = abridge(Object.keys(filter).join(', '))
    throw invalidArgument(at, names === '' ? 'an object' : `{ ${names} }`, FORMS, { described: true })
  }
  if (++budget.depth > MAX_DEPTH) throw invalidArgument(at, filter, `at most ${MAX_DEPTH} levels`)
  const matcher =
    name === 'not' ? not(read(filter[name], `${at}.not`, budget)) : group(name, filter[name], at, budget)
  budget.depth--
  return matcher
}

const not =
  (inner: Matcher): Matcher =>
  (value, observed) =>
    !inner(value, observed)

function group(name: 'and' | 'or', list: unknown, at: string, budget: Budget): Matcher {
  if (!Array.isArray(list)) throw invalidArgument(`${at}.${name}`, list, 'a list of conditions')
  const inner = list.map((condition, place) => read(condition, `${at}.${name}[${place}]`, budget))
  return name === 'and'
    ? (value, observed) => inner.every((matches) => matches(value, observed))
    : (value, observed) => inner.some((matches) => matches(value, observed))
}

/** A test for a field that exists. */
type Test = (field: unknown, observed: Observations) => boolean

const OPERATORS: Readonly<
  Record<Exclude<keyof Comparison, 'path' | 'exists'>, (operand: unknown, at: string) => Test>
> = {
  eq: (operand, at) => ofType(typeIn(operand, at), (field) => isEqual(field, operand)),
  ne: (operand, at) => {
    const type = typeIn(operand, at)
    return (field) => typeOf(field) !== type || !isEqual(field, operand)
  },
  lt: ordered((order) => order < 0),
  lte: ordered((order) => order <= 0),
  gt: ordered((order) => order > 0),
  gte: ordered((order) => order >= 0),
  in: oneOf,
  startsWith: (operand, at) => {
    if (typeof operand !== 'string') throw invalidArgument(at, operand, 'text')
    return ofType('text', (field) => (field as string).startsWith(operand))
  },
  has: (operand, at) => {
    const type = typeIn(operand, at)
    return ofType('array', (field) =>
      (field as readonly unknown[]).some((item) => typeOf(item) === type && isEqual(item, operand)),
    )
  },
}
const NAMES = [...Object.keys(OPERATORS), 'exists']

function readComparison(filter: Readonly<Record<string, unknown>>, at: string): Matcher {
  const { path, exists, ...operators } = filter
  const names = namesIn(path, `${at}.path`)
  const tests = Object.entries(operators).map(([name, operand]) => {
    if (!Object.hasOwn(OPERATORS, name))
      throw invalidArgument(at, name, `path and one of ${NAMES.join(', ')}`)
    return OPERATORS[name as keyof typeof OPERATORS](operand, `${at}.${name}`)
  })
  if ('exists' in filter && typeof exists !== 'boolean')
    throw invalidArgument(`${at}.exists`, exists, 'true or false')
  if (tests.length === 0 && !('exists' in filter))
    throw invalidArgument(at, 'only `path`', `also an operator: ${NAMES.join(', ')}`, { described: true })
  return (value, observed) => {
    const field = fieldAt(value, names)
    if (field === undefined) return exists === false && tests.length === 0
    return exists !== false && tests.every((test) => test(field, observed))
  }
}

function typeIn(operand: unknown, at: string): ValueType {
  const type = typeOf(operand)
  if (type === undefined || type === 'missing' || (type === 'object' && !isPlain(operand as object)))
    throw invalidArgument(at, operand, 'a value that the store supports')
  return type
}

/** A RegExp or an instance of a class equals nothing in the store, so `ne` would match everything. */
function isPlain(operand: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(operand)
  return prototype === null || Object.getPrototypeOf(prototype) === null
}

/** Matches only fields of this type. Null means that there is no value, so it does not count as another type. */
const ofType =
  (type: ValueType, test: (field: unknown) => boolean): Test =>
  (field, observed) => {
    if (typeOf(field) === type) return test(field)
    if (field !== null) observed.otherType = true
    return false
  }

function ordered(holds: (order: number) => boolean): (operand: unknown, at: string) => Test {
  return (operand, at) => {
    if (!isOrdered(operand)) throw invalidArgument(at, operand, 'a number, a bigint, text, a date or bytes')
    return ofType(typeOf(operand)!, (field) => isOrdered(field) && holds(compareValues(field, operand)))
  }
}

function oneOf(operand: unknown, at: string): Test {
  if (!Array.isArray(operand)) throw invalidArgument(at, operand, 'a list')
  const types = new Set(operand.map((choice, place) => typeIn(choice, `${at}[${place}]`)))
  // A set finds plain values quickly, and compares them like `eq`: NaN equals itself, -0 equals 0, 1 does not equal
  // 1n.
  const plain = new Set<unknown>(operand.filter((choice) => typeof choice !== 'object' || choice === null))
  const others = operand.filter((choice) => typeof choice === 'object' && choice !== null)
  if (others.length > MAX_CONDITIONS) throw invalidArgument(at, operand, `at most ${MAX_CONDITIONS} objects`)
  return (field, observed) => {
    if (plain.has(field)) return true
    const type = typeOf(field)!
    if (field !== null && types.size > 0 && !types.has(type)) observed.otherType = true
    return others.some((choice) => typeOf(choice) === type && isEqual(field, choice))
  }
}

const isRecord = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !Array.isArray(value) && typeOf(value) === 'object'
