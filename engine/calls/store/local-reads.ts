/** Implements `db.local`, which reads this node's copy of the data synchronously. It hides keys whose TTL has ended. */
import type { Entry, Key } from '../../../core/api/types.ts'
import { checkKey } from '../../../core/codec/index.ts'
import { expiresAt, find, openAt } from '../../../core/machine/index.ts'
import type { LocalReads } from '../../api/store.ts'
import { noDataError, stoppedError } from '../../node/state-errors.ts'
import { OPTIONS, checkLocalRead, refuseInnerToken } from '../options/call-options.ts'
import { NO_SLOT, entryOf, liveRecord, readAccess } from '../read/read.ts'
import type { StoreContext } from './store-context.ts'

/**
 * If no hook applies and the key exists without a TTL, `get` only looks the key up and decodes its value. It creates no
 * promise, entry or call object. It leaves every other case to `getEntry`.
 */
export function localReads(store: StoreContext): LocalReads {
  const { backend, parts } = store
  const { log, admission } = backend
  const checkOptions = (options: unknown, collection: unknown): void => {
    if (admission.authorizes) refuseInnerToken(options)
    checkLocalRead(options, collection)
  }
  const getEntry = (key: Key, options?: unknown, collection?: unknown): Entry | undefined => {
    checkOptions(options, collection)
    checkKey(key)
    const call = store.check(undefined, OPTIONS.read)
    if (log.isStopped) throw stoppedError(log.stopCause)
    if (!log.canReadNow('eventual')) throw noDataError(log.status().waitsFor)
    const now = log.clusterTimeNow()
    const { request } = admission.admit('get', [readAccess(key)], call)
    const record = liveRecord(log.machine.users, key, now)
    return record === undefined ? undefined : entryOf(backend, record, now, request)
  }
  const get = (key: Key, options?: unknown, collection?: unknown): unknown => {
    checkOptions(options, collection)
    const mayBeRefused = admission.authorizes || !log.canReadNow('eventual') || parts.refusal() !== undefined
    if (mayBeRefused || admission.values.hasReadHookFor(checkKey(key))) return getEntry(key)?.value
    const { users } = log.machine
    const slot = find(users, key)
    const isPermanent = slot !== NO_SLOT && expiresAt(users, slot) === 0
    return isPermanent ? openAt(users, slot) : getEntry(key)?.value
  }
  return { get, getEntry } as LocalReads
}
