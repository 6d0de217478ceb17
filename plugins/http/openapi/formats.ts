/** What `format` means in the schemas of routes: the formats that are checked, and those that only describe a value. */
import { isIPv4, isIPv6 } from 'node:net'
import type { Format } from 'ajv'

const DATE = /^\d{4}-\d\d-\d\d$/
const DATE_TIME =
  /^(\d{4}-\d\d-\d\d)T([01]\d|2[0-3]):[0-5]\d:([0-5]\d|60)(\.\d+)?(Z|[+-]([01]\d|2[0-3]):[0-5]\d)$/i

/** A day that the month has: `Date` takes the 30th of February for the 1st or 2nd of March. */
function isDate(text: string): boolean {
  if (!DATE.test(text)) return false
  const date = new Date(`${text}T00:00:00Z`)
  return !Number.isNaN(date.getTime()) && date.toISOString().startsWith(text)
}

const isInteger = (bits: number) => (found: number) =>
  Number.isInteger(found) && Math.abs(found) <= 2 ** (bits - 1)

export const FORMATS: Readonly<Record<string, Format>> = {
  date: isDate,
  'date-time': (text: string) => isDate(DATE_TIME.exec(text)?.[1] ?? ''),
  email: /^[^\s@]+@[^\s@]+$/,
  hostname: /^(?=.{1,253}$)[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(\.[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)*$/i,
  ipv4: isIPv4,
  ipv6: isIPv6,
  uri: (text: string) => /^[a-z][a-z0-9+.-]*:/i.test(text) && URL.canParse(text),
  uuid: /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i,
  int32: { type: 'number', validate: isInteger(32) },
  int64: { type: 'number', validate: isInteger(64) },
  // They say how a value is stored or shown, and exclude none.
  float: true,
  double: true,
  byte: true,
  binary: true,
  password: true,
}
