/**
 * Reads keys from this node's copy of the data, for `get`, `getMany` and transactions. A read has four steps:
 *
 * 1. It is admitted: the `authorize` hooks of plugins check the caller's permissions.
 * 2. It waits for its read point, the moment at which this node has applied enough of the log for the consistency that
 *    the call asks for. The read point also gives the cluster time, the clock by which keys expire.
 * 3. It deals with due keys, whose TTL has ended but which are still stored. A linearizable read has them expired
 *    (due-keys.ts). An `eventual` read only hides them.
 * 4. It takes all its values from one state of the data, and passes them through the `read` hooks of plugins. A small
 *    result, or a single value, is built synchronously. A large one is read in steps (read-steps.ts).
 *
 * The "machine" is the state machine that holds the data, and `users` is its table of the application's keys. A "slot"
 * is a key's position in that table. A call may have a `ReadMemory`, which counts its result
 * against the node's memory budget for reads. Such a call may also have to wait for room in that budget.
 */
import type { Access, CallRequest } from '../../core/api/hook-events.ts'
import type { Consistency, Entry, Key } from '../../core/api/types.ts'
import { checkKey, openStored, uncompressedBytes } from '../../core/codec/index.ts'
import {
  type Keyspace,
  type RecordView,
  dueAt,
  expiresAt,
  find,
  openedBytesAt,
  recordAt,
  revisionAt,
} from '../../core/machine/index.ts'
import type { Admission, Admitted } from './admission.ts'
import type { Call } from './call-options.ts'
import { readPointOf } from './deferred-check.ts'
import { expireKeys, isRecordDue } from './due-keys.ts'
import type { Backend } from './operation.ts'
import { type ReadMemory, memoryIn } from './read-memory.ts'
import { answerBytes, needsSteps, readInSteps } from './read-steps.ts'
import { toEntry } from './results.ts'
import { noteRevision } from './scan/view-revision.ts'
import type { ComparedRead, KeyRevision } from './txn/read-set.ts'

/** The slot that the machine's `find` returns for an absent key. */
export const NO_SLOT = -1

/** The result of every read of an absent key that completes at once. */
export const ABSENT = Promise.resolve(undefined)

export const readAccess = (key: Key): Access => ({ permission: 'read', key })

/** Converts a record that exists to the result of a read, at the cluster time of the read. */
type Convert<R> = (backend: Backend, record: RecordView, clusterTime: number, request: CallRequest) => R

/**
 * Returns a record's value as the caller gets it, after the `read` hooks. If the call has a `ReadMemory`, the value is
 * counted there, and may be returned encoded.
 */
export function resultValue(
  admission: Admission,
  record: Pick<RecordView, 'key' | 'revision' | 'value'>,
  request: CallRequest,
): unknown {
  const memory = memoryIn(request)
  if (memory === undefined) return admission.values.runReadHooks(record, request)
  if (!admission.values.hasReadHookFor(record.key)) return memory.keepStored(record.value)
  return memory.keep(admission.values.runReadHooks(record, request), uncompressedBytes(record.value))
}

export const valueOf: Convert<unknown> = ({ admission }, record, _, request) =>
  resultValue(admission, record, request)

export const entryOf: Convert<Entry> = ({ admission }, record, clusterTime, request) =>
  toEntry(record, clusterTime, resultValue(admission, record, request))

/** Converts a record in the result of a write to an entry. Its remaining TTL counts from the machine's cluster time. */
export const appliedEntry = (backend: Backend, record: RecordView, request: CallRequest): Entry =>
  entryOf(backend, record, backend.log.machine.clusterTime, request)

/**
 * The slot of a key, if a read of this consistency can complete without waiting: `NO_SLOT` if the key is absent.
 * Undefined when the read has to wait, or the key is due.
 */
export function slotNow({ log }: Backend, key: Key, consistency: Consistency): number | undefined {
  if (!log.canReadNow(consistency)) return undefined
  const { users } = log.machine
  const slot = find(users, key)
  if (slot === NO_SLOT || expiresAt(users, slot) === 0) return slot
  return dueAt(users, slot, log.clusterTimeNow()) ? undefined : slot
}

/** Returns the entry in a slot that `slotNow` has just found. It runs no `read` hooks, so none may apply to the key. */
export function entryAt({ log }: Backend, slot: number, memory?: ReadMemory): Entry {
  const record = recordAt(log.machine.users, slot)
  const value = memory === undefined ? openStored(record.value) : memory.keepStored(record.value)
  return toEntry(record, timeForTtl(log, record), value)
}

/** The cluster time from which the remaining TTL of a record counts. Without a TTL, this saves reading the clock. */
const timeForTtl = (log: Backend['log'], record: RecordView): number =>
  record.expiresAt === 0 ? 0 : log.clusterTimeNow()

/** Like `slotNow`, and also undefined when the read has to wait for room in the read budget. */
export function slotFor(backend: Backend, key: Key, call: Call): number | undefined {
  const slot = slotNow(backend, key, call.consistency)
  const memory = memoryIn(call.options)
  if (memory === undefined || slot === undefined || slot === NO_SLOT) return slot
  return memory.hasRoom(openedBytesAt(backend.log.machine.users, slot)) ? slot : undefined
}

/**
 * Reads one key, without waiting if possible. Unlike `readMany`, it may throw synchronously if the call is invalid or
 * refused.
 */
export function readOne<R>(
  backend: Backend,
  operation: string,
  key: Key,
  call: Call,
  convert: Convert<R>,
): Promise<R | undefined> {
  const { log } = backend
  const admitted = admitRead(backend, operation, [readAccess(checkKey(key))], call)
  const isReady =
    !(admitted instanceof Promise) &&
    call.minRevision <= log.machine.revision &&
    call.signal?.aborted !== true
  const slot = isReady ? slotFor(backend, key, call) : undefined
  if (!isReady || slot === undefined) return readAdmitted(backend, admitted, [key], call, convert).then(first)
  noteRevision(call.options, log.machine.revision)
  if (slot === NO_SLOT) return ABSENT
  const record = recordAt(log.machine.users, slot)
  return Promise.resolve(convert(backend, record, timeForTtl(log, record), admitted.request))
}

const first = <R>(results: readonly R[]): R | undefined => results[0]

/**
 * Reads all keys from one state of the data, as recent as the call's consistency requires. An absent key gives
 * undefined.
 *
 * @throws `BATCH_TOO_LARGE` - the values have too many bytes for one result.
 */
export async function readMany<R>(
  backend: Backend,
  operation: string,
  keys: readonly Key[],
  call: Call,
  convert: Convert<R>,
): Promise<(R | undefined)[]> {
  return readAdmitted(backend, admitRead(backend, operation, keys.map(readAccess), call), keys, call, convert)
}

/**
 * Reads the entries of `keys`, and checks the revisions of the `compared` keys at the same moment. The caller must be
 * permitted to read both. The values of the compared keys are not decoded, and do not count towards the size of the
 * result.
 *
 * @throws like `readMany`.
 */
export async function readAndCompare(
  backend: Backend,
  operation: string,
  keys: readonly Key[],
  compared: readonly KeyRevision[],
  call: Call,
): Promise<ComparedRead> {
  const allKeys = compared.map(({ key }) => key).concat(keys)
  let revision = 0
  let changed: Key | undefined
  const compare = (clusterTime: number): void => {
    const { users } = backend.log.machine
    revision = backend.log.machine.revision
    changed = compared.find((earlierRead) => {
      const slot = liveSlot(users, earlierRead.key, clusterTime)
      return earlierRead.revision !== (slot === NO_SLOT ? 0 : revisionAt(users, slot))
    })?.key
  }
  const admitting = admitRead(backend, operation, allKeys.map(readAccess), call)
  const entries = await readAdmitted(backend, admitting, keys, call, entryOf, { allKeys, compare })
  return { entries, revision, changed }
}

/**
 * Performs the steps 2 to 4 of a read (see the top of this file), once `admitting` has resolved.
 *
 * @param comparison is given by `readAndCompare`. Its `allKeys` are expired if they are due, and its `compare` is
 *   called on the same state from which the values are read.
 */
async function readAdmitted<R>(
  backend: Backend,
  admitting: Admitted | Promise<Admitted>,
  keys: readonly Key[],
  call: Call,
  convert: Convert<R>,
  comparison?: { readonly allKeys: readonly Key[]; compare(clusterTime: number): void },
): Promise<(R | undefined)[]> {
  const { log, admission } = backend
  const admitted = await admitting
  const { clusterTime } = await readPointOf(log, call)
  const memory = memoryIn(call.options)
  let bytes = 0
  // Repeat after each wait for room, because the values may have been replaced by larger ones, or by due ones. Nothing
  // may be awaited between the last round and the reading of the values, so this loop cannot be an async function.
  for (;;) {
    if (call.consistency !== 'eventual')
      await expireKeys(backend, comparison?.allKeys ?? keys, clusterTime, call)
    if (memory === undefined) break
    const grantedBytes = bytes
    bytes = answerBytes(log.machine.users, keys)
    if (bytes <= grantedBytes) break
    const room = memory.wait(bytes, call)
    if (room === undefined) break
    await room
  }
  const { users, revision } = log.machine
  const isLarge = needsSteps(users, keys)
  noteRevision(call.options, revision)
  comparison?.compare(clusterTime)
  let permitted = admission.recheck(admitted)
  if (!isLarge) {
    return keys.map((key) => {
      const record = liveRecord(log.machine.users, key, clusterTime)
      return record === undefined ? undefined : convert(backend, record, clusterTime, permitted.request)
    })
  }

  // The caller's permissions may be revoked between two steps.
  const recheck = (): void => {
    permitted = admission.recheck(admitted)
  }
  const answer = (record: RecordView): R | undefined =>
    isRecordDue(record, clusterTime) ? undefined : convert(backend, record, clusterTime, permitted.request)
  // Count the whole result in advance. Otherwise other reads, which run between the steps, would take the same room.
  const reservedBytes = memory?.weigh(bytes) ?? 0
  memory?.hold(reservedBytes)
  return readInSteps(backend, keys, call, recheck, answer).finally(() => memory?.hold(-reservedBytes))
}

/**
 * Authorizes a read. Throws, or rejects with, the error that refuses it. If this node's state refuses a linearizable
 * read, the check is repeated on an up-to-date state. An `eventual` read is normally judged by this node's state alone.
 */
export function admitRead(
  { log, admission }: Backend,
  operation: string,
  access: readonly Access[],
  call: Call,
): Admitted | Promise<Admitted> {
  return admission.admitOrRefresh(log, operation, access, call, call.consistency === 'eventual')
}

/** Undefined if the key is absent or due. */
export function liveRecord(users: Keyspace, key: Key, clusterTime: number): RecordView | undefined {
  const slot = liveSlot(users, key, clusterTime)
  return slot === NO_SLOT ? undefined : recordAt(users, slot)
}

function liveSlot(users: Keyspace, key: Key, clusterTime: number): number {
  const slot = find(users, key)
  return slot === NO_SLOT || dueAt(users, slot, clusterTime) ? NO_SLOT : slot
}
