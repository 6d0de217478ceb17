/**
 * Shortcuts for the most frequent calls: `put`, `get` and `getEntry`. They behave like general-path.ts, but save its
 * extra promises and objects. For the same reason, the functions here take no objects of arguments.
 *
 * For each step, a shortcut either calls the same function as the general path, or hands the whole call over to
 * `runCall` when the step has work to do:
 *
 *   step                                `fastPut`          `fastRead`
 *   run inside a tracing span           hands over         hands over
 *   report the start                    `startReport`      `startReport`
 *   check the options                   `checkReported`    `checkReported`
 *   wait for earlier calls              hands over         reads do not wait
 *   serve an operation of a plugin      hands over         hands over if its keys are checked
 *   reject with an error                `rejectCall`       `rejectCall`
 *   let plugins delay the result        `holdAnswer`       reads are not delayed
 */
import type { Key, PutOptions, PutResult, ReadOptions, Value } from '../../../core/api/types.ts'
import { checkKey } from '../../../core/codec/index.ts'
import { openAt, recordAt } from '../../../core/machine/index.ts'
import type { CoreEvent } from '../../../core/telemetry.ts'
import { observe } from '../../node/waiters.ts'
import type { Call } from '../options/call-options.ts'
import { wantsEntries } from '../read/entry-reads.ts'
import { holdAnswer, rejectCall, runCall } from './general-path.ts'
import { get, put } from './key-operations.ts'
import type { StoreOperation } from './store-operation.ts'
import type { Backend } from '../backend.ts'
import { ABSENT, type Lookup, NO_SLOT, NOT_READY, entryAt, lookUpNow, readAccess } from '../read/read.ts'
import { memoryIn } from '../../node/read-memory.ts'
import { noteRevision } from '../read/view-revision.ts'
import { holdPostponed } from './store-calls.ts'
import type { StoreContext } from './store-context.ts'
import { put as proposePut } from '../write/write.ts'

/** Proposes a put at once, unless it is traced, is a step of a plugin's operation, or may have to wait for earlier calls. */
export function fastPut(
  store: StoreContext,
  key: Key,
  value: Value,
  options?: PutOptions,
): Promise<PutResult> {
  const { backend } = store
  const span = store.startSpan('put')
  const mayWait = store.order?.isIdle === false || mayWaitLong(backend, key, value)
  if (span !== undefined || store.scope !== undefined || mayWait)
    return runCall(store, { operation: put, first: key, second: value, options, span }) as Promise<PutResult>

  const report = store.startReport(put, store.events.put, key, options)
  // A later transaction of this caller waits for this write before it reads the key.
  const unappliedWrite = store.unapplied.beginDirect(typeof key === 'string' ? key : [])
  if (report !== undefined) report.next = unappliedWrite
  const observer = report ?? unappliedWrite
  let result: Promise<PutResult>
  try {
    const call = store.checkReported(put, options, report)
    result = proposePut(backend, call, key, value, observer)
    const isPostponed = !backend.writeState.postponedWrites.isIdle
    if (isPostponed)
      result = holdPostponed(store, { backend, operation: put, call, first: key, second: value }, result)
  } catch (error) {
    result = rejectCall(error, key, observer)
  }
  return holdAnswer(store, result)
}

/**
 * Whether a hook, a plugin's rule, an index or an earlier write may hold up this put. It must then stay out of the list
 * of `beginDirect`, where it would delay the readers of all other keys.
 */
function mayWaitLong({ admission, log, writeState }: Backend, key: Key, value: Value): boolean {
  if (admission.values.hasWriteHooks || log.ruleGate?.isOpen === false) return true
  const { holds, postponedWrites } = writeState
  if (!postponedWrites.isIdle) return true
  return !holds.isEmpty && typeof key === 'string' && holds.holdsBack([{ op: 'put', key, value }])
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
    const slot = lookUpAndAdmit(store, operation.name, checkKey(key), call)
    if (slot === NOT_READY) {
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
 * Like `lookUpNow`, but also `NOT_READY` if a `read` hook applies, or if the read may be refused. This node's
 * permissions may be out of date, so a refusal is always left to the operation's `run`.
 */
function lookUpAndAdmit(store: StoreContext, operation: string, key: Key, call: Call | undefined): Lookup {
  const { log, admission } = store.backend
  if (admission.values.hasReadHookFor(key) || store.parts.refusal() !== undefined) return NOT_READY
  const mayBeAborted =
    call === undefined ? store.defaults.signal !== undefined : call.signal?.aborted === true
  if (mayBeAborted || (call !== undefined && call.minRevision !== 0)) return NOT_READY
  const slot = lookUpNow(log, key, (call ?? store).consistency, memoryIn(call?.options))
  if (slot === NOT_READY || admission.hasNoReadTaps) return slot
  return admission.admitsNow(operation, readAccess(key), call ?? store.plainCall) ? slot : NOT_READY
}

/** Builds the result of a read from the key's slot: the value for a plain `get`, and otherwise the whole entry. */
function answerAt({ log }: Backend, operation: StoreOperation, slot: number, call?: Call): unknown {
  const isValue = operation === get && (call === undefined || !wantsEntries(call.options))
  const memory = memoryIn(call?.options)
  if (!isValue) return entryAt(log, slot, memory)
  const { users } = log.machine
  return memory === undefined ? openAt(users, slot) : memory.keepStored(recordAt(users, slot).value)
}
