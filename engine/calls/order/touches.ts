/** What a call reads or writes, as far as its order depends on it. */
import type { Access, Write } from '../../../core/api/hook-events.ts'
import { listGuards } from '../../../core/machine/index.ts'
import type { Call } from '../call-options.ts'
import type { Touches } from './overlaps.ts'

/**
 * Adds what every call reads: the keys of its guards, so that the release of a lock does not pass it, and its token, so that it
 * follows a call that gives the token permissions.
 */
export function touchesOfCall(touches: Touches, { guard, options: { token } }: Call): Touches {
  if (touches === undefined || (guard === undefined && token === undefined)) return touches
  const all = [...touches]
  if (typeof token === 'string') all.push({ space: 'tokens', key: token, isRead: true })
  if (guard !== undefined) for (const { key } of listGuards(guard)) all.push({ key, isRead: true })
  return all
}

/** What a validated command touches. `reads` are the keys that it compares or returns. */
export function touchesOfCommand(writes: readonly Write[], reads: readonly Access[]): Touches {
  return [...writes.map(({ key }) => key), ...reads.map(({ key }) => ({ key: key!, isRead: true }))]
}
