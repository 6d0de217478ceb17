/**
 * Keeps the secrets of a config out of the errors of parsers. Such an error often quotes its input: Node.js puts the
 * lines around a syntax error into the stack, and V8 puts a piece of invalid JSON into the message. Errors end up in
 * logs, so only the kind of the mistake and its position may remain.
 */
import { withoutJsonText } from '../../../core/codec/json-mistake.ts'

/** The messages of V8 and of the TypeScript parser that quote source text, each with its replacement. */
const QUOTES: readonly (readonly [RegExp, string])[] = [
  [/^(Unexpected identifier|Private field|Undefined label) '.*'/s, '$1'],
  [/^(Unexpected token) `.*`/s, '$1'],
  [/^(Expected .*?), got .*/s, '$1'],
  [/^(Invalid regular expression): \/.*\/\w*:/s, '$1:'],
  [/^Cannot convert .* to a BigInt$/s, 'Cannot convert a text to a BigInt'],
]

/** A secret without quotes can be a valid name. Unlike most names, it has digits or is very long. */
const UNQUOTED_SECRET = /^(?:\S*\d\S*|\S{24,})(?= is not defined$)/

/** The parser's reason ends with a tag or an alias, which is what a password that begins with ! or * is taken for. */
const YAML_QUOTE = /(?: with| for)?(?: ["!]|: ).*/s

/** Bounds the search through a chain of causes, which may be a cycle. */
const MAX_CAUSES = 8

interface YamlError extends Error {
  readonly reason?: string
  /** Holds the whole text. The line and the column count from 0. */
  readonly mark?: { readonly line: number; readonly column: number }
}

export const isYamlError = (error: unknown): error is YamlError =>
  error instanceof Error && error.name === 'YAMLException'

/**
 * Removes the input from the error and its causes, if they come from a parser. It changes the errors themselves, because
 * Node.js also reports some failed imports as unhandled rejections, where a copy would not help.
 */
export function removeInput(thrown: unknown): void {
  let error = thrown
  for (let depth = 0; depth < MAX_CAUSES && error instanceof Error; depth++, error = error.cause) {
    if (isYamlError(error)) {
      const { reason = 'invalid YAML', mark } = error
      const position = mark ? ` (line ${mark.line + 1}:${mark.column + 1})` : ''
      // A second call finds no reason, and must keep the message of the first.
      if ('reason' in error) rewrite(error, reason.replace(YAML_QUOTE, '') + position, ['reason', 'mark'])
    } else if (error instanceof SyntaxError) {
      const message = QUOTES.reduce((text, [quote, rest]) => text.replace(quote, rest), error.message)
      rewrite(error, withoutJsonText(message))
    } else if (error instanceof ReferenceError) {
      rewrite(error, error.message.replace(UNQUOTED_SECRET, 'a name'))
    } else if ((error as NodeJS.ErrnoException).code === 'ERR_INVALID_URL') {
      rewrite(error, error.message, ['input', 'base'])
    }
  }
}

/** Sets the message, deletes the fields, and replaces the quoted source lines in the stack by their position. */
function rewrite(error: Error, message: string, fields: readonly string[] = []): void {
  const calls = /(?:\n {4}at .*)*$/.exec(error.stack ?? '')![0]
  const place = placeInStack(error)
  Reflect.set(error, 'stack', `${place === undefined ? '' : `${place}\n`}${error.name}: ${message}${calls}`)
  Reflect.set(error, 'message', message)
  for (const field of fields) Reflect.deleteProperty(error, field)
}

/**
 * Returns the place of a syntax error as `FILE:LINE:COLUMN`, if its stack has one. Node.js begins that stack with
 * `FILE:LINE`. The source lines follow, with carets under the mistake.
 */
export function placeInStack({ name, stack = '' }: Error): string | undefined {
  const line = /^.*:\d+(?=\n)/.exec(stack)?.[0]
  if (line === undefined || stack.startsWith(name)) return undefined
  const indent = /^([ \t]*)\^+$/m.exec(stack)?.[1]
  return indent === undefined ? line : `${line}:${indent.length + 1}`
}

/** Returns the offset of the mistake in invalid JSON. `message` is the message of `JSON.parse` for it. */
export function jsonMistakeAt(text: string, message: string): number {
  const position = / at position (\d+)/.exec(message)?.[1]
  if (position !== undefined) return Number(position)
  // V8 gives no position for an unexpected token. So search for the longest beginning of the text that has none.
  let low = 0
  let high = text.length
  while (low < high) {
    const middle = Math.ceil((low + high) / 2)
    if (hasUnexpectedToken(text.slice(0, middle))) high = middle - 1
    else low = middle
  }
  return low
}

function hasUnexpectedToken(text: string): boolean {
  try {
    JSON.parse(text)
    return false
  } catch (error) {
    return (error as Error).message.endsWith('is not valid JSON')
  }
}
