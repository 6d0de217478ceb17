/**
 * Decides which entries of the audit log match the filter of a `query` or an `export`. The log consists of files that
 * are named after a day (UTC), and each line is one entry in JSON. A log can be large, so files and lines that cannot
 * match are skipped without being parsed.
 *
 * Searching for a store key or a user name takes an extra step, because entries normally contain only a pseudonym of
 * such a text. A pseudonym, such as `keyed:3fa9…`, is a hash of the text and a secret. The secret is a file in the
 * log's directory. So the filter `{ key: 'cart/7' }` matches an entry whose `key` is 'cart/7', and also an entry whose
 * `key_hash` is the pseudonym of 'cart/7'.
 *
 * The entry of a restore does not list the keys that it has replaced. So the same filter also matches a restore of all
 * keys, and a restore of a prefix such as 'cart/'.
 */
import { isDate } from 'node:util/types'
import { ConcordError, dateIn, describe, invalidArgument, quote } from '../../../engine/plugin.ts'
import { type LogFile, dayOf } from '../files.ts'
import type { AuditEntry, AuditFilter } from '../methods.ts'
import { PSEUDONYM_KEY, isPseudonym, type Pseudonyms } from '../pseudonyms.ts'
import { hasKeyAsTarget } from '../targets.ts'
import { jsonOf } from '../text.ts'
import { MAX_LENGTH } from '../writer/batch.ts'
import { linesFromEnd, linesOf } from './read-lines.ts'

/** The upper bound for comparing times as text. A time after the year 9999 begins with '+', which sorts before digits. */
const LAST_TIME_MS = Date.UTC(9999, 11, 30)
const TIMESTAMP = '"timestamp":"'
/**
 * The entries of one file lie within two days of each other, because the writer otherwise begins a new file. Files of
 * 0.1.4 lack that bound. A search misses their entries if the clock went back by days, and returned within one file.
 */
const SPAN_OF_FILE_MS = 2 * 86_400_000

/** Returns the timestamp of a line, without parsing the line. */
function timeTextIn(line: string): string {
  const start = line.indexOf(TIMESTAMP) + TIMESTAMP.length
  return line.slice(start, line.indexOf('"', start))
}

/** Whether both the first and the last entry of a file are later than `timeMs`. False if either is unreadable. */
async function endsAreAfter({ path }: LogFile, timeMs: number): Promise<boolean> {
  const isAfter = (line = ''): boolean => Date.parse(timeTextIn(line)) > timeMs
  for await (const { lines } of linesOf(path)) {
    if (!isAfter(lines[0])) return false
    break
  }
  for await (const [last] of linesFromEnd(path)) return isAfter(last)
  return false
}

export interface Selection {
  /** False if the file cannot contain a matching entry. */
  mayHave(file: LogFile): Promise<boolean>
  /** Returns the entry if it matches. Invalid JSON never matches. */
  pick(line: string): AuditEntry | undefined
  /**
   * Call this at the end of the log. Without the secret, a result that is empty or has only restores can be misleading,
   * because the wanted entries may be hidden behind pseudonyms.
   *
   * @throws `INVALID_ARGUMENT` - the result is of that kind, and `pick` has rejected an entry with a pseudonym that it
   *   could not compare with the filter.
   */
  checkResult(): void
}

/**
 * Prepares a filter for one search of the log.
 *
 * @param pseudonyms computes pseudonyms. Undefined if the secret is missing. A key or user is then found only where the
 *   log has it in plain text, or if the filter itself gives the pseudonym.
 * @throws `INVALID_ARGUMENT` - `from` or `to` is not a valid time.
 */
export function selectionOf(filter: AuditFilter, pseudonyms: Pseudonyms | undefined): Selection {
  const from = timeOf('from', filter.from, -8.64e15)
  const to = timeOf('to', filter.to, 8.64e15)
  const { operation, result, user, key } = filter
  const userHashes = hashesOf(user, pseudonyms)
  const keyHashes = hashesOf(key, pseudonyms)
  /**
   * Whether an entry names the key or user that the filter asks for.
   *
   * @param text the key or user in the filter.
   * @param wanted the pseudonyms, or beginnings of pseudonyms, that match `text`.
   * @param texts the entry's fields in plain text.
   * @param hashes the entry's pseudonyms.
   */
  const isNamed = (text: string, wanted: readonly string[], texts: Texts, hashes: Texts): boolean =>
    texts.includes(text) ||
    wanted.some((start) => hashes.some((hash) => typeof hash === 'string' && hash.startsWith(start)))
  /** The field of the filter that could not be compared with an entry's pseudonym, because the secret is missing. */
  let hidden: 'key' | 'user' | undefined
  /** Whether an entry has matched for another reason than being a restore of the key. */
  let hasDirectMatch = false
  const isRestoreOfKey = restoresOf(key, pseudonyms)
  const isWanted = (entry: AuditEntry): boolean => {
    const at = Date.parse(entry.timestamp)
    if (!(at >= from && at <= to)) return false
    if (operation !== undefined && entry.operation !== operation) return false
    if (result !== undefined && entry.result !== result) return false
    // An entry can name two users. `user` is the caller, normally as `token:ID`, and the filter may give just the ID or
    // the token's name. `on_behalf_of` is the person for whom the application acted. Only that person gets a pseudonym.
    const persons = [entry.user, entry.token_name, entry.on_behalf_of]
    const isToken = entry.user === `token:${user}`
    if (user !== undefined && !isToken && !isNamed(user, userHashes, persons, [entry.on_behalf_of_hash])) {
      if (userHashes.length === 0 && entry.on_behalf_of_hash !== undefined && !user.startsWith('token:'))
        hidden = 'user'
      return false
    }
    if (key !== undefined && !namesKey(entry, key)) return isRestoreOfKey(entry)
    hasDirectMatch = true
    return true
  }
  const namesKey = (entry: AuditEntry, wantedKey: string): boolean => {
    const keys = [entry.key, entry.prefix, ...(entry.keys ?? [])]
    const hashes = [entry.key_hash, entry.prefix_hash, ...(entry.key_hashes ?? [])]
    if (isNamed(wantedKey, keyHashes, keys, hashes)) return true
    if (entry.target === wantedKey && hasKeyAsTarget(entry.operation)) return true
    if (keyHashes.length === 0 && hashes.some((hash) => hash !== undefined)) hidden = 'key'
    return false
  }
  // If the filter names an operation, a matching line contains this text. Checking that avoids parsing most lines.
  const operationText = operation === undefined ? '' : `"operation":${jsonOf(operation)}`
  // A file has no entries that are later than its own day, so the files before the day of `from` are skipped. The name
  // of a file after `to` proves nothing, because its entries may be from a clock that was set back.
  const firstDay = from > 0 ? dayOf(from) : ''
  // Timestamps are compared as text, which avoids parsing the lines after `to`. '9' stands for "no bound".
  const lastTime = to < LAST_TIME_MS ? new Date(to).toISOString() : '9'
  return {
    mayHave: async (file) => {
      if (file.day < firstDay) return false
      return file.day <= lastTime || !(await endsAreAfter(file, to + SPAN_OF_FILE_MS))
    },
    pick: (line) => {
      if (!line.includes(operationText) || timeTextIn(line) > lastTime) return undefined
      const entry = entryIn(line)
      return entry !== undefined && isWanted(entry) ? entry : undefined
    },
    checkResult: () => {
      if (hasDirectMatch || hidden === undefined) return
      const text = `${hidden}: the log contains pseudonyms, and the file ${PSEUDONYM_KEY}, which is needed to search for them, is missing`
      throw new ConcordError('INVALID_ARGUMENT', text, { details: { field: hidden } })
    },
  }
}

type Texts = readonly (string | undefined)[]

/**
 * Returns a test for the entries of restores that have replaced `key`, or may have. If `key` is a pseudonym, its
 * prefixes are unknown, so only restores of all keys pass.
 */
function restoresOf(key = '', pseudonyms: Pseudonyms | undefined): (entry: AuditEntry) => boolean {
  let prefixHashes: ReadonlySet<string | undefined> | undefined
  return ({ operation, within, dry_run: isDryRun, result, outcome, prefix = '', prefix_hash: hash }) => {
    if (operation !== 'backup.restore' || within === 'audit.log' || isDryRun === true) return false
    if (result === 'error' && outcome !== 'unknown') return false
    if (hash === undefined) return key.startsWith(prefix)
    prefixHashes ??= new Set(prefixesOf(key).map((text) => pseudonyms?.of(text)))
    return prefixHashes.has(hash)
  }
}

/** For 'abc', returns 'a', 'ab' and 'abc'. Leaves out the prefixes that are too long for an entry. */
const prefixesOf = (key: string): string[] =>
  Array.from({ length: Math.min(key.length, MAX_LENGTH) }, (_, at) => key.slice(0, at + 1))

/**
 * Returns the strings with which a matching pseudonym begins. `text` is the key or the user in a filter. The list has
 * up to two items:
 * - The pseudonym of `text`, if the secret is available.
 * - `text` itself, if it already is a pseudonym or the beginning of one.
 */
function hashesOf(text: string | undefined, pseudonyms: Pseudonyms | undefined): string[] {
  if (text === undefined) return []
  return [...(pseudonyms ? [pseudonyms.of(text)] : []), ...(isPseudonym(text) ? [text] : [])]
}

/**
 * Creates the `INVALID_ARGUMENT` error for a field. The audit log's errors have only the field's name in their details.
 *
 * @param description a description of the invalid value.
 */
export const invalidField = (field: string, description: string, expected: string): ConcordError =>
  invalidArgument(field, description, expected, { described: true, details: { field } })

/** Parses a line of the log. Returns undefined if the line is not a JSON object. */
export function entryIn(line: string): AuditEntry | undefined {
  try {
    const value: unknown = JSON.parse(line)
    return typeof value === 'object' && value !== null ? (value as AuditEntry) : undefined
  } catch {
    return undefined
  }
}

const A_TIME = 'a time such as 2026-01-31T09:00:00Z'
const TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[+-]\d\d:\d\d)?)?$/

/**
 * Converts `from` or `to` to milliseconds since 1970, or returns `none` if the field is not set. A date without a time
 * means the start of that day. A time without an offset is in UTC, like the times in the entries, because the reader
 * and the node may be in different time zones.
 */
function timeOf(field: string, text: unknown, none: number): number {
  if (text === undefined) return none
  if (isDate(text) && !Number.isNaN(text.getTime())) return text.getTime()
  if (typeof text !== 'string')
    throw invalidField(field, isDate(text) ? 'an invalid Date' : describe(text), `a Date, or ${A_TIME}`)
  const [, day, time = '00:00', offset = 'Z'] = TIME.exec(text) ?? []
  const at = dateIn(`${day}T${time}${offset}`)
  if (at !== undefined) return at.getTime()
  throw invalidField(field, quote(text), A_TIME)
}

/**
 * Refuses an empty period in a filter that a person has typed on the command line. For example, in `--from 2026-01-31
 * --to 2026-01-31` both dates mean the start of that day. The empty result would look as if nothing had happened all
 * day. Filters from programs are not checked in this way.
 *
 * @throws `INVALID_ARGUMENT` - `from` or `to` is not a valid time, or the period between them is empty.
 */
export function checkPeriod(filter: AuditFilter): void {
  const from = timeOf('from', filter.from, -8.64e15)
  const to = timeOf('to', filter.to, 8.64e15)
  const { to: text = '' } = filter
  const isDay = typeof text === 'string' && !text.includes(':')
  if (from < to || (from === to && !isDay)) return
  const meant = isDay ? ', the start of that day' : ''
  throw invalidField('to', JSON.stringify(text) + meant, `a time after ${new Date(from).toISOString()}`)
}
