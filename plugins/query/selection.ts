/** Validates a selection, and converts it to a range of keys and a test for records. */
import { isPromise, isRegExp } from 'node:util/types'
import { SELECTOR_LIMITS } from '../../engine/helpers/key-patterns.ts'
import {
  compareKeys,
  compileGlob,
  compileRegex,
  ConcordError,
  describe,
  invalidArgument,
  type Entry,
  type Key,
  type ScannedRecord,
} from '../../engine/plugin.ts'
import { readFilter, type Filter, type Matcher, type Observations } from './where.ts'

/**
 * Selects keys by their names and their values. A key matches if it satisfies all the fields that you give, so an empty
 * selection matches every key. Each string can have at most 2048 characters.
 */
export interface Selection<T = unknown> {
  /**
   * Matches keys that start with this text. Include the separator at the end, as in `users/`, because `users` alone
   * also matches `users-archive/`.
   */
  readonly prefix?: string
  /** Matches keys that end with this text. */
  readonly suffix?: string
  /** Matches keys that contain this text. */
  readonly contains?: string
  /**
   * Matches the whole key against a pattern such as `user:*:name`. A `*` stands for any run of characters, including
   * `/`. No other character has a special meaning.
   */
  readonly glob?: string
  /**
   * Matches keys in which this regular expression is found, at any position.
   *
   * - A string must use the RE2 syntax, and requires the package `re2js`. Matching then takes linear time. The string
   *   may have up to 500 characters. RE2 compiles it into a program, which may have up to 600 steps (`^.{1,255}$` needs
   *   513).
   * - A `RegExp` object runs as it is, but cannot be sent to another process or thread. So it does not work with
   *   `connect()`, or with the config option `shared` or `thread`.
   */
  readonly regex?: string | RegExp
  /** Another name for `regex`. */
  readonly pattern?: string | RegExp
  /**
   * Matches the keys from `from` to `to`, including both. Keys are compared by their UTF-8 bytes. The two keys do not
   * have to exist.
   */
  readonly range?: readonly [from: string, to: string]
  /**
   * Matches keys whose value satisfies a filter such as `{ path: 'age', gte: 18 }`, or for which your function returns
   * true. Like a `RegExp` object, a function cannot be sent to another process or thread.
   */
  readonly where?: Filter | ((value: T, entry: Entry<T>) => boolean)
}

/** A contiguous range of keys. */
export interface KeyBounds {
  /** The longest prefix that all of these keys share. */
  readonly prefix: string
  readonly from: string | undefined
  readonly to: string | undefined
}

export interface Selected extends KeyBounds {
  matches(record: ScannedRecord, observed: Observations): boolean
}

/** The input as declared by the operations, after validation of its types. */
export interface SelectionInput {
  readonly prefix?: string | undefined
  readonly suffix?: string | undefined
  readonly contains?: string | undefined
  readonly glob?: string | undefined
  readonly regex?: unknown
  readonly pattern?: unknown
  readonly range?: readonly string[] | undefined
  readonly where?: unknown
}

/** @throws `INVALID_ARGUMENT` - also for a text that is too long. */
export function boundsOf(input: SelectionInput): KeyBounds {
  checkLengths(input)
  const { range } = input
  const prefix = fixedPrefixOf(input)
  if (range === undefined) return { prefix, from: undefined, to: undefined }
  if (range.length !== 2) throw invalidArgument('range', range, 'two keys, the first and the last')
  const [from, to] = range as readonly [string, string]
  const shared = commonPrefix(from, to)
  return { prefix: shared.startsWith(prefix) ? shared : prefix, from, to }
}

/** The prefix, or the longer fixed start of the glob. */
export function fixedPrefixOf({ prefix = '', glob }: SelectionInput): string {
  if (glob === undefined) return prefix
  const { start } = compileGlob(glob)
  return start.startsWith(prefix) ? start : prefix
}

function checkLengths({ prefix, suffix, contains, glob, range = [] }: SelectionInput): void {
  checkLength('prefix', prefix)
  checkLength('suffix', suffix)
  checkLength('contains', contains)
  checkLength('glob', glob)
  checkLength('range[0]', range[0])
  checkLength('range[1]', range[1])
}

function checkLength(field: string, text = ''): void {
  const { length } = SELECTOR_LIMITS
  if (text.length > length)
    throw invalidArgument(field, `${text.length} characters`, `at most ${length}`, { described: true })
}

/** @throws `INVALID_ARGUMENT`, and `PLUGIN_FAILED` if a regular expression needs a package that is not installed. */
export async function readSelection(input: SelectionInput): Promise<Selected> {
  const { suffix = '', contains = '', glob, regex, pattern, where } = input
  const { prefix, from, to } = boundsOf(input)
  const keyTests: KeyTest[] = []
  if (suffix !== '') keyTests.push((key) => key.endsWith(suffix))
  if (contains !== '') keyTests.push((key) => key.includes(contains))
  if (glob === '') throw invalidArgument('glob', glob, 'a pattern for the whole key, such as "user:*:name"')
  const compiled = glob === undefined ? undefined : compileGlob(glob)
  if (compiled !== undefined) keyTests.push((key) => compiled.matches(key))
  if (regex !== undefined) keyTests.push(await readRegex(regex, 'regex'))
  if (pattern !== undefined) keyTests.push(await readRegex(pattern, 'pattern'))
  const valueTest = where === undefined ? undefined : readWhere(where)
  return {
    prefix,
    from,
    to,
    matches: (record, observed) =>
      keyTests.every((test) => test(record.key)) && (valueTest === undefined || valueTest(record, observed)),
  }
}

function readWhere(where: unknown): (record: ScannedRecord, observed: Observations) => boolean {
  if (typeof where === 'function') return (record) => satisfies(where as Predicate, record)
  const matches: Matcher = readFilter(where, 'where')
  return (record, observed) => matches(record.value, observed)
}

type Predicate = (value: unknown, entry: Entry) => unknown

/** An `async` function returns a promise, which is truthy and would match every key. */
function satisfies(where: Predicate, record: ScannedRecord): boolean {
  const entry = record.entry()
  const result = call(where, entry)
  if (typeof result === 'boolean') return result
  if (isPromise(result)) result.catch(() => undefined)
  // `describe` would suggest `await`, which cannot help here.
  const description = isPromise(result) ? 'a promise' : describe(result)
  const at = `where, for the key ${JSON.stringify(entry.key)}`
  throw invalidArgument(at, description, 'true or false, and not a promise', { described: true })
}

function call(where: Predicate, entry: Entry): unknown {
  try {
    return where(entry.value, entry)
  } catch (error) {
    const text = `where: the function threw an error for the key ${JSON.stringify(entry.key)}: ${String(error)}`
    throw new ConcordError('INVALID_ARGUMENT', text, {
      cause: error,
      details: { field: 'where', key: entry.key },
    })
  }
}

/** The common prefix of both, which every key between them also has. */
function commonPrefix(from: Key, to: Key): string {
  if (compareKeys(from, to) > 0) return ''
  let length = 0
  while (length < from.length && from[length] === to[length]) length++
  // Do not split a surrogate pair.
  const isHalf = /[\ud800-\udbff]/.test(from.charAt(length - 1))
  return from.slice(0, isHalf ? length - 1 : length)
}

/** Whether a key is selected. */
type KeyTest = (key: string) => boolean

/** @throws `INVALID_ARGUMENT`, and `PLUGIN_FAILED` if re2js is needed and not installed. */
export async function readRegex(regex: unknown, field: 'pattern' | 'regex'): Promise<KeyTest> {
  const compiled = await compileRegex(regex, {
    user: `plugin "query": a ${field} as text`,
    refuse: (expected) => {
      throw invalidArgument(field, regex, expected)
    },
  })
  return (key) => compiled.matches(key)
}

/**
 * Whether text that is read as a regular expression was evidently written as a glob, such as `tmp/*`: it has no anchor,
 * escape, group, alternative or `+`, and a `*` that repeats a single literal character, or nothing.
 */
export function looksLikeGlob(pattern: string): boolean {
  const withoutClasses = pattern.replaceAll(/\[[^\]]*\]/g, '.')
  return !/[$()+\\^|]/.test(withoutClasses) && /(?:^|[^.])\*/.test(withoutClasses)
}

/**
 * An expression that matches all of these is taken to match every key. None has a line break, because `^.*$` is meant
 * to match everything. The long one comes last: a `RegExp` may backtrack on it.
 */
const SAMPLE_KEYS: readonly string[] = [
  ...Array.from({ length: 95 }, (_, n) => String.fromCodePoint(32 + n)),
  'é',
  '語',
  '😀',
  'ab',
  'a/1',
  'Users/Ada Lovelace:profile.json',
  'k'.repeat(1024),
]

/** Whether a regular expression selects every key, as `.*`, `t*` and `a|` do. */
export function matchesEveryKey(regex: unknown, test: KeyTest): boolean {
  // A negative look-around excludes keys that no sample resembles.
  if (isRegExp(regex) && /\(\?<?!/.test(regex.source)) return false
  return SAMPLE_KEYS.every(test)
}
