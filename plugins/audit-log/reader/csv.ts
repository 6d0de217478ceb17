/**
 * Entries as CSV (RFC 4180), for spreadsheets. Texts that a spreadsheet would evaluate as a formula, or convert to a
 * number or a date, are prefixed with an apostrophe; numbers remain numbers.
 */
import type { AuditEntry } from '../methods.ts'
import { onOneLine } from '../text.ts'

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
] as const satisfies readonly (keyof AuditEntry)[]

const FORMULA = /^\s*[=+\-@＝＋－＠]/

/** A month, as spreadsheets recognize it next to a number. */
const MONTH =
  '(?:jan(?:uary)?|feb(?:ruary)?|mar(?:ch)?|apr(?:il)?|may|june?|july?|aug(?:ust)?|sept?(?:ember)?|oct(?:ober)?|nov(?:ember)?|dec(?:ember)?)'

/** Texts that a spreadsheet converts: 0042 to 42, 1/2 and 5 Mar to dates, an id such as 12345e67 to a huge number. */
const CONVERTED = [
  /^(?=\D*\d)[\s\d.,:/()%$€£¥+-]+(?:e[+-]?\d+)?(?:[ap]m)?$/i,
  new RegExp(`^(?=\\D*\\d)[\\s\\d.,/-]*${MONTH}[\\s\\d.,:/-]*$`, 'i'),
  /^\d{4}-\d\d-\d\dt[\d:.]+(?:z|[+-][\d:]+)?$/i,
  /^(?:true|false)$/i,
]

/** Excel reads a file as UTF-8 only if it starts with this character. */
const BYTE_ORDER_MARK = '\ufeff'

export const CSV_HEADER = `${BYTE_ORDER_MARK}${COLUMNS.join(',')}\r\n`

export const csvOf = (entry: AuditEntry): string =>
  `${COLUMNS.map((column) => (column === 'timestamp' ? entry.timestamp : cellOf(entry[column]))).join(',')}\r\n`

function cellOf(value: unknown): string {
  if (value === undefined || value === null) return ''
  if (typeof value === 'number') return String(value)
  const text = onOneLine(typeof value === 'string' ? value : JSON.stringify(value))
  const isText = !FORMULA.test(text) && !CONVERTED.some((converted) => converted.test(text))
  const safe = isText ? text : `'${text}`
  return /[",]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe
}
