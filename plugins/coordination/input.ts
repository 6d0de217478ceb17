/** Checks of names and TTLs, which run before anything is sent or proposed. */
import { ConcordError, describe } from '../../engine/plugin.ts'

/** In seconds. Renewals are repeated for more than 5 s then, which outlasts a Raft election. */
export const DEFAULT_TTL = 10
const MIN_TTL = 0.1
const MAX_TTL = 86_400
/** Leaves room in a key for a prefix and an id. */
export const NAME_BYTES = 512

/**
 * @param field the call and its argument, for the message: `lock: name`.
 * @throws `INVALID_ARGUMENT`
 */
export function checkName(field: string, name: unknown): string {
  const isValid =
    typeof name === 'string' && name !== '' && name.isWellFormed() && Buffer.byteLength(name) <= NAME_BYTES
  if (isValid) return name
  const text = `${field}: found ${describe(name)}, expected a string of 1 to ${NAME_BYTES} bytes of UTF-8`
  throw new ConcordError('INVALID_ARGUMENT', text)
}

/**
 * The TTL of a key that is renewed, in seconds; the default for undefined.
 *
 * @throws `INVALID_TTL`
 */
export function checkTtl(field: string, ttl: unknown, maxTtl: number = MAX_TTL): number {
  if (ttl === undefined) return DEFAULT_TTL
  if (typeof ttl === 'number' && ttl >= MIN_TTL && ttl <= maxTtl) return ttl
  const isTooLong = typeof ttl === 'number' && ttl > maxTtl
  const hint = isTooLong
    ? '. It is not in milliseconds, and need not cover your work, because it is renewed'
    : ''
  const text = `${field}: found ${describe(ttl)}, expected seconds from ${MIN_TTL} to ${maxTtl}${hint}`
  throw new ConcordError('INVALID_TTL', text)
}
