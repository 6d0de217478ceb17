/**
 * Changes of tokens and roles. Each is one command, conditional on the state on which it was decided. A command that
 * removes permissions also rewrites `EPOCH`, so that calls accepted earlier are checked again. A command that only
 * adds permissions leaves `EPOCH` as it is, which avoids needless checks, but still compares the state on which it
 * was decided.
 */
import {
  ConcordError,
  type Key,
  type PluginSpace,
  type TxnOperation,
  type TxnRequest,
  type Value,
} from '../../core/plugin.ts'
import { EPOCH } from './records.ts'
import { newSecret } from './token.ts'

export interface Decided {
  /** The keys on which the change was decided, in addition to the epoch. */
  readonly seen?: TxnRequest['compare']
  readonly writes: readonly TxnOperation[]
  /** True if any token loses a permission. */
  readonly removesPermissions: boolean
}

/** @param decide called again when the state has changed in the meantime; undefined: there is nothing to change. */
export async function change(space: PluginSpace, decide: () => Promise<Decided | undefined>): Promise<void> {
  for (;;) {
    const epoch = (await space.getEntry(EPOCH))?.revision ?? 0
    const decided = await decide()
    if (decided === undefined) return
    const { seen = [], writes, removesPermissions } = decided
    // A restore may bring back an epoch that was never set: it has to differ from the one before.
    const newEpoch = removesPermissions || epoch === 0 ? [put(EPOCH, newSecret())] : []
    const compare = [{ key: EPOCH, revision: epoch }, ...seen]
    const { succeeded } = await space.txn({ compare, success: [...writes, ...newEpoch] })
    if (succeeded) return
  }
}

export const has = async (space: PluginSpace, key: Key): Promise<boolean> =>
  (await space.get(key)) !== undefined

export const absent = (key: Key) => ({ key, revision: 0 })
/** @param ttl in seconds; default: the key does not expire. */
export const put = (key: Key, value: Value, ttl?: number): TxnOperation => ({ op: 'put', key, value, ttl })
export const remove = (key: Key): TxnOperation => ({ op: 'delete', key })

export const changeRefused = (why: string): ConcordError =>
  new ConcordError('CHANGE_REFUSED', why, { retryable: false })
