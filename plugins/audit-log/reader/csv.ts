/**
 * Formats entries of the audit log as CSV (RFC 4180) that is safe to open in a spreadsheet.
 *
 * Entries contain texts that callers have chosen, such as keys, and a spreadsheet does not show every text as it is. It
 * evaluates `=1+1` as a formula, which an attacker could exploit. It also converts `0042` to the number 42, and `1/2`
 * to a date. So such texts get an apostrophe in front, which makes the spreadsheet treat them as text. Real numbers and
 * the column `timestamp` are written unchanged.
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
  'prefix',
  'prefix_hash',
  'dry_run',
  'unchanged',
  'token_name',
] as const satisfies readonly (keyof AuditEntry)[]

/**
 * Matches a semicolon that is followed by a formula, as in `a;=1+1`. In countries with a decimal comma, a spreadsheet
 * splits rows at semicolons instead of commas, so the formula would begin a cell of its own.
 *
 * Quoting the text does not help. Such a spreadsheet sees the quote in `put,"a;=1+1"` in the middle of a cell, and it
 * respects quotes only at the start of a cell.
 */
const FORMULA_AFTER_SEMICOLON = /;(?=[\s"]*[=+\-@＝＋－＠])/g

/** Patterns for the texts that a spreadsheet evaluates, or converts to another type. */
const CONVERSIONS = [
  // Formulas. The last four signs are the full-width forms of the first four.
  /^\s*[=+\-@＝＋－＠]/,
  // Numbers, amounts, dates and times, such as 0042, $5, 1/2 and 9:30pm. Also an id such as 12345e67, which would
  // become a huge number.
  /^(?=\P{Nd}*\p{Nd})[\s\p{Nd}\p{Sc}.,:/()%'’+年月日년월일-]+(?:e[+-]?\d+)?(?:[ap]m)?$/iu,
  // ISO timestamps.
  /^\d{4}-\d\d-\d\dt[\d:.]+(?:z|[+-][\d:]+)?$/i,
  // The words for true and false in various languages.
  /^(?:true|wahr|vrai|verdadero|verdadeiro|vero|waar|sant?|sann|sand|tosi|prawda|pravda|igaz|doğru|истина)$/iu,
  /^(?:false|falsch|faux|falso|onwaar|falskt?|usann|epätosi|fałsz|nepravda|hamis|yanl[ıi]ş|ложь)$/iu,
]
/** All of them as one pattern, because every cell of an export is tested. */
const CONVERTED = new RegExp(CONVERSIONS.map(({ source }) => source).join('|'), 'iu')

/** Matches one word next to a number, and captures the word. If it is a month, the text is a date: 5 Mar, 3. Mär. */
const WORD_WITH_NUMBER = /^(?=\D*\d)[\s\d.,/-]*(\p{L}+)[\s\d.,:/-]*$/u
const LANGUAGES = 'en en-GB de fr es pt it nl sv da nb fi pl cs hu ro el tr ru uk id'.split(' ')
let months: ReadonlySet<string> | undefined

/** Returns the long and short names of the months in all `LANGUAGES`, in lower case and without a dot. */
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

/** Whether a spreadsheet might take this text for a formula, a number, a date or a boolean. */
function isConverted(text: string): boolean {
  if (CONVERTED.test(text)) return true
  const word = WORD_WITH_NUMBER.exec(text)?.[1]
  return word !== undefined && (months ??= monthNames()).has(word.toLowerCase())
}

/** Excel reads a file as UTF-8 only if it starts with this character. */
const BYTE_ORDER_MARK = '\ufeff'

export const CSV_HEADER = `${BYTE_ORDER_MARK}${COLUMNS.join(',')}\r\n`

/** Returns the row for one entry, including its line end. */
export const csvOf = (entry: AuditEntry): string =>
  `${COLUMNS.map((column) => (column === 'timestamp' ? entry.timestamp : cellOf(entry[column]))).join(',')}\r\n`

/** Formats one cell. Lists and objects become JSON, and control characters such as line breaks become `\uXXXX`. */
function cellOf(value: unknown): string {
  if (value === undefined || value === null) return ''
  if (typeof value === 'number') return String(value)
  const text = escapeLine(typeof value === 'string' ? value : JSON.stringify(value))
  const marked = isConverted(text) ? `'${text}` : text
  if (!/[",;]/.test(text)) return marked
  return `"${marked.replace(FORMULA_AFTER_SEMICOLON, ";'").replaceAll('"', '""')}"`
}
