/**
 * Reads keys and ranges from this node's copy of the data. It serves `get`, `getMany`, `entries`, `db.local` and the
 * reads of transactions, and is called mainly by key-operations.ts and kv.ts. A read has four steps, except that
 * `db.local` never waits:
 *
 * 1. It is admitted: the `authorize` hooks of plugins check the caller's permissions.
 * 2. It waits for its read point, the moment at which this node has applied enough of the log for the consistency that
 *    the call asks for. The read point also gives the cluster time, the clock by which keys expire.
 * 3. It deals with due keys, whose TTL has ended but which are still stored. A linearizable read first has the due keys
 *    in its range expired through the log, as a change with its own revision. An `eventual` read only hides them, and
 *    so does any read while the log accepts no writes (`isReadOnly`).
 * 4. It takes all its values from one state of the data, and passes them through the `read` hooks of plugins. A small
 *    result, or a single value, is built synchronously. Any other result, and any range, is read in steps from a view,
 *    a snapshot that later writes do not change.
 *
 * The "machine" is the state machine that holds the data, and `users` is its table of the application's keys. A "slot"
 * is a key's position in that table, or -1 for an absent key. A call may have a `ReadMemory`, which counts its result
 * against the node's memory budget for reads. Such a call may also have to wait for room in that budget.
 */
import type { Access, CallRequest } from '../../core/api/hook-events.ts'
import type { KeyRange } from '../../core/api/operations.ts'
import type { LocalReads } from '../api/store.ts'
import type { Consistency, Entry, Key } from '../../core/api/types.ts'
import { TimeSlice } from '../../core/base/time.ts'
import { checkKey, compareKeys, openStored, storedBytes, uncompressedBytes } from '../../core/codec/index.ts'
import { ConcordError } from '../../core/errors.ts'
import { stoppedError } from '../node/state-errors.ts'
import {
  type RecordView,
  USERS,
  type View,
  dueAt,
  expiresAt,
  find,
  keyAt,
  openAt,
  openView,
  openedBytesAt,
  recordAt,
  revisionAt,
} from '../../core/machine/index.ts'
import { dueSlots, keysInOrder } from '../../core/machine/keyspace/keyspace.ts'
import type { MonitoredStream } from './access-monitor.ts'
import type { Admission, Admitted } from './admission.ts'
import { type Call, checkLocalRead, invalidOption, throwIfAborted } from './call-options.ts'
import { readPointOf } from './deferred-check.ts'
import { withCursor } from './hidden-keys.ts'
import type { Backend } from './operation.ts'
import { type ReadMemory, memoryIn } from './read-memory.ts'
import { STEP_MS, answerBytes, needsSteps, readInSteps } from './read-steps.ts'
import { toEntry } from './results.ts'
import { type ViewRevision, noteRevision } from './scan/view-revision.ts'
import type { ComparedRead, KeyRevision } from './txn/read-set.ts'

/**
 * How many entries `readEntries` copies from its view in one step. The first step is small, because many readers need
 * only a few entries. Each further step is twice as large, up to `most`. A step ends early when its values reach
 * `bytes`.
 */
const ENTRIES_STEP = { first: 4, most: 256, bytes: 256 * 1024 } as const

/**
 * How many keys of its range `expireRange` checks in one step. The steps double from `first` to `most`. For each of
 * these keys, a step may also list `duePerKey` due keys of the store, which is much cheaper than a look-up.
 */
const DUE_STEP = { first: 64, most: 16_384, duePerKey: 16 } as const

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
  if (memory === undefined) return admission.runReadHooks(record, request)
  if (!admission.hasReadHookFor(record.key)) return memory.keepStored(record.value)
  return memory.keep(admission.runReadHooks(record, request), uncompressedBytes(record.value))
}

export const valueOf: Convert<unknown> = ({ admission }, record, _, request) =>
  resultValue(admission, record, request)

export const entryOf: Convert<Entry> = ({ admission }, record, clusterTime, request) =>
  toEntry(record, clusterTime, resultValue(admission, record, request))

/** Converts a record in the result of a write to an entry. Its remaining TTL counts from the machine's cluster time. */
export const appliedEntry = (backend: Backend, record: RecordView, request: CallRequest): Entry =>
  entryOf(backend, record, backend.log.machine.clusterTime, request)

/**
 * The slot of a key, if a read of this consistency can complete without waiting: -1 when the key is absent.
 * Undefined when the read has to wait, or the key is due.
 */
export function slotNow({ log }: Backend, key: Key, consistency: Consistency): number | undefined {
  if (!log.canReadNow(consistency)) return undefined
  const { users } = log.machine
  const slot = find(users, key)
  if (slot === -1 || expiresAt(users, slot) === 0) return slot
  return dueAt(users, slot, log.clusterTimeNow()) ? undefined : slot
}

/** Returns the entry in a slot that `slotNow` has just found. It runs no `read` hooks, so none may apply to the key. */
export function entryAt({ log }: Backend, slot: number, memory?: ReadMemory): Entry {
  const record = recordAt(log.machine.users, slot)
  const value = memory === undefined ? openStored(record.value) : memory.keepStored(record.value)
  return toEntry(record, record.expiresAt === 0 ? 0 : log.clusterTimeNow(), value)
}

/** Like `slotNow`, and also undefined when the read has to wait for room in the read budget. */
export function slotFor(backend: Backend, key: Key, call: Call): number | undefined {
  const slot = slotNow(backend, key, call.consistency)
  const memory = memoryIn(call.options)
  if (memory === undefined || slot === undefined || slot === -1) return slot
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
  if (slot === -1) return ABSENT
  const record = recordAt(log.machine.users, slot)
  const clusterTime = record.expiresAt === 0 ? 0 : log.clusterTimeNow()
  return Promise.resolve(convert(backend, record, clusterTime, admitted.request))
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
      const slot = find(users, earlierRead.key)
      return (
        earlierRead.revision !==
        (slot === -1 || dueAt(users, slot, clusterTime) ? 0 : revisionAt(users, slot))
      )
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
  // Repeat after each wait for room, because the values may have been replaced by larger ones, or by due ones.
  for (let grantedBytes = 0; ; grantedBytes = bytes) {
    if (call.consistency !== 'eventual')
      await expireKeys(backend, comparison?.allKeys ?? keys, clusterTime, call)
    if (memory !== undefined) bytes = answerBytes(log.machine.users, keys)
    const room = bytes > grantedBytes ? memory?.wait(bytes, call) : undefined
    if (room === undefined) break
    await room
  }
  const { users, revision } = log.machine
  const isLarge = needsSteps(users, keys)
  noteRevision(call.options, revision)
  comparison?.compare(clusterTime)
  let { request } = admission.recheck(admitted)
  if (!isLarge) {
    return keys.map((key) => {
      const record = liveRecord(backend, key, clusterTime)
      return record === undefined ? undefined : convert(backend, record, clusterTime, request)
    })
  }
  // The caller's permissions may be revoked between two steps.
  const resume = (): void => void ({ request } = admission.recheck(admitted))
  // Count the whole result in advance. Otherwise other reads, which run between the steps, would take the same room.
  const reservedBytes = memory?.weigh(bytes) ?? 0
  memory?.hold(reservedBytes)
  return readInSteps(backend, keys, call, resume, (record) => {
    const { expiresAt: due } = record
    return due !== 0 && due <= clusterTime ? undefined : convert(backend, record, clusterTime, request)
  }).finally(() => memory?.hold(-reservedBytes))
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
function liveRecord({ log }: Backend, key: Key, clusterTime: number): RecordView | undefined {
  const { users } = log.machine
  const slot = find(users, key)
  return slot === -1 || dueAt(users, slot, clusterTime) ? undefined : recordAt(users, slot)
}

/**
 * Creates `db.local`, which reads this node's copy of the data synchronously. If no hook applies and the key exists
 * without a TTL, `get` only looks the key up and decodes its value. It creates no promise, entry or call object.
 *
 * @param check creates a call without options, or throws the error that refuses it.
 * @param isRefused whether the node refuses these reads now.
 */
export function localReads(backend: Backend, check: () => Call, isRefused: () => boolean): LocalReads {
  const { log, admission } = backend
  const getEntry = (key: Key, options?: unknown, collection?: unknown): Entry | undefined => {
    checkLocalRead(options, collection)
    checkKey(key)
    const call = check()
    if (log.isStopped) throw stoppedError(log.stopCause)
    const now = log.clusterTimeNow()
    const { request } = admission.admit('get', [readAccess(key)], call)
    const record = liveRecord(backend, key, now)
    return record === undefined ? undefined : entryOf(backend, record, now, request)
  }
  const get = (key: Key, options?: unknown, collection?: unknown): unknown => {
    checkLocalRead(options, collection)
    if (admission.authorizes || log.isStopped || isRefused() || admission.hasReadHookFor(checkKey(key)))
      return getEntry(key)?.value
    const { users } = log.machine
    const slot = find(users, key)
    return slot === -1 || expiresAt(users, slot) !== 0 ? getEntry(key)?.value : openAt(users, slot)
  }
  return { get, getEntry } as LocalReads
}

// ------------------------------------------------------------------------------------ ranges

export const isInRange = (key: Key, { prefix = '', from = '', to, after }: KeyRange): boolean =>
  key.startsWith(prefix) &&
  compareKeys(key, from) >= 0 &&
  (to === undefined || compareKeys(key, to) <= 0) &&
  (after === undefined || compareKeys(key, after) > 0)

/**
 * Prepares the read of a range: authorizes it, waits for its read point, and deals with due keys (the steps 1 to 3 at
 * the top of this file). A caller may be admitted for only some keys with the prefix. The request's `visible` then
 * tells which.
 */
export async function admitRange(
  backend: Backend,
  range: KeyRange,
  call: Call,
): Promise<{ readonly admitted: Admitted; readonly clusterTime: number }> {
  const { prefix = '', limit = Infinity } = range
  const admitted = await admitRead(backend, 'entries', [{ permission: 'read', prefix }], call)
  const { clusterTime } = await readPointOf(backend.log, call)
  if (call.consistency !== 'eventual' && limit > 0) await expireRange(backend, range, clusterTime, call)
  return { admitted, clusterTime }
}

/**
 * Yields the entries of `db.entries`, in key order and from one view. The options `prefix`, `after` and `keysOnly` come
 * from `call`. It pauses regularly, so that a long range does not block the event loop.
 *
 * @param viewRevision receives the revision of the view.
 */
export async function* readEntries(
  backend: Backend,
  call: Call,
  viewRevision: ViewRevision,
): AsyncGenerator<Entry, undefined, undefined> {
  const { clock, admission, monitor } = backend
  const { prefix = '', after, keysOnly = false } = call.options
  if (typeof keysOnly !== 'boolean') throw invalidOption('keysOnly', keysOnly, 'true or false')
  if (typeof prefix !== 'string') throw invalidOption('prefix', prefix, 'a string')
  if (after !== undefined) checkKey(after)
  const patienceMs = call.deadlineMs - clock.monotonicMs()
  const { admitted, clusterTime } = await admitRange(backend, { prefix, after }, call)
  let current = admission.recheck(admitted)
  // Do not keep the machine in a variable here. A restore may replace it, and the variable would keep the old machine
  // in memory for as long as the reader keeps this generator.
  const view = openRange(backend, prefix, after, viewRevision)
  const slice = new TimeSlice(clock, STEP_MS)
  const pause = (): Promise<void> => slice.nextOfJob().then(() => throwIfAborted(call))
  const reader = new MonitoredView(view)
  const monitoring = monitor.start(reader, current)
  const memory = memoryIn(call.options)
  if (memory?.isReadInPages === true) view.markReadInPages()
  let cursor = after
  try {
    let step: number = ENTRIES_STEP.first
    let sincePause = 0
    for (;;) {
      reader.throwIfRefused()
      const records = view.next(step, ENTRIES_STEP.bytes)
      if (records === undefined) break
      const stepBytes = memory === undefined ? 0 : bytesOfValues(records)
      memory?.hold(stepBytes)
      for (const record of records) {
        const bytes = memory === undefined || keysOnly ? 0 : uncompressedBytes(record.value)
        if (memory?.hasRoom(bytes) === false)
          await memory.wait(bytes, { deadlineMs: clock.monotonicMs() + patienceMs, signal: call.signal })
        // Check the permissions before each record, because they may be revoked while a slow reader iterates.
        reader.throwIfRefused()
        current = admission.recheck(current)
        view.used()
        if (current.request.visible?.(record.key) === false) continue
        cursor = record.key
        if (record.expiresAt === 0 || record.expiresAt > clusterTime) {
          const before = memory?.bytes ?? 0
          const entry = keysOnly
            ? toEntry(record, clusterTime, null)
            : entryOf(backend, record, clusterTime, current.request)
          const entryBytes = (memory?.bytes ?? 0) - before
          yield entry
          memory?.hold(-entryBytes)
        }
        if (slice.isOver) await pause()
      }
      memory?.hold(-stepBytes)
      sincePause += step
      step = Math.min(step * 2, ENTRIES_STEP.most)
      if (sincePause < ENTRIES_STEP.most) continue
      await pause()
      sincePause = 0
    }
  } catch (error) {
    throw withCursor(error, cursor)
  } finally {
    monitoring.stop()
    view.close()
  }
  return undefined
}

const bytesOfValues = (records: readonly RecordView[]): number =>
  records.reduce((sum, { value }) => sum + storedBytes(value), 0)

function openRange(backend: Backend, prefix: string, after: Key | undefined, at: ViewRevision): View {
  const { machine } = backend.log
  at.revision = machine.revision
  return openView(machine, { prefix, after, budget: backend.iterators })
}

/**
 * Lets the `AccessMonitor` end an iterator whose caller has lost its permissions. The view is released at once, and the
 * error is thrown at the iterator's next read.
 */
class MonitoredView implements MonitoredStream {
  readonly #view: View
  #refusal: unknown

  constructor(view: View) {
    this.#view = view
  }

  end(error: unknown): void {
    this.#refusal = error
    this.#view.close()
  }

  throwIfRefused(): void {
    if (this.#refusal !== undefined) throw this.#refusal as Error
  }
}

// ------------------------------------------------------------------------------------ due keys

/**
 * Expires the due keys among `keys` through the log, unless it is read-only. It loops because a key may be written
 * again during the wait, and be due again.
 *
 * Merely hiding a due key would not be linearizable. The clock of a later leader may be a little behind, and that
 * leader would show the key again.
 */
async function expireKeys(
  backend: Backend,
  keys: readonly Key[],
  clusterTime: number,
  call: Call,
): Promise<void> {
  for (;;) {
    const due = keys.filter((key) => isDue(backend, key, clusterTime))
    if (due.length === 0 || backend.log.isReadOnly === true) return
    await expire(backend, due, call)
  }
}

function isDue({ log }: Backend, key: Key, clusterTime: number): boolean {
  const slot = find(log.machine.users, key)
  return slot !== -1 && dueAt(log.machine.users, slot, clusterTime)
}

/**
 * Like `expireKeys`, for the keys of a range. It runs before the range is read, because that read would only hide them.
 *
 * There are two ways to find these keys: list all due keys of the store, or walk through the range. Normally few keys
 * are due, but after a long stop there may be millions. So both ways are tried in growing steps, until one of them has
 * reached its end. The cost thus follows the smaller of two numbers: the keys in the range, and the due keys of the
 * store. A range of ten keys takes one small step, however many other keys are due.
 */
async function expireRange(
  backend: Backend,
  range: KeyRange,
  clusterTime: number,
  call: Call,
): Promise<void> {
  const { log } = backend
  const start = [range.prefix ?? '', range.from ?? '', range.after ?? ''].sort(compareKeys)[2]!
  let cursor = start
  let step: number = DUE_STEP.first
  while (log.isReadOnly !== true) {
    // A restore, or a snapshot of the leader, may have replaced the machine in the meantime.
    const { users, settings, revision, clusterTime: appliedTime } = log.machine
    const listed = range.keys ?? allDueKeys(backend, clusterTime, step * DUE_STEP.duePerKey)
    const keys = listed ?? keysInOrder(users, cursor, true, step)
    const isLast = listed !== undefined || keys.length < step || !isInRange(keys.at(-1)!, range)
    const due = keys.filter((key) => isInRange(key, range) && isDue(backend, key, clusterTime))
    if (isLast && due.length === 0) return
    for (let at = 0; at < due.length; at += settings.batch)
      await expireKeys(backend, due.slice(at, at + settings.batch), clusterTime, call)
    if (!isLast) await log.pause()
    throwIfAborted(call)
    // Start again if the machine may have applied a write from before `clusterTime`. With a short TTL, such a write
    // leaves a due key in the part of the range that has been checked. A later write cannot do that.
    if (appliedTime < clusterTime && log.machine.revision !== revision) cursor = start
    else if (!isLast) cursor = keys.at(-1)!
    step = Math.min(step * 2, DUE_STEP.most)
  }
}

/** Returns all due keys of the application, or undefined if there are `limit` or more. */
function allDueKeys({ log }: Backend, clusterTime: number, limit: number): Key[] | undefined {
  const { users } = log.machine
  const slots = dueSlots(users, clusterTime, limit)
  return slots.length < limit ? slots.map((slot) => keyAt(users, slot)) : undefined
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
