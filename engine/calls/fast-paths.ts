/**
 * Shortcuts for the most frequent calls: `put`, `get` and `getEntry`. They behave like general-path.ts, but save its
 * extra promises and objects. For the same reason, the functions here take no objects of arguments.
 *
 * Each shortcut first asks whether the call needs something that only the general path does, and then hands it over.
 */
import type { Key, PutOptions, PutResult, ReadOptions, Value } from '../../core/api/types.ts'
import { checkKey } from '../../core/codec/index.ts'
import { openAt, recordAt } from '../../core/machine/index.ts'
import type { CoreEvent } from '../../core/telemetry.ts'
import { observe } from '../node/waiters.ts'
import type { Call } from './call-options.ts'
import { wantsEntries } from './entry-reads.ts'
import { holdAnswer, rejectCall, runCall } from './general-path.ts'
import { get, put } from './key-operations.ts'
import type { Backend, StoreOperation } from './operation.ts'
import { ABSENT, NO_SLOT, entryAt, readAccess, slotFor, slotNow } from './read.ts'
import { memoryIn } from './read-memory.ts'
import { noteRevision } from './scan/view-revision.ts'
import type { StoreContext } from './store-context.ts'
import { put as proposePut } from './write/write.ts'

/** Proposes a put at once, unless it is traced, is a step of a plugin's operation, or may have to wait for its turn. */
export function fastPut(
  store: StoreContext,
  key: Key,
  value: Value,
  options?: PutOptions,
): Promise<PutResult> {
  const { backend } = store
  const span = store.startSpan('put')
  const mayWait = store.order?.mustWait === true || backend.admission.values.hasWriteHooks
  if (span !== undefined || store.scope !== undefined || mayWait)
    return runCall(store, { operation: put, first: key, second: value, options, span }) as Promise<PutResult>

  const report = store.startReport(put, store.events.put, key, options)
  // A later transaction of this caller waits for this write before it reads the key.
  const unappliedWrite = store.unapplied.beginDirect(typeof key === 'string' ? key : [])
  if (report !== undefined) report.next = unappliedWrite
  const observer = report ?? unappliedWrite
  let result: Promise<PutResult>
  try {
    result = proposePut(backend, store.checkReported(put, options, report), key, value, observer)
    const mayBePostponed = !backend.writeState.postponedWrites.isIdle
    if (mayBePostponed && store.unfinished !== undefined) result = store.unfinished.write(result)
  } catch (error) {
    result = rejectCall(error, key, observer)
  }
  return holdAnswer(store, result)
}

/**
 * Answers `get` or `getEntry` at once if it can, and otherwise calls the operation's `run`. It leaves two cases to the
 * general path: a traced call, and a step whose key must be compared with the keys that its operation has declared.
 */
export function fastRead(
  store: StoreContext,
  operation: StoreOperation,
  event: CoreEvent<object>,
  key: Key,
  options: ReadOptions | undefined,
): Promise<unknown> {
  const { backend } = store
  const span = store.startSpan(operation.name)
  if (span !== undefined || store.scope?.steps?.isChecked === true)
    return runCall(store, { operation, first: key, options, span })

  const report = store.startReport(operation, event, key, options)
  try {
    // A plain read has no options to check or report. It gets a `Call` only if it cannot be answered at once.
    const isPlain = options === undefined && report === undefined
    const call = isPlain ? undefined : store.checkReported(operation, options, report)
    const slot = readySlot(store, checkKey(key), call)
    if (slot === undefined || !isAdmittedNow(store, operation, key, call)) {
      const waitingCall = call ?? store.check(undefined, operation.options)
      const reading = operation.run(backend, waitingCall, key, undefined)
      return observe(reading as Promise<unknown>, report)
    }
    const answer = slot === NO_SLOT ? undefined : answerAt(backend, operation, slot, call)
    if (call !== undefined) noteRevision(call.options, backend.log.machine.revision)
    report?.done(answer)
    report?.flush()
    return slot === NO_SLOT ? ABSENT : Promise.resolve(answer)
  } catch (error) {
    return rejectCall(error, key, report)
  }
}

/**
 * Returns the key's position in this node's data, or `NO_SLOT` for an absent key. Returns undefined if a `read` hook
 * applies to the key, or if the read may have to wait or be refused.
 */
function readySlot(store: StoreContext, key: Key, call: Call | undefined): number | undefined {
  const { backend } = store
  if (backend.admission.values.hasReadHookFor(key) || store.parts.refusal() !== undefined) return undefined
  if (call === undefined)
    return store.defaults.signal === undefined ? slotNow(backend, key, store.consistency) : undefined
  if (call.signal?.aborted === true || call.minRevision !== 0) return undefined
  return slotFor(backend, key, call)
}

/**
 * Authorizes a read by this node's state. That state may be out of date, so false only means that `run` must decide.
 */
function isAdmittedNow(
  store: StoreContext,
  { name }: StoreOperation,
  key: Key,
  call: Call | undefined,
): boolean {
  const { admission } = store.backend
  return admission.hasNoReadTaps || admission.admitsNow(name, readAccess(key), call ?? store.plainCall)
}

/** Builds the result of a read from the key's slot: the value for a plain `get`, and otherwise the whole entry. */
function answerAt(
  backend: Backend,
  operation: StoreOperation,
  slot: number,
  call: Call | undefined,
): unknown {
  const isValue = operation === get && (call === undefined || !wantsEntries(call.options))
  const memory = memoryIn(call?.options)
  if (!isValue) return entryAt(backend, slot, memory)
  const { users } = backend.log.machine
  return memory === undefined ? openAt(users, slot) : memory.keepStored(recordAt(users, slot).value)
}
