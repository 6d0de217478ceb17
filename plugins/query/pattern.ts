/** Regular expressions in selections, and the mistakes in them that would make a deletion take too many keys. */
import { isRegExp } from 'node:util/types'
import { compileRegex } from '../../core/plugin.ts'
import { refuse } from './refuse.ts'

/** Whether a key is selected. */
export type KeyTest = (key: string) => boolean

/** @throws `INVALID_ARGUMENT`, and `PLUGIN_FAILED` if re2js is needed and not installed. */
export async function readRegex(regex: unknown, field: 'pattern' | 'regex'): Promise<KeyTest> {
  const compiled = await compileRegex(regex, {
    user: `plugin "query": a ${field} as text`,
    refuse: (expected) => refuse(field, regex, expected),
  })
  return (key) => compiled.matches(key)
}

/**
 * Whether text that is read as a regular expression was evidently written as a glob, such as `tmp/*`: it has no anchor,
 * escape, group, alternative or `+`, and a `*` that repeats a single literal character, or nothing.
 */
export function isEvidentlyGlob(pattern: string): boolean {
  const withoutClasses = pattern.replaceAll(/\[[^\]]*\]/g, '.')
  return !/[$()+\\^|]/.test(withoutClasses) && /(?:^|[^.])\*/.test(withoutClasses)
}

/**
 * An expression that matches all of these is taken to match every key. None has a line break, because `^.*$` is meant
 * to match everything. The long one comes last: a `RegExp` may backtrack on it.
 */
const SAMPLE_KEYS: readonly string[] = [
  ...Array.from({ length: 95 }, (_, n) => String.fromCodePoint(32 + n)),
  'é',
  '語',
  '😀',
  'ab',
  'a/1',
  'Users/Ada Lovelace:profile.json',
  'k'.repeat(1024),
]

/** Whether a regular expression selects every key, as `.*`, `t*` and `a|` do. */
export function matchesEveryKey(regex: unknown, test: KeyTest): boolean {
  // A negative look-around excludes keys that no sample resembles.
  if (isRegExp(regex) && /\(\?<?!/.test(regex.source)) return false
  return SAMPLE_KEYS.every(test)
}
