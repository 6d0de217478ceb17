/** What to write instead, for the usual mistakes in JSON that was typed by a person or changed by a shell. */

/**
 * A sentence for the end of a message, with its leading space; empty for any other mistake.
 *
 * @param message of the parser, which names the character or its position.
 */
export function jsonHint(text: string, message: string): string {
  const at = / at position (\d+)/.exec(message)?.[1]
  const character = at === undefined ? /^Unexpected token '(.)'/su.exec(message)?.[1] : text[Number(at)]
  if (character === undefined) return ''
  if (character === "'" || character === '`') return ' Write double quotes.'
  if (/[\u2018-\u201f\u00ab\u00bb]/.test(character)) return ' Write straight double quotes.'
  if (character === '/' || character === '#') return ' JSON has no comments.'
  if (/[}\]]/.test(character)) return /,\s*[}\]]/.test(text) ? ' Remove the comma before it.' : ''
  if (/^Expected (?:double-quoted )?property name/.test(message))
    return /[\w$]/.test(character) ? ' Write field names in double quotes.' : ''
  return /[TFN]/.test(character) ? ' Write true, false or null in small letters.' : ''
}

/** Returns the message of a `JSON.parse` error without the piece of input that it quotes, which may be secret. */
export const withoutJsonText = (message: string): string =>
  message.endsWith(' is not valid JSON')
    ? message.replace(/^".*$/s, 'not a value').replace(/, (\.{3})?".*$/s, '')
    : message
