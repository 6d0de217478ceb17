/** What a request has read of its session. Its renewal compares with this, to save a second read or to skip its write. */
import { isDeepStrictEqual } from 'node:util'
import type { Entry } from '../../core/api/types.ts'

/** A session of either library, or its JSON form. */
export interface SessionLike {
  readonly cookie?: {
    readonly maxAge?: unknown
    readonly originalMaxAge?: number | null
    /** `false`, like `null`, means that the cookie lasts until the browser closes. */
    readonly expires?: Date | string | null | false
  }
  readonly save?: unknown
}

export interface SessionRead {
  /** The entry that was read. Its value is a copy, which the request cannot change. */
  readonly entry: Entry<SessionLike>
  /** When the read began, in monotonic milliseconds. */
  readonly atMs: number
  /** Set when the request writes the session, after which `entry` is outdated. */
  isSpent: boolean
}

/** The difference below which two lifetimes count as equal. The libraries derive them from several readings of the clock. */
const DRIFT_MS = 500

/** Whether the cookie has this `originalMaxAge`. */
export function hasMaxAge({ cookie }: SessionLike, maxAge: number | null): boolean {
  const cookieMaxAge = cookie?.originalMaxAge ?? null
  return cookieMaxAge === null || maxAge === null
    ? cookieMaxAge === maxAge
    : Math.abs(cookieMaxAge - maxAge) < DRIFT_MS
}

/** Whether two sessions in JSON form are equal apart from their cookies, also in the order of their fields. */
export const hasSameData = (a: SessionLike, b: SessionLike): boolean =>
  JSON.stringify({ ...a, cookie: undefined }) === JSON.stringify({ ...b, cookie: undefined })

/** The attributes of a cookie in JSON form that only the application changes. An end without a `maxAge` is one of them. */
const attributesOf = ({ cookie }: SessionLike): object => ({
  ...cookie,
  expires: typeof cookie?.originalMaxAge === 'number' ? null : cookie?.expires,
  originalMaxAge: null,
  originalExpires: null,
})

/**
 * Whether a renewal would only postpone the end of the session, and by less than `limitMs`. It compares TTLs, so it also sees the
 * renewals of other servers, and does not depend on their clocks.
 *
 * @param renewed has the new cookie in JSON form, with an unchanged `maxAge`.
 * @param endMs when the renewed session would end, in monotonic milliseconds.
 */
export function addsLittle(
  { entry, atMs }: SessionRead,
  renewed: SessionLike,
  endMs: number,
  limitMs: number,
): boolean {
  if (limitMs === 0 || entry.ttl === null) return false
  const addedMs = endMs - (atMs + entry.ttl * 1000)
  return (
    addedMs > -DRIFT_MS &&
    addedMs < limitMs &&
    isDeepStrictEqual(attributesOf(entry.value), attributesOf(renewed))
  )
}
