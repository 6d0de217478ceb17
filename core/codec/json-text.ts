/**
 * Finds errors that `JSON.parse` accepts (RFC 8259 leaves them to the parser): duplicate fields, of which all but
 * the last would be lost, and nesting so deep that a recursive function would overflow the stack.
 */
import { quote } from '../base/quote.ts'

/**
 * A stored value has up to 64 nested containers, and a `Map` takes three levels of JSON. The rest is for the JSON
 * around the value.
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

/** For any text: runs before a recursive function gets it. */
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

/** For valid JSON, in which a string followed by a colon is the name of a field. */
export function duplicateIn(text: string): JsonFlaw | undefined {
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
        const name = written.includes('\\') ? (JSON.parse(written) as string) : written.slice(1, -1)
        if (fields.has(name)) return { message: `duplicate field ${quote(name)}`, at }
        fields.add(name)
      }
      at = end
    }
  }
  return undefined
}

/** Most strings are shorter than this; in a long one `indexOf` is ten times as fast as a loop. */
const SHORT = 32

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

function isEscaped(text: string, at: number): boolean {
  let before = at - 1
  while (text.charCodeAt(before) === BACKSLASH) before--
  return (at - before) % 2 === 0
}

function isFollowedByColon(text: string, end: number): boolean {
  let at = end + 1
  while (text.charCodeAt(at) <= 0x20) at++
  return text.charCodeAt(at) === COLON
}
