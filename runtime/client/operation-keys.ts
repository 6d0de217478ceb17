/**
 * Tells a client which of the application's keys a plugin's operation may write, so that a rate limit does not affect
 * a transaction or the retry of a `putIf`. An operation declares its keys in `touches`, but that function runs on the
 * node, and the client needs the answer even if the node has died. So this file knows the operations of the built-in
 * plugins. Any other operation may write any key.
 */
import type { Key } from '../../core/api/types.ts'
import type { Touches } from '../../engine/calls/order/overlaps.ts'

type Input = Readonly<Record<string, unknown>>

const NO_KEYS: Touches = []

/** Returns the keys and prefixes that the call may write, or undefined for all keys. `input` is not validated yet. */
export function keysOfOperation(plugin: string, name: string, input: Input): Touches {
  switch (plugin) {
    case 'audit-log':
    case 'auth':
      return NO_KEYS
    case 'cache':
      // An application's plugin may have taken this name, with other operations.
      return name.startsWith('caches.') ? NO_KEYS : undefined
    case 'coordination':
      if (name.startsWith('locks.')) return [{ prefix: `locks/${textOf(input['name'])}/` }]
      if (name.startsWith('schedules.')) return [{ prefix: `schedules/${textOf(input['name'])}/` }]
      return name.startsWith('limits.') ? NO_KEYS : undefined
    case 'event-stream':
      if (name === 'revert') return [textOf(input['key'])]
      return name.startsWith('pubsub.') ? NO_KEYS : undefined
    case 'query':
      if (name === 'deleteWhere') return input['dryRun'] === true ? NO_KEYS : [{ prefix: prefixOf(input) }]
      return name.startsWith('indexes.') ? NO_KEYS : undefined
    default:
      return undefined
  }
}

/** Whether the operation comes after the plain writes that were made before it, whatever their keys. */
export const isMessageOrRelease = (name: string): boolean =>
  name === 'locks.release' || name.startsWith('pubsub.')

/** Whether deleting this key may end a lock, a leadership, a scheduled run or a registration. */
export const mayBeRecord = (key: Key): boolean => /^(?:locks|schedules|services)\//.test(key)

/** Returns a text with which all keys of a selection begin. A key must satisfy each field, so the longest text wins. */
function prefixOf({ prefix, glob, range }: Input): string {
  const [startOfGlob = ''] = textOf(glob).split('*', 1)
  const startOfRange = Array.isArray(range) ? commonStart(textOf(range[0]), textOf(range[1])) : ''
  return [textOf(prefix), startOfGlob, startOfRange].reduce((a, b) => (b.length > a.length ? b : a))
}

function commonStart(first: string, last: string): string {
  let length = 0
  while (length < first.length && first[length] === last[length]) length++
  return first.slice(0, length)
}

const textOf = (field: unknown): string => (typeof field === 'string' ? field : '')
