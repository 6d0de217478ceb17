/**
 * Expires due keys before a linearizable read. A key is due if its TTL has ended, but it is still stored.
 *
 * Merely hiding a due key would not be linearizable. The clock of a later leader may be a little behind, and that
 * leader would show the key again. So the key is removed through the log, as a change with its own revision. Only while
 * the log accepts no writes (`isReadOnly`) is it left for the read to hide.
 */
import type { KeyRange } from '../../../core/api/operations.ts'
import type { Key } from '../../../core/api/types.ts'
import { compareKeys } from '../../../core/codec/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type Keyspace, USERS, dueAt, find, keyAt } from '../../../core/machine/index.ts'
import { dueSlots, keysInOrder } from '../../../core/machine/keyspace/keyspace.ts'
import { type Call, throwIfAborted } from '../options/call-options.ts'
import type { Backend } from '../backend.ts'

/**
 * How many keys of its range `expireRange` checks in one step. The steps double from `first` to `most`. For each of
 * these keys, a step may also list `duePerKey` due keys of the store, which is much cheaper than a look-up.
 */
const DUE_STEP = { first: 64, most: 16_384, duePerKey: 16 } as const

export const isInRange = (key: Key, { prefix = '', from = '', to, after }: KeyRange): boolean =>
  key.startsWith(prefix) &&
  compareKeys(key, from) >= 0 &&
  (to === undefined || compareKeys(key, to) <= 0) &&
  (after === undefined || compareKeys(key, after) > 0)

/** Whether a record from a view is due. An `expiresAt` of 0 means that it has no TTL. */
export const isRecordDue = ({ expiresAt }: { readonly expiresAt: number }, clusterTime: number): boolean =>
  expiresAt !== 0 && expiresAt <= clusterTime

function isDue(users: Keyspace, key: Key, clusterTime: number): boolean {
  const slot = find(users, key)
  return slot !== -1 && dueAt(users, slot, clusterTime)
}

/** Expires the due keys among `keys`. It loops because a key may be written again during the wait, and be due again. */
export async function expireKeys(
  backend: Backend,
  keys: readonly Key[],
  clusterTime: number,
  call: Call,
): Promise<void> {
  for (;;) {
    const due = keys.filter((key) => isDue(backend.log.machine.users, key, clusterTime))
    if (due.length === 0 || backend.log.isReadOnly === true) return
    await expire(backend, due, call)
  }
}

/**
 * Like `expireKeys`, for the keys of a range. It runs before the range is read, because that read would only hide them.
 *
 * There are two ways to find these keys: list all due keys of the store, or walk through the range. Normally few keys
 * are due, but after a long stop there may be millions. So both ways are tried in growing steps, until one of them has
 * reached its end. The cost thus follows the smaller of two numbers: the keys in the range, and the due keys of the
 * store. A range of ten keys takes one small step, however many other keys are due.
 */
export async function expireRange(
  backend: Backend,
  range: KeyRange,
  clusterTime: number,
  call: Call,
): Promise<void> {
  const { log } = backend
  const lowerBounds = [range.prefix ?? '', range.from ?? '', range.after ?? '']
  const rangeStart = lowerBounds.sort(compareKeys).at(-1) ?? ''
  let from = rangeStart
  let size: number = DUE_STEP.first
  while (log.isReadOnly !== true) {
    // A restore, or a snapshot of the leader, may have replaced the machine in the meantime.
    const { users, settings, revision, clusterTime: appliedTime } = log.machine
    const { keys, continueFrom } = findCandidates(users, range, clusterTime, { from, size })
    const due = keys.filter((key) => isInRange(key, range) && isDue(users, key, clusterTime))
    if (continueFrom === undefined && due.length === 0) return
    for (let at = 0; at < due.length; at += settings.batch)
      await expireKeys(backend, due.slice(at, at + settings.batch), clusterTime, call)
    if (continueFrom !== undefined) {
      await log.pause()
      from = continueFrom
    }
    throwIfAborted(call)
    // With a short TTL, a write from before `clusterTime` leaves a due key, possibly in the part of the range that has
    // been checked. A later write cannot do that.
    const mayHaveAppliedEarlierWrite = appliedTime < clusterTime && log.machine.revision !== revision
    if (mayHaveAppliedEarlierWrite) from = rangeStart
    size = Math.min(size * 2, DUE_STEP.most)
  }
}

/** One step of `expireRange`. Returns keys that may be due, and where to go on if the range may have more. */
function findCandidates(
  users: Keyspace,
  range: KeyRange,
  clusterTime: number,
  step: { readonly from: Key; readonly size: number },
): { readonly keys: readonly Key[]; readonly continueFrom?: Key } {
  if (range.keys) return { keys: range.keys }

  const listLimit = step.size * DUE_STEP.duePerKey
  const slots = dueSlots(users, clusterTime, listLimit)
  const hasListedAll = slots.length < listLimit
  if (hasListedAll) return { keys: slots.map((slot) => keyAt(users, slot)) }

  const keys = keysInOrder(users, step.from, true, step.size)
  const lastOfFullStep = keys[step.size - 1]
  const hasMore = lastOfFullStep !== undefined && isInRange(lastOfFullStep, range)
  return hasMore ? { keys, continueFrom: lastOfFullStep } : { keys }
}

/**
 * Writes the expiry of these keys to the log. If that write fails with an unknown outcome, the error is changed to
 * `not-applied`, because the caller has only asked for a read, and can safely retry it.
 */
async function expire({ log }: Backend, keys: readonly Key[], call: Call): Promise<void> {
  const due = [...new Set(keys)].map((key) => ({ space: USERS, key }))
  try {
    await log.expireDue(due, call)
  } catch (error) {
    if (!ConcordError.is(error) || error.outcome === 'not-applied') throw error
    const { code, message, details } = error
    throw new ConcordError(code, `a key is due, and its expiry is not confirmed: ${message}`, {
      outcome: 'not-applied',
      retryable: true,
      cause: error,
      details,
    })
  }
}
