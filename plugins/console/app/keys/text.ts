/** Keys and values as text. Values are in the tagged JSON of the HTTP API, which expresses every type exactly. */

import { isChangedNumber } from '../../../../engine/helpers/typed-number.ts'

export const FORMATS = { json: 'JSON', string: 'String', crlf: 'String with CRLF' } as const
export type Format = keyof typeof FORMATS

/** A text area turns every line break into LF. Strings that it would damage, or show incompletely, are edited as JSON. */
export function formatOf(value: unknown): Format {
  if (typeof value !== 'string' || !value.isWellFormed() || /[^\P{Cc}\t\r\n]/u.test(value)) return 'json'
  if (!value.includes('\r')) return 'string'
  return /\r(?!\n)|(?<!\r)\n/.test(value) ? 'json' : 'crlf'
}

/**
 * Chooses the format of a new value as `concord put` does: JSON if it parses, and otherwise a string. Text that only
 * begins like JSON also counts as JSON, so that a typo in it is reported.
 *
 * @returns undefined for a number that would not come back as typed, such as `1.10`. The user must then choose.
 */
export function guessFormat(text: string): Format | undefined {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch {
    return /^\s*[[{"]/.test(text) ? 'json' : 'string'
  }
  // Do not ask about a long integer. The node itself refuses one that would lose digits.
  return isChangedNumber(text, value) && !/^\s*-?\d{16,}\s*$/.test(text) ? undefined : 'json'
}

/** @param value undefined for an absent key. */
export function textOf(value: unknown, format: Format): string {
  if (value === undefined) return ''
  return format === 'json' ? JSON.stringify(value, null, 2) : (value as string).replaceAll('\r\n', '\n')
}

/** JSON is passed on as typed, so that the node refuses duplicate fields and numbers that would lose digits. */
export function jsonOf(text: string, format: Format | undefined): string {
  if (format === undefined) {
    throw new Error(
      `The value ${text.trim()} would come back as the number ${Number(text)}. Choose the type String to keep the text, or JSON to store the number.`,
    )
  }
  if (format !== 'json') return JSON.stringify(format === 'crlf' ? text.replaceAll('\n', '\r\n') : text)
  try {
    JSON.parse(text)
    return text
  } catch (error) {
    const message = `The value is not JSON. For plain text, choose the type String. (${(error as Error).message})`
    throw new Error(message, { cause: error })
  }
}

/** Controls, marks of direction, characters without width, the blank of Braille, and all spaces but the plain one. */
const INVISIBLE = /(?! )[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/gu

const escaped = (character: string): string =>
  character.replace(/[^]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)

/** As a string of JSON, in which every character can be seen. */
export const quoted = (text: string): string => JSON.stringify(text).replace(INVISIBLE, escaped)

/** Quotes a key that would look like another key: by invisible characters, by its spaces, or by quotes of its own. */
export const labelOf = (key: string): string =>
  key.search(INVISIBLE) >= 0 || /^[ "]| $| {2}/.test(key) ? quoted(key) : key

/** The store's order, by bytes of UTF-8, which is the order of code points. */
export function compareKeys(a: string, b: string): number {
  let at = 0
  while (at < a.length && a[at] === b[at]) at++
  return (a.codePointAt(at) ?? -1) - (b.codePointAt(at) ?? -1)
}
