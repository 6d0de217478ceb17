/** Escapes texts from users in log lines, so that they can neither start a new line nor control a terminal. */
import { inspect } from 'node:util'

/**
 * The characters that core's `escapeLine` escapes; a test compares the two. The writer's thread uses this module, and
 * an import of engine/plugin.ts would load most of core a second time.
 */
const CONTROL = /[\p{Cc}\p{Bidi_Control}\u2028\u2029\ufeff]/gu

/** Tokens of the plugin `auth`: callers sometimes pass one where its id belongs. */
const TOKEN = /sk_concord_[\w.~-]+/g

const escaped = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`

/** JSON on one line, with all control characters escaped and the secrets of tokens masked. */
export function jsonOf(value: unknown): string {
  return JSON.stringify(value).replace(CONTROL, escaped).replace(TOKEN, 'sk_concord_…')
}

/**
 * Returns the name of a caller or a target as text. It comes from the application or a plugin, which may pass a numeric
 * id or a whole user object instead. A `bigint` or an object with methods would otherwise stop the log.
 */
export function nameAsText(name: unknown): string | undefined {
  if (name === undefined || typeof name === 'string') return name
  return typeof name === 'bigint' ? String(name) : inspect(name, { depth: 0, breakLength: Infinity })
}
