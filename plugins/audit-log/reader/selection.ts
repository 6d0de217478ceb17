/** Applies the filters of `query` and `export`. */
import { isDate } from 'node:util/types'
import { ConcordError, dateIn, describe, invalidArgument, quote } from '../../../engine/plugin.ts'
import { type LogFile, dayOf } from '../files.ts'
import type { AuditEntry, AuditFilter } from '../methods.ts'
import { PSEUDONYM_KEY, isPseudonym, type Pseudonyms } from '../pseudonyms.ts'
import { jsonOf } from '../text.ts'

const DAY_MS = 86_400_000
/** Later days have a year with a sign, and do not sort as text. */
const LAST_DAY_MS = Date.UTC(9999, 11, 30)

export interface Selection {
  /** False if the file cannot contain a matching entry. */
  mayHave(file: LogFile): boolean
  /** Returns the entry if it matches. Invalid JSON never matches. */
  pick(line: string): AuditEntry | undefined
  /**
   * To be called if no entry matched.
   *
   * @throws `INVALID_ARGUMENT` - the reason may be that the key of the pseudonyms is missing.
   */
  checkNoMatches(): void
}

/**
 * @param pseudonyms undefined if their key is missing: then only keys and users in plain text are found.
 * @throws `INVALID_ARGUMENT` - `from` or `to` is not a valid time.
 */
export function selectionOf(filter: AuditFilter, pseudonyms: Pseudonyms | undefined): Selection {
  const from = timeOf('from', filter.from, -8.64e15)
  const to = timeOf('to', filter.to, 8.64e15)
  const { operation, result, user, key } = filter
  const userHashes = hashesOf(user, pseudonyms)
  const keyHashes = hashesOf(key, pseudonyms)
  const isOf = (text: string, wanted: readonly string[], texts: Texts, hashes: Texts): boolean =>
    texts.includes(text) ||
    wanted.some((start) => hashes.some((hash) => typeof hash === 'string' && hash.startsWith(start)))
  /** The filter that could not be applied to pseudonyms. */
  let hidden: 'key' | 'user' | undefined
  const isWanted = (entry: AuditEntry): boolean => {
    const at = Date.parse(entry.timestamp)
    if (!(at >= from && at <= to)) return false
    if (operation !== undefined && entry.operation !== operation) return false
    if (result !== undefined && entry.result !== result) return false
    const persons = [entry.user, entry.on_behalf_of]
    const isToken = entry.user === `token:${user}`
    if (user !== undefined && !isToken && !isOf(user, userHashes, persons, [entry.on_behalf_of_hash])) {
      if (userHashes.length === 0 && entry.on_behalf_of_hash !== undefined && !user.startsWith('token:'))
        hidden = 'user'
      return false
    }
    const { keys = [], key_hashes: hashes = [] } = entry
    if (key === undefined || isOf(key, keyHashes, [entry.key, ...keys], [entry.key_hash, ...hashes]))
      return true
    if (keyHashes.length === 0 && (entry.key_hash !== undefined || hashes.length > 0)) hidden = 'key'
    return false
  }
  // Most lines do not match, and this check avoids parsing them.
  const operationText = operation === undefined ? '' : `"operation":${jsonOf(operation)}`
  // A file contains no entries from after its day. It may contain earlier ones if the clock was set back, presumably by
  // less than a day.
  const firstDay = from > 0 ? dayOf(from) : ''
  const lastDay = to < LAST_DAY_MS ? dayOf(to + DAY_MS) : '9'
  return {
    mayHave: ({ day }) => day >= firstDay && day <= lastDay,
    pick: (line) => {
      if (!line.includes(operationText)) return undefined
      const entry = entryIn(line)
      return entry !== undefined && isWanted(entry) ? entry : undefined
    },
    checkNoMatches: () => {
      if (hidden === undefined) return
      const text = `${hidden}: the log contains pseudonyms, and the file ${PSEUDONYM_KEY}, which is needed to search for them, is missing`
      throw new ConcordError('INVALID_ARGUMENT', text, { details: { field: hidden } })
    },
  }
}

type Texts = readonly (string | undefined)[]

/** The beginnings of the pseudonyms that a filter finds: its own pseudonym, and the filter itself if it is one. */
function hashesOf(text: string | undefined, pseudonyms: Pseudonyms | undefined): string[] {
  if (text === undefined) return []
  return [...(pseudonyms ? [pseudonyms.of(text)] : []), ...(isPseudonym(text) ? [text] : [])]
}

/** @param found a description of the value. The audit log's errors have only the field in their details. */
export const invalidField = (field: string, found: string, expected: string): ConcordError =>
  invalidArgument(field, found, expected, { described: true, details: { field } })

export function entryIn(line: string): AuditEntry | undefined {
  try {
    const found: unknown = JSON.parse(line)
    return typeof found === 'object' && found !== null ? (found as AuditEntry) : undefined
  } catch {
    return undefined
  }
}

const A_TIME = 'a time such as 2026-01-31T09:00:00Z'
const TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[+-]\d\d:\d\d)?)?$/

/** Without an offset, the time is in UTC, as in the entries: the reader and the node may be in different time zones. */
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
 * For filters that people type: `--from 2026-01-31 --to 2026-01-31` would look as if nothing had happened on that day.
 * Programs get no entries for such a period.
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
