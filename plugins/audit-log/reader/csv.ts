/**
 * Entries as CSV (RFC 4180), for spreadsheets. Texts that a spreadsheet would evaluate as a formula, or convert to a
 * number or a date, are prefixed with an apostrophe; numbers remain numbers.
 */
import { escapeLine } from '../../../engine/helpers/control-characters.ts'
import type { AuditEntry } from '../methods.ts'

const COLUMNS = [
  'timestamp',
  'operation',
  'result',
  'code',
  'outcome',
  'user',
  'on_behalf_of',
  'on_behalf_of_hash',
  'via',
  'within',
  'target',
  'node',
  'key',
  'key_hash',
  'keys',
  'key_hashes',
  'revision',
  'has_ttl',
  'trace_id',
  'span_id',
  'metadata',
  'event_id',
  'seq',
  'hash',
  // New columns go last, because readers may address columns by their position.
  'ttl_seconds',
  'compressed',
] as const satisfies readonly (keyof AuditEntry)[]

const FORMULA = /^\s*[=+\-@＝＋－＠]/
/**
 * Where the decimal sign is a comma, a spreadsheet splits at semicolons. Quotes do not prevent that, since they are then
 * not at the start of a cell.
 */
const FORMULA_AFTER_SEMICOLON = /;(?=[\s"]*[=+\-@＝＋－＠])/g

/** Texts that a spreadsheet converts: 0042 to 42, 1/2 to a date, an id such as 12345e67 to a huge number. */
const CONVERTED = [
  /^(?=\P{Nd}*\p{Nd})[\s\p{Nd}\p{Sc}.,:/()%'’+年月日년월일-]+(?:e[+-]?\d+)?(?:[ap]m)?$/iu,
  /^\d{4}-\d\d-\d\dt[\d:.]+(?:z|[+-][\d:]+)?$/i,
  /^(?:true|wahr|vrai|verdadero|verdadeiro|vero|waar|sant?|sann|sand|tosi|prawda|pravda|igaz|doğru|истина)$/iu,
  /^(?:false|falsch|faux|falso|onwaar|falskt?|usann|epätosi|fałsz|nepravda|hamis|yanl[ıi]ş|ложь)$/iu,
]

/** A word next to a number, which is a date if the word is a month: 5 Mar, 3. Mär. */
const WORD_WITH_NUMBER = /^(?=\D*\d)[\s\d.,/-]*(\p{L}+)[\s\d.,:/-]*$/u
const LANGUAGES = 'en en-GB de fr es pt it nl sv da nb fi pl cs hu ro el tr ru uk id'.split(' ')
let months: ReadonlySet<string> | undefined

function monthNames(): Set<string> {
  const formats = LANGUAGES.flatMap((language) =>
    (['long', 'short'] as const).map(
      (month) => new Intl.DateTimeFormat(language, { month, timeZone: 'UTC' }),
    ),
  )
  const names = formats.flatMap((format) =>
    Array.from({ length: 12 }, (_, month) => format.format(Date.UTC(2000, month))),
  )
  return new Set(names.map((name) => name.toLowerCase().replace('.', '')))
}

function isConverted(text: string): boolean {
  if (CONVERTED.some((converted) => converted.test(text))) return true
  const word = WORD_WITH_NUMBER.exec(text)?.[1]
  return word !== undefined && (months ??= monthNames()).has(word.toLowerCase())
}

/** Excel reads a file as UTF-8 only if it starts with this character. */
const BYTE_ORDER_MARK = '\ufeff'

export const CSV_HEADER = `${BYTE_ORDER_MARK}${COLUMNS.join(',')}\r\n`

export const csvOf = (entry: AuditEntry): string =>
  `${COLUMNS.map((column) => (column === 'timestamp' ? entry.timestamp : cellOf(entry[column]))).join(',')}\r\n`

function cellOf(value: unknown): string {
  if (value === undefined || value === null) return ''
  if (typeof value === 'number') return String(value)
  const text = escapeLine(typeof value === 'string' ? value : JSON.stringify(value))
  const mark = FORMULA.test(text) || isConverted(text) ? "'" : ''
  const safe = mark + text.replace(FORMULA_AFTER_SEMICOLON, ";'")
  return /[",;]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe
}
