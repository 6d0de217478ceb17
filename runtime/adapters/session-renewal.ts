/**
 * Renews a web session: stores its cookie with a new TTL, and keeps the data that is in the store. A renewal writes only
 * if the entry still has the revision that was read, so it never undoes a parallel save or a logout.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Store } from '../../engine/api/store.ts'
import type { Entry } from '../../core/api/types.ts'
import { systemPorts } from '../system/system-ports.ts'
import { noteRevision } from './repeated-write.ts'
import {
  DRIFT_MS,
  type MaxAge,
  type Save,
  type SessionLike,
  generationOf,
  hasMaxAge,
} from './session-data.ts'
import type { SessionRead } from './session-origins.ts'
import type { SessionTable } from './session-table.ts'

/** Its `data` has only the new cookie. With a `ttl` of 0 or less, the session is deleted. */
interface Renewal extends Save {
  /** The lifetime with which the cookie was loaded, if the request is known to have left it as it was. */
  readonly keptMaxAge: MaxAge | undefined
  /** If given, a stored session of another generation counts as absent. */
  readonly generation: string | undefined
}

/** How often a renewal that has a changed lifetime to store reads and writes at most. */
const MAX_ROUNDS = 10

/** @param recent an entry that is probably still current, so trying it first saves a read. */
export function renew(table: SessionTable, renewal: Renewal, recent?: Entry<SessionLike>): Promise<void> {
  const { id, data, ttl, keptMaxAge, generation } = renewal

  async function tryOverwrite(store: Store, { key, revision, value }: Entry<SessionLike>): Promise<boolean> {
    const item = table.live.itemOf(id, { ...value, ...data })
    const result = await store.txn({ compare: [{ key, revision }], success: [{ op: 'put', ...item, ttl }] })
    return noteRevision(await table.db, result).succeeded
  }

  return table.repeat(async (store, lost) => {
    // If the recent entry is outdated, read again. The write that outdated it may have come before this call, and so
    // have stored an earlier expiry than this one.
    if (lost === undefined && recent !== undefined && (await tryOverwrite(store, recent))) return
    // A round fails if the session has just ended, or if another request has just written it, which has renewed it too.
    // So one round is enough, unless this request has a changed lifetime to store.
    const rounds = keptMaxAge === undefined ? MAX_ROUNDS : 1
    for (let round = 0; round < rounds; round++) {
      const entry = await table.live.getEntry(id, store)
      if (entry === undefined) return
      if (generation !== undefined && generationOf(id, entry.value) !== generation) return
      // If a parallel request has given the cookie another lifetime, do not overwrite it with the old one.
      if (keptMaxAge !== undefined && !hasMaxAge(entry.value, keptMaxAge)) return
      if (ttl <= 0) return table.delete(entry.key)
      if (await tryOverwrite(store, entry)) return
    }
  })
}

/**
 * Whether a renewal with an unchanged `maxAge` may be skipped, because it would postpone the end of the session by less
 * than `touchAfterMs` and half of its TTL. For example, if `read` has found 3590 s left of 3600 s, a renewal adds 10 s.
 * Comparing TTLs also sees the renewals of other servers, and does not depend on their clocks.
 */
export function addsLittle({ data, ttl }: Renewal, read: SessionRead, touchAfterMs: number): boolean {
  const limitMs = Math.min(touchAfterMs, (ttl * 1000) / 2)
  if (limitMs === 0 || read.entry.ttl === null) return false
  const addedMs = systemPorts.clock.monotonicMs() + ttl * 1000 - (read.atMs + read.entry.ttl * 1000)
  const isLittle = addedMs > -DRIFT_MS && addedMs < limitMs
  return isLittle && isDeepStrictEqual(attributesOf(read.entry.value), attributesOf(data))
}

/** The attributes of a cookie in JSON form that only the application changes. An end without a `maxAge` is one of them. */
const attributesOf = ({ cookie }: SessionLike): object => ({
  ...cookie,
  expires: typeof cookie?.originalMaxAge === 'number' ? null : cookie?.expires,
  originalMaxAge: null,
  originalExpires: null,
})
