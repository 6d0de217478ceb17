/** Numbers, sizes and times as text. */

export const count = (value: number): string => value.toLocaleString('en-US')

/** At most three significant digits. */
export const rounded = (value: number): string =>
  value.toLocaleString('en-US', { maximumSignificantDigits: 3 })

export function bytes(value: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10))
  return `${rounded(value / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]!}`
}

/** `0.25 ms`, `12 s`, `5 min`, `3 h`, `2 d`. */
export function duration(ms: number): string {
  if (ms < 1000) return `${rounded(ms)} ms`
  if (ms < 120_000) return `${Math.round(ms / 1000)} s`
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${count(Math.round(ms / 86_400_000))} d`
}

/** `2026-01-31 14:05:09`, in the browser's time zone. */
export const localTime = (time: string | number): string => new Date(time).toLocaleString('sv-SE')

/** The browser's time zone at that time: `UTC`, `UTC-8`, `UTC+5:30`. */
export function zoneAt(time: string | number): string {
  const offset = -Math.round(new Date(time).getTimezoneOffset())
  if (offset === 0) return 'UTC'
  const [hours, minutes] = [Math.floor(Math.abs(offset) / 60), Math.abs(offset) % 60]
  return `UTC${offset > 0 ? '+' : '-'}${hours}${minutes > 0 ? `:${String(minutes).padStart(2, '0')}` : ''}`
}

/** A message of the node as a sentence. A name at its start, such as that of a field, keeps its case. */
export const sentence = (message: string): string =>
  message
    .replace(/^(?:the|this|an?|no) /, (word) => word[0]!.toUpperCase() + word.slice(1))
    .replace(/[^.)]$/, '$&.')

const EXCERPT_LENGTH = 160

/** The beginning of a string, or of the JSON of another value. */
export function excerpt(value: unknown): string {
  const text = typeof value === 'string' ? value : JSON.stringify(value)
  return text.length > EXCERPT_LENGTH ? `${text.slice(0, EXCERPT_LENGTH).toWellFormed()}…` : text
}
