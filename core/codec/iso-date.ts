/**
 * Dates in JSON: ISO 8601 with a time and an offset. `Date.parse` accepts too much: text that is not a date ("version
 * 2"), days that do not exist, which it moves to the next month, and times without an offset, which it reads in the
 * time zone of the process.
 */

const ISO_DATE =
  /^((?:\d{4}|[+-]\d{6})-(\d\d)-(\d\d))[T ](\d\d:\d\d)(?::(\d\d(?:[.,]\d+)?))?(?:(Z)|([+-]\d\d)(?::?(\d\d))?)$/i

/**
 * Parses a date in ISO 8601 form.
 *
 * Undefined for any other text, and for a date that does not exist.
 */
export function dateIn(text: string): Date | undefined {
  const [, day = '', month, dayOfMonth, minutes = '', seconds = '00', z, hours = '+00', rest = '00'] =
    ISO_DATE.exec(text) ?? []
  const start = new Date(`${day}T00:00:00Z`)
  const exists = start.getUTCMonth() + 1 === Number(month) && start.getUTCDate() === Number(dayOfMonth)
  if (!exists) return undefined
  const offset = z === undefined ? `${hours}:${rest}` : 'Z'
  const date = new Date(`${day}T${minutes}:${seconds.replace(',', '.')}${offset}`)
  return Number.isNaN(date.getTime()) ? undefined : date
}
