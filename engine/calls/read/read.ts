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
 * is a key's position in that table, and is valid only until the next `await`. A call may have a `ReadMemory`, which
 * counts its result against the node's memory budget for reads. Such a call may also have to wait for room there.
 */
import type { Access, CallRequest } from '../../../core/api/hook-events.ts'
import type { Consistency, Entry, Key, Revision } from '../../../core/api/types.ts'
import { TimeSlice } from '../../../core/base/time.ts'
import { checkKey, openStored, uncompressedBytes } from '../../../core/codec/index.ts'
import {
  type Keyspace,
  type RecordView,
  dueAt,
  expiresAt,
  find,
  openedBytesAt,
  recordAt,
  revisionAt,
} from '../../../core/machine/index.ts'
import type { Admission, Admitted } from '../access/admission.ts'
import { type Call, throwIfAborted } from '../options/call-options.ts'
import { readPointOf } from '../access/deferred-check.ts'
import { expireKeys, isRecordDue } from './due-keys.ts'
import type { Backend } from '../backend.ts'
import { type ReadMemory, memoryIn } from '../../node/read-memory.ts'
import { STEP_MS, answerBytes, checkAnswerBytes, needsSteps, readInSteps } from './read-steps.ts'
import { toEntry } from './results.ts'
import { noteRevision } from './view-revision.ts'
import type { NodeSnapshot } from './node-snapshot.ts'

/** A key, and the revision that it is expected to have. 0 means that the key is absent. */
export interface KeyRevision {
  readonly key: Key
  readonly revision: Revision
}

/** The result of reading some keys, and comparing the revisions of others, at one moment. */
export interface ComparedRead {
  /** One for each key that was read, in order. Undefined for an absent key. */
  readonly entries: readonly (Entry | undefined)[]
  /** The revision of the store at that moment. */
  readonly revision: Revision
  /** The first compared key that had another revision than expected, if there was one. */
  readonly changed: Key | undefined
}

type Log = Backend['log']

/** The slot that the machine's `find` returns for an absent key. */
export const NO_SLOT = -1

/** The result of every read of an absent key that completes at once. */
export const ABSENT = Promise.resolve(undefined)

export const readAccess = (key: Key): Access => ({ permission: 'read', key })

/** Converts a record that exists to the result of a read, at the cluster time of the read. */
type Convert<R> = (backend: Backend, record: RecordView, clusterTime: number, request: CallRequest) => R

// --------------------------------------------------------------------------------------- the four reads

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
  const slot = isReady ? lookUpNow(log, key, call.consistency, memoryIn(call.options)) : NOT_READY
  if (!isReady || slot === NOT_READY) return readAdmitted(backend, admitted, [key], call, convert).then(first)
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
 * @param snapshot is moved to the moment of this read, unless a compared key has changed.
 * @throws like `readMany`.
 */
export async function readAndCompare(
  backend: Backend,
  operation: string,
  keys: readonly Key[],
  compared: readonly KeyRevision[],
  call: Call,
  snapshot?: NodeSnapshot,
): Promise<ComparedRead> {
  const allKeys = compared.map(({ key }) => key).concat(keys)
  const admitting = admitRead(backend, operation, allKeys.map(readAccess), call)
  return await whenReady(backend, admitting, { keys, allKeys, call }, (read) => {
    const { users, revision } = backend.log.machine
    const { clusterTime } = read
    const changed = compared.find((old) => old.revision !== liveRevision(users, old.key, clusterTime))?.key
    if (changed === undefined)
      snapshot?.moveTo(backend.log.machine, clusterTime, backend.iterators.limitBytes)
    const entries = readValues(backend, read, entryOf)
    if (Array.isArray(entries)) return { entries, revision, changed }
    return entries.then((largeResult) => ({ entries: largeResult, revision, changed }))
  })
}

/**
 * Reads the entries that `keys` had at the snapshot of a transaction. Returns undefined if the snapshot is gone. The
 * caller needs the permission to read the keys now.
 *
 * @throws like `readMany`.
 */
export async function readAtSnapshot(
  backend: Backend,
  keys: readonly Key[],
  snapshot: NodeSnapshot,
  call: Call,
): Promise<(Entry | undefined)[] | undefined> {
  const { log, clock, admission } = backend
  const admitting = admitRead(backend, 'txn', keys.map(readAccess), call)
  const resultBytes = (): number => {
    let bytes = 0
    for (const key of keys) {
      const record = snapshot.recordOf(log.machine, key)
      if (record !== undefined) bytes += uncompressedBytes(record.value)
    }
    return checkAnswerBytes(bytes, keys)
  }
  return await whenReady(
    backend,
    admitting,
    { keys, allKeys: keys, call, resultBytes },
    async ({ admitted }) => {
      const memory = memoryIn(call.options)
      const bytes = resultBytes()
      // As in `readValues`, count the whole result in advance, and let other work run between the steps.
      const release = memory?.holdUntilReleased(memory.weigh(bytes))
      const slice = new TimeSlice(clock, STEP_MS)
      const entries: (Entry | undefined)[] = []
      try {
        for (const key of keys) {
          if (slice.isOver) await slice.next()
          throwIfAborted(call)
          const { request } = admission.recheck(admitted)
          if (!snapshot.isHeldIn(log.machine)) return undefined
          const record = snapshot.recordOf(log.machine, key)
          entries.push(record && entryOf(backend, record, snapshot.timeIn(log.machine), request))
        }
        return entries
      } finally {
        release?.()
      }
    },
  )
}

// -------------------------------------------------------------------------------------- their steps

interface WantedRead {
  readonly keys: readonly Key[]
  readonly allKeys: readonly Key[]
  readonly call: Call
  /** The size of the result, if it does not consist of the present values of `keys`. */
  readonly resultBytes?: () => number
}

/** A read that has passed the steps 1 to 3. */
interface ReadyRead {
  readonly keys: readonly Key[]
  readonly call: Call
  readonly admitted: Admitted
  readonly clusterTime: number
}

/**
 * Step 1. Throws, or rejects with, the error that refuses the read. If this node's state refuses a linearizable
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

/** The steps 2 to 4 of a read that compares nothing. */
function readAdmitted<R>(
  backend: Backend,
  admitting: Admitted | Promise<Admitted>,
  keys: readonly Key[],
  call: Call,
  convert: Convert<R>,
): Promise<(R | undefined)[]> {
  const request = { keys, allKeys: keys, call }
  return whenReady(backend, admitting, request, (read) => readValues(backend, read, convert))
}

/**
 * The steps 2 and 3. Waits until the values of `keys` fit into the memory budget, and none of `allKeys` (these and the
 * compared keys) needs to be expired. Any write could end that state. So the read goes on in `onReady`, which is called
 * synchronously, and not after a further `await`.
 */
async function whenReady<T>(
  backend: Backend,
  admitting: Admitted | Promise<Admitted>,
  { keys, allKeys, call, resultBytes }: WantedRead,
  onReady: (read: ReadyRead) => T | Promise<T>,
): Promise<T> {
  const admitted = await admitting
  const { clusterTime } = await readPointOf(backend.log, call)
  const memory = memoryIn(call.options)
  let grantedBytes = 0
  // Repeat after each wait for room, because the values may have been replaced by larger ones, or by due ones.
  for (;;) {
    if (call.consistency !== 'eventual') await expireKeys(backend, allKeys, clusterTime, call)
    const bytes = memory === undefined ? 0 : (resultBytes?.() ?? answerBytes(backend.log.machine.users, keys))
    const room = bytes > grantedBytes ? memory?.wait(bytes, call) : undefined
    if (room === undefined) return onReady({ keys, call, admitted, clusterTime })
    await room
    grantedBytes = bytes
  }
}

/** Step 4. Takes the values from the present state. Returns a promise only for a result that is read in steps. */
function readValues<R>(
  backend: Backend,
  { keys, call, admitted, clusterTime }: ReadyRead,
  convert: Convert<R>,
): (R | undefined)[] | Promise<(R | undefined)[]> {
  const { log, admission } = backend
  const { users, revision } = log.machine
  const isLarge = needsSteps(users, keys)
  noteRevision(call.options, revision)
  let { request } = admission.recheck(admitted)
  const answer = (record: RecordView | undefined): R | undefined =>
    record === undefined || isRecordDue(record, clusterTime)
      ? undefined
      : convert(backend, record, clusterTime, request)
  if (!isLarge) return keys.map((key) => answer(liveRecord(log.machine.users, key, clusterTime)))

  // The caller's permissions may be revoked between two steps.
  const recheck = (): void => {
    request = admission.recheck(admitted).request
  }
  // Count the whole result in advance. Otherwise other reads, which run between the steps, would take the same room.
  const memory = memoryIn(call.options)
  const release = memory?.holdUntilReleased(memory.weigh(answerBytes(users, keys)))
  return readInSteps(backend, keys, call, recheck, answer).finally(release)
}

// -------------------------------------------------------------------------------------- looking a key up

/** Stands for a slot if the read must go through all its steps. It is a number like a slot, to keep `get` fast. */
export const NOT_READY = -2

/** The key's slot, `NO_SLOT` if the key is absent, or `NOT_READY`. */
export type Lookup = number

/** Looks a key up if the steps 2 and 3 have nothing to do: the log is ready, there is room, the key is not due. */
export function lookUpNow(log: Log, key: Key, consistency: Consistency, memory?: ReadMemory): Lookup {
  if (!log.canReadNow(consistency)) return NOT_READY
  const { users } = log.machine
  const slot = find(users, key)
  if (slot === NO_SLOT) return NO_SLOT
  // Only a key with a TTL is worth reading the clock for.
  if (expiresAt(users, slot) !== 0 && dueAt(users, slot, log.clusterTimeNow())) return NOT_READY
  return memory === undefined || memory.hasRoom(openedBytesAt(users, slot)) ? slot : NOT_READY
}

/** Undefined if the key is absent or due. */
export function liveRecord(users: Keyspace, key: Key, clusterTime: number): RecordView | undefined {
  const slot = find(users, key)
  return slot === NO_SLOT || dueAt(users, slot, clusterTime) ? undefined : recordAt(users, slot)
}

/** 0 if the key is absent or due. */
function liveRevision(users: Keyspace, key: Key, clusterTime: number): number {
  const slot = find(users, key)
  return slot === NO_SLOT || dueAt(users, slot, clusterTime) ? 0 : revisionAt(users, slot)
}

// -------------------------------------------------------------------------------------- from records to results

/**
 * Returns a record's value as the caller gets it, after the `read` hooks. If the call has a `ReadMemory`, the value is
 * counted there, and may be returned encoded.
 */
function resultValue(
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

/** Returns the entry in a slot that `lookUpNow` has just found. It runs no `read` hooks, so none may apply. */
export function entryAt(log: Log, slot: number, memory?: ReadMemory): Entry {
  const record = recordAt(log.machine.users, slot)
  const value = memory === undefined ? openStored(record.value) : memory.keepStored(record.value)
  return toEntry(record, timeForTtl(log, record), value)
}

/** The cluster time from which the remaining TTL of a record counts. Without a TTL, this saves reading the clock. */
const timeForTtl = (log: Log, record: RecordView): number =>
  record.expiresAt === 0 ? 0 : log.clusterTimeNow()
