/** Escapes texts from users in log lines, so that they can neither start a new line nor control a terminal. */
import { escapeLine } from '../../core/plugin.ts'

/** Tokens of the plugin `auth`: callers sometimes pass one where its id belongs. */
const TOKEN = /sk_concord_[\w.~-]+/g

/** JSON on one line, with all control characters escaped and the secrets of tokens masked. */
export function jsonOf(value: unknown): string {
  return escapeLine(JSON.stringify(value)).replace(TOKEN, 'sk_concord_…')
}
