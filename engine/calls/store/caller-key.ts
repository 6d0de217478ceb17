/** Tells which stores call their node as the same caller. */
import type { Store, StoreDefaults } from '../../api/store.ts'
import { CALLER_KEY } from './internal.ts'

/** Defaults that say nothing about who calls. */
const NEUTRAL: ReadonlySet<string> = new Set(['signal', 'timeoutMs'])

const ids = new WeakMap<object, number>()
let lastId = 0

function idOf(object: object): number {
  if (!ids.has(object)) ids.set(object, ++lastId)
  return ids.get(object)!
}

/**
 * Returns a string by which you can tell whether two `db` objects of one store have the same caller. They get the same
 * string if their default options match, apart from `signal` and `timeoutMs`. Their calls then have the
 * same permissions, so they may share a stream or a write. That holds for `call.store` in all calls of one operation, too.
 * It contains the token of the store: do not log it.
 */
export const callerKey = (store: Store): string =>
  (store as { readonly [CALLER_KEY]?: () => string })[CALLER_KEY]?.() ?? callerKeyOf(store, {})

/**
 * Options of plugins count like the token, because hooks may derive permissions from them. Their objects are compared by
 * identity, and guards by their contents: each call of a client brings a copy.
 *
 * @param origin what a store has in common with all that `with` derives from it.
 */
export function callerKeyOf(origin: object, defaults: StoreDefaults): string {
  const options = Object.entries(defaults)
    .filter(([name]) => !NEUTRAL.has(name))
    .map(([name, value]: [string, unknown]) => [name, typeof value, name === 'guard' ? value : textOf(value)])
  return JSON.stringify([idOf(origin), options])
}

function textOf(value: unknown): string {
  // Symbols with one description may differ.
  if (typeof value === 'symbol') return String(++lastId)
  return String(Object(value) === value ? idOf(value as object) : value)
}
