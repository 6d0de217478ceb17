/** Durations as text: `500ms`, `30s`, `5m`, `2h`, `7d`; without a unit they are in seconds. */
const UNITS: Readonly<Record<string, number>> = { ms: 0.001, s: 1, m: 60, h: 3600, d: 86_400 }

/** A hundred years: a longer TTL is certainly a mistake of units. */
export const MAX_TTL_SECONDS = 3_155_760_000

/** The duration in seconds, or undefined unless the text is a positive duration such as `30`, `500ms` or `1.5h`. */
export function secondsIn(text: string): number | undefined {
  const [, number, unit = 's'] = /^(\d+(?:\.\d+)?)(ms|s|m|h|d)?$/.exec(text) ?? []
  const found = number === undefined ? 0 : Number(number) * UNITS[unit]!
  return found > 0 ? found : undefined
}

/**
 * A sentence for the end of an error message that says how to write a text as the expected number. Empty unless the
 * text is a number or a duration in quotes.
 */
export function numberHint(found: unknown, unit: 'seconds' | 'milliseconds' | undefined): string {
  if (typeof found !== 'string') return ''
  const text = found.trim().toLowerCase()
  if (/^\d{1,3}(?:[_,' ]\d{3})+$/.test(text)) return ` Write ${text.replaceAll(/\D/g, '')}.`
  if (/^\d+(?:\.\d+)?$/.test(text)) return ` Write ${Number(text)}, without quotes.`
  const seconds = unit === undefined ? undefined : secondsIn(text.replace(/\s+/, ''))
  if (seconds === undefined) return ''
  const number = unit === 'seconds' ? seconds : seconds * 1000
  return ` Write ${Number(number.toPrecision(12))}.`
}
