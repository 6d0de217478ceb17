/**
 * Escapes the characters by which a user's text could start a new line, control a terminal, or reorder what is shown.
 * They are written as in JSON, `\u001b`, so escaped JSON still has the same value.
 */

/** C0 and C1 controls, line and paragraph separators, bidirectional controls, and the byte order mark. */
const CONTROL = /[\p{Cc}\p{Bidi_Control}\u2028\u2029\ufeff]/gu
const CONTROL_IN_TEXT = new RegExp(`(?![\\t\\n])${CONTROL.source}`, 'gu')

const escaped = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`

/**
 * Makes a text safe as part of one line of output: line breaks, tabs, other control characters and bidirectional
 * controls become `\uXXXX`. For the result of `JSON.stringify` without indentation, the value stays the same.
 */
export const escapeLine = (text: string): string =>
  // Even without a match, `replace` with a function costs three times as much as `search`.
  text.search(CONTROL) === -1 ? text : text.replace(CONTROL, escaped)

/** Like `escapeLine`, but keeps line feeds and tabs: for output whose lines are the program's own. */
export const escapeText = (text: string): string => text.replace(CONTROL_IN_TEXT, escaped)
