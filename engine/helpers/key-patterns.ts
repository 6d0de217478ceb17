/**
 * Globs and regular expressions for keys, with one meaning and one set of limits for all plugins. Their text may come
 * from an untrusted client, so both match in linear time. Regular expressions use re2js, an optional package that is
 * loaded at the first one.
 */
import { isRegExp } from 'node:util/types'
import type * as Re2js from 're2js'
import { ConcordError } from '../../core/errors.ts'
import { isMissing } from './optional-package.ts'

/** Limits of the text that selects keys. */
export const SELECTOR_LIMITS = Object.freeze({
  /** Characters of a prefix, a glob and the like: twice the longest key, which leaves room for the stars of a glob. */
  length: 2048,
  /** Characters of a regular expression: compiling a longer one takes too long. */
  regexLength: 500,
  /** Instructions of a compiled regular expression. `^.{1,255}$` has 513. */
  regexSteps: 600,
})

/** A compiled glob. */
export interface KeyGlob {
  /** All matching keys start with this: the text before the first `*`. */
  readonly start: string
  /** Whether the whole key matches. */
  matches(key: string): boolean
}

/** Compiles a glob for the whole key: `*` stands for any characters, or none; every other character for itself. */
export function compileGlob(glob: string): KeyGlob {
  const [start = '', ...parts] = glob.split(/\*+/)
  const end = parts.pop()
  if (end === undefined) return { start, matches: (key) => key === glob }
  // Each part is searched once, from left to right.
  const matches = (key: string): boolean => {
    if (!key.startsWith(start)) return false
    let at = start.length
    for (const part of parts) {
      at = key.indexOf(part, at)
      if (at < 0) return false
      at += part.length
    }
    return key.length - end.length >= at && key.endsWith(end)
  }
  return { start, matches }
}

/** A compiled regular expression. */
export interface KeyRegex {
  /** Instructions of the compiled text, a measure of its cost for each character of a key; 0 for a `RegExp`. */
  readonly steps: number
  /** Whether the expression matches anywhere in the key. */
  matches(key: string): boolean
}

/** The options of `compileRegex`. */
export interface KeyRegexOptions {
  /** What needs re2js, for the error that it is missing: `plugin "acme": a regex as text`. */
  readonly user: string
  /** Throws the caller's error for an invalid expression. */
  readonly refuse: (expected: string) => never
  /** Matches without re2js's cache of states, which is faster on many keys but takes up to 8 MiB. Default false. */
  readonly isLongLived?: boolean | undefined
}

/**
 * Compiles text in RE2 syntax, within `SELECTOR_LIMITS`. A `RegExp` is the application's own code, and runs unchanged.
 *
 * @throws the error of `refuse`. `PLUGIN_FAILED` - the expression is text, and re2js is not installed.
 */
export async function compileRegex(
  regex: unknown,
  { user, refuse, isLongLived = false }: KeyRegexOptions,
): Promise<KeyRegex> {
  if (isRegExp(regex)) {
    // With these flags a RegExp continues after its last match, and would miss every other key.
    const own = new RegExp(regex.source, regex.flags.replace(/[gy]/g, ''))
    return { steps: 0, matches: (key) => own.test(key) }
  }
  const { regexLength, regexSteps } = SELECTOR_LIMITS
  if (typeof regex !== 'string' || regex === '') return refuse('a regular expression as text, or a RegExp')
  if (regex.length > regexLength) return refuse(`at most ${regexLength} characters`)
  const { RE2JS, RE2JSSyntaxException } = await loadRe2js(user)
  try {
    const compiled = RE2JS.compile(regex)
    const steps = compiled.programSize()
    if (steps > regexSteps)
      refuse(`a simpler pattern: this one has ${steps} steps, the maximum is ${regexSteps}`)
    return {
      steps,
      matches: isLongLived ? (key) => compiled.matcher(key).find() : (key) => compiled.test(key),
    }
  } catch (error) {
    if (!(error instanceof RE2JSSyntaxException)) throw error
    const hint = regex.startsWith('*') ? '. For a glob, use the option `glob`' : ''
    return refuse(`an RE2 pattern, without look-around and back-references (${error.message})${hint}`)
  }
}

async function loadRe2js(user: string): Promise<typeof Re2js> {
  // The import has its own `try`, by which bundlers recognize that the package may be missing.
  try {
    return await import('re2js')
  } catch (error) {
    if (!isMissing(error, 're2js')) throw error
    // No install command: the caller may be on another machine, and the node's package manager is not known here.
    throw new ConcordError('PLUGIN_FAILED', `${user} needs re2js: install re2js@2 on the node`, {
      cause: error,
    })
  }
}
