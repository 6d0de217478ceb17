/** Checks a TTL, and converts it from the seconds of the public API to the milliseconds that the store uses. */
import { invalidArgument } from '../../../core/base/arguments.ts'
import { numberHint } from '../../../core/base/hints.ts'
import { MAX_TTL_SECONDS } from '../../../core/base/time.ts'
import type { ConcordError } from '../../../core/errors.ts'

/** Whether this option `ttl`, which may be invalid, asks for an expiry. */
export const isExpiring = (ttl: unknown): boolean => ttl !== undefined && ttl !== null && ttl !== Infinity

/** Validates a TTL in seconds, and converts it to milliseconds. Returns undefined if it asks for no expiry. */
export function checkTtl(ttl: unknown): number | undefined {
  if (!isExpiring(ttl)) return undefined
  if (typeof ttl === 'number' && ttl > 0 && ttl <= MAX_TTL_SECONDS) return Math.max(1, Math.round(ttl * 1000))
  throw invalidTtl(ttl)
}

/** Like `checkTtl`, but a TTL is required. */
export function checkTouchTtl(ttl: unknown): number {
  const ttlMs = checkTtl(ttl)
  if (ttlMs === undefined) throw invalidTtl(ttl)
  return ttlMs
}

function invalidTtl(ttl: unknown): ConcordError {
  // `put` takes `{ ttl: 60 }`, but `touch` takes the bare number. The hint corrects that mix-up.
  const wrappedTtl = (ttl as { readonly ttl?: unknown } | null | undefined)?.ttl
  const hint = typeof wrappedTtl === 'number' ? ` Write ${wrappedTtl}.` : numberHint(ttl, 'seconds')
  const expected = `seconds, more than 0 and at most ${MAX_TTL_SECONDS}`
  return invalidArgument('ttl', ttl, expected, { code: 'INVALID_TTL', hint, details: { option: 'ttl' } })
}
