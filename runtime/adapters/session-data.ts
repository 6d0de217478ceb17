/** Reads the session objects of express-session and @fastify/session, and converts them to the form that is stored. */
import { isDeepStrictEqual } from 'node:util'
import { invalidArgument } from '../../core/base/arguments.ts'
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import { systemPorts } from '../system/system-ports.ts'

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

/** A session that is about to be written. */
export interface Save {
  readonly id: string
  /** The result of `storedForm`. */
  readonly data: SessionLike
  /** The result of `ttlOf`, in seconds. */
  readonly ttl: number
}

/** The whole lifetime of a cookie, in milliseconds. */
export type MaxAge = number | 'until-browser-closes'

/**
 * Copies a value as plain JSON data. The libraries' sessions and cookies are class instances, which the store refuses.
 */
export const toJson = <T>(value: T): T => JSON.parse(JSON.stringify(value)) as T

/** Whether `session` is the library's object for a request, rather than plain data that the application has passed. */
export const isOfRequest = (session: SessionLike): boolean => typeof session.save === 'function'

/** The field of a session in which @fastify/session keeps the generation. Without it, the generation is the id. */
const METADATA = '__fastifySessionMetadata'

export const generationOf = (id: string, session: SessionLike): string =>
  Object(session)[METADATA]?.generation ?? id

/**
 * Returns the session as it is stored: as JSON, and without the metadata if that only says that the generation is the
 * id. So a session that @fastify/session 11.1 has written, without metadata, does not grow when it is renewed.
 */
export function storedForm(id: string, session: SessionLike): SessionLike {
  const data = toJson(session)
  if (isDeepStrictEqual(Object(data)[METADATA], { generation: id })) Reflect.deleteProperty(data, METADATA)
  return data
}

/** Seconds until the cookie ends; 0 or less if it has ended. A cookie without a valid end gets `defaultTtl`. */
export function ttlOf({ cookie }: SessionLike, defaultTtl: number): number {
  // @fastify/session accepts a text, and makes an invalid date of it.
  for (const maxAge of [cookie?.maxAge, cookie?.originalMaxAge])
    if (typeof maxAge === 'string') throw invalidArgument('cookie.maxAge', maxAge, 'a number of milliseconds')
  // `maxAge` comes first: the library computes it with the clock that set `expires`, which a test may have replaced.
  let leftMs: number
  if (typeof cookie?.maxAge === 'number') leftMs = cookie.maxAge
  else if (cookie?.expires) leftMs = new Date(cookie.expires).getTime() - systemPorts.clock.wallMs()
  else return defaultTtl
  return Number.isNaN(leftMs) ? defaultTtl : Math.min(leftMs / 1000, MAX_TTL_SECONDS)
}

export const maxAgeOf = ({ cookie }: SessionLike): MaxAge => cookie?.originalMaxAge ?? 'until-browser-closes'

/** Lifetimes that differ by less count as equal. The libraries derive them from several readings of the clock. */
export const DRIFT_MS = 500

export function hasMaxAge(session: SessionLike, maxAge: MaxAge): boolean {
  const actual = maxAgeOf(session)
  if (actual === 'until-browser-closes' || maxAge === 'until-browser-closes') return actual === maxAge
  return Math.abs(actual - maxAge) < DRIFT_MS
}

/** Whether two sessions in JSON form are equal apart from their cookies, also in the order of their fields. */
export const hasSameData = (a: SessionLike, b: SessionLike): boolean =>
  JSON.stringify({ ...a, cookie: undefined }) === JSON.stringify({ ...b, cookie: undefined })
