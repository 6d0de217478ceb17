/**
 * `db.local`: synchronous reads of this node's applied state. Without taps of plugins, reading a flag in a render
 * loop costs one look-up in a map: no promise, entry or call object is created.
 */
import type { Call } from './call-options.ts'
import { checkKey } from '../codec/index.ts'
import type { Admission } from './admission.ts'
import { expiresAt, find, openAt } from '../machine/index.ts'
import type { ReplicatedLog } from '../node/replicated-log.ts'
import type { ReadPath } from './read.ts'
import type { LocalReads } from '../api/store.ts'
import type { Entry, Key } from '../api/types.ts'

/**
 * @param call creates a call without options, or throws the error that refuses it.
 * @param isRefused whether it would.
 */
export function localReads(
  log: ReplicatedLog,
  admission: Admission,
  reads: ReadPath,
  call: () => Call,
  isRefused: () => boolean,
): LocalReads {
  const entryOf = (key: Key): Entry | undefined => reads.local(checkKey(key), call())
  const valueOf = (key: Key): unknown => {
    if (!admission.hasNoReadTaps || log.isStopped || isRefused()) return entryOf(key)?.value
    const { users } = log.machine
    const slot = find(users, checkKey(key))
    if (slot === -1 || expiresAt(users, slot) !== 0) return entryOf(key)?.value
    return openAt(users, slot)
  }
  return { get: valueOf as LocalReads['get'], getEntry: entryOf as LocalReads['getEntry'] }
}
