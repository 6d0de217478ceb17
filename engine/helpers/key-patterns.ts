/**
 * Lets plugins select keys by a glob, such as `users/*`, or by a regular expression. Plugins share this code so that a
 * pattern has the same meaning and the same limits in all of them.
 *
 * A pattern may come from an untrusted client, and JavaScript's `RegExp` can take exponential time on a crafted
 * pattern, which would block the event loop. So globs are matched by plain string searches, and a regular expression
 * that is given as text is matched by re2js. Both take linear time. re2js is an optional package, which is loaded when
 * the first such expression is compiled.
 */
import { isRegExp } from 'node:util/types'
import type * as Re2js from 're2js'
import { ConcordError } from '../../core/errors.ts'
import { isMissing } from './optional-package.ts'

/** Limits of the text that selects keys. */
export const SELECTOR_LIMITS = Object.freeze({
  /**
   * The maximum length of a prefix, a glob or similar text. It is twice the length of the longest key, which leaves
   * room for the stars of a glob.
   */
  length: 2048,
  /** The maximum length of a regular expression. Compiling a longer one takes too long. */
  regexLength: 500,
  /** The maximum number of instructions in a compiled regular expression. For example, `^.{1,255}$` compiles to 513. */
  regexSteps: 600,
})

/** A compiled glob. */
export interface KeyGlob {
  /** All matching keys start with this: the text before the first `*`. */
  readonly start: string
  /** Whether the whole key matches. */
  matches(key: string): boolean
}

/**
 * Compiles a glob, which has to match the whole key. `*` stands for any number of characters, including none. Every
 * other character stands for itself.
 */
export function compileGlob(glob: string): KeyGlob {
  const [start = '', ...parts] = glob.split(/\*+/)
  const end = parts.pop()
  if (end === undefined) return { start, matches: (key) => key === glob }
  // For the glob `a*b*c`, `start` is 'a', `parts` is ['b'] and `end` is 'c'. Each part is matched at its first
  // occurrence after the previous part. That leaves the most room for the rest, so no other position has to be tried.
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
  /**
   * The number of instructions that the text was compiled to. It measures the cost of matching one character of a key.
   * It is 0 if the expression was given as a `RegExp`.
   */
  readonly steps: number
  /** Whether the expression matches anywhere in the key. */
  matches(key: string): boolean
}

/** The options of `compileRegex`. */
export interface KeyRegexOptions {
  /**
   * Names the feature that needs re2js, such as `plugin "acme": a regex as text`. If re2js is not installed, the error
   * message begins with this text.
   */
  readonly user: string
  /** Called if the expression is invalid, with a description of what was expected. It must throw your error. */
  readonly refuse: (expected: string) => never
  /**
   * Set this if you keep the compiled expression for a long time. It then matches without re2js's cache of states. That
   * cache speeds up the matching of many keys, but takes up to 8 MiB. Default false.
   */
  readonly isLongLived?: boolean | undefined
}

/**
 * Compiles a regular expression for keys. Text must be in RE2 syntax, and within `SELECTOR_LIMITS`. A `RegExp` object
 * comes from the application's own code, so it runs on JavaScript's engine without these limits.
 *
 * @throws the error of `refuse`. `PLUGIN_FAILED` - the expression is text, and re2js is not installed.
 */
export async function compileRegex(
  regex: unknown,
  { user, refuse, isLongLived = false }: KeyRegexOptions,
): Promise<KeyRegex> {
  if (isRegExp(regex)) {
    // Remove the flags `g` and `y`. With them, `test` starts at the position where the match in the previous key ended,
    // and so would miss keys that match.
    const statelessRegex = new RegExp(regex.source, regex.flags.replace(/[gy]/g, ''))
    return { steps: 0, matches: (key) => statelessRegex.test(key) }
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
  // Keep the import directly inside a `try`. That tells bundlers that the package may be missing.
  try {
    return await import('re2js')
  } catch (error) {
    if (!isMissing(error, 're2js')) throw error
    // The message names the package but gives no command to run. The caller may be on another machine, and it is not
    // known here which package manager the node uses.
    throw new ConcordError('PLUGIN_FAILED', `${user} needs re2js: install re2js@2 on the node`, {
      cause: error,
    })
  }
}
