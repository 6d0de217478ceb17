/**
 * Finds two mistakes in JSON text that `JSON.parse` accepts, because RFC 8259 leaves them to the parser:
 *
 * - A duplicate field. `{"a": 1, "a": 2}` is parsed as `{ a: 2 }`, so the first value would be lost without notice.
 * - Very deep nesting. A recursive function that walks the parsed value could overflow the stack.
 *
 * Both checks scan the text in a loop, without recursion. They jump over strings, so that a bracket inside a string is
 * not counted.
 */
import { quote } from '../base/quote.ts'

/**
 * The most levels of nesting allowed. A stored value has up to 64 nested containers, and a `Map` takes three levels
 * when it is written as JSON, which makes 192. The other 8 levels are for the JSON around the value.
 */
const MAX_DEPTH = 200

export interface JsonFlaw {
  readonly message: string
  /** Offset in the text. */
  readonly at: number
}

const QUOTE = 0x22
const BACKSLASH = 0x5c
const COLON = 0x3a
const OBJECT = 0x7b
const ARRAY = 0x5b
const isOpening = (code: number): boolean => code === OBJECT || code === ARRAY
const isClosing = (code: number): boolean => code === 0x7d || code === 0x5d

/** Finds the first bracket that nests too deeply. The text need not be valid JSON, so this can run before parsing. */
export function tooDeepIn(text: string): JsonFlaw | undefined {
  let depth = 0
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code === QUOTE) at = endOfString(text, at)
    else if (isClosing(code)) depth--
    else if (isOpening(code) && ++depth > MAX_DEPTH)
      return { message: `more than ${MAX_DEPTH} nested levels`, at }
  }
  return undefined
}

/**
 * Finds the first field name that occurs twice in one object. The text must be valid JSON, because the scan takes any
 * string in an object that is followed by a colon for a field name.
 */
export function duplicateIn(text: string): JsonFlaw | undefined {
  // A stack with one item for each open bracket: the names seen so far in an object, or undefined for an array.
  const open: (Set<string> | undefined)[] = []
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code === OBJECT) open.push(new Set())
    else if (code === ARRAY) open.push(undefined)
    else if (isClosing(code)) open.pop()
    else if (code === QUOTE) {
      const end = endOfString(text, at)
      const fields = open.at(-1)
      if (fields !== undefined && isFollowedByColon(text, end)) {
        const written = text.slice(at, end + 1)
        // Resolve escapes, because "a" and "\u0061" are the same name.
        const name = written.includes('\\') ? (JSON.parse(written) as string) : written.slice(1, -1)
        if (fields.has(name)) return { message: `duplicate field ${quote(name)}`, at }
        fields.add(name)
      }
      at = end
    }
  }
  return undefined
}

/**
 * How many characters `endOfString` checks in a loop before it starts again with `indexOf`. Most strings are shorter
 * than this. In a long string, `indexOf` is ten times as fast as a loop.
 */
const SHORT = 32

/** Returns the offset of the quote that closes the string opened at `start`, or `text.length` if there is none. */
function endOfString(text: string, start: number): number {
  const shortEnd = Math.min(start + SHORT, text.length)
  for (let at = start + 1; at < shortEnd; at++) {
    const code = text.charCodeAt(at)
    if (code === BACKSLASH) at++
    else if (code === QUOTE) return at
  }
  for (let at = text.indexOf('"', start + 1); at !== -1; at = text.indexOf('"', at + 1)) {
    if (!isEscaped(text, at)) return at
  }
  return text.length
}

/** Whether an odd number of backslashes comes directly before the character at `at`. */
function isEscaped(text: string, at: number): boolean {
  let before = at - 1
  while (text.charCodeAt(before) === BACKSLASH) before--
  return (at - before) % 2 === 0
}

/** Whether the next character after `end`, apart from white space, is a colon. */
function isFollowedByColon(text: string, end: number): boolean {
  let at = end + 1
  while (text.charCodeAt(at) <= 0x20) at++
  return text.charCodeAt(at) === COLON
}
