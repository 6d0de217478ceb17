/**
 * The entry for all writes of the store. The writes of one call become one command, which is proposed: handed to the
 * replicated log, so that every member's state machine applies it.
 *
 * `write` has the call admitted (authorized by plugins), and then chooses one of two ways:
 *
 * - If there are no `write` hooks and there is nothing to wait for, it proposes the command at once (propose-write.ts).
 * - Otherwise the write takes its place among its caller's other writes, and is proposed later (write-in-order.ts).
 *
 * `put` also has a fast path for the most common case, in which neither admission nor waiting is needed.
 */
import type { Access, Write } from '../../../core/api/hook-events.ts'
import type { Key, PutResult } from '../../../core/api/types.ts'
import type { Writer } from '../../../core/codec/bytes.ts'
import { checkKey } from '../../../core/codec/index.ts'
import { encodeDelete, encodeIncrement, encodePut, encodeTouch } from '../../../core/machine/index.ts'
import { type Observer, observe, relay } from '../../node/waiters.ts'
import type { Admitted } from '../admission.ts'
import { recordTtl } from '../call-events.ts'
import type { Call } from '../call-options.ts'
import { checkTtl } from '../ttl.ts'
import type { Backend } from '../operation.ts'
import type { Encode } from './bare-command.ts'
import { enableGuards, mustEnableGuards, withGuardAccess } from './guard.ts'
import { propose } from './propose-write.ts'
import { mayNeedReencoding, reencode } from './reencode.ts'
import { NO_ACCESS, type RequestedWrite, accessOf, pendingOf } from './requested-write.ts'
import { orFirstResult } from './retried-write.ts'
import { headerOf } from './revocable-write.ts'
import { writeInOrder } from './write-in-order.ts'

/** Authorizes the writes of a call, and proposes them as one command. Throws or rejects if the call is refused. */
export function write<R>(backend: Backend, call: Call, requested: RequestedWrite<R>): Promise<R> {
  const { admission } = backend
  const { writes, reads } = requested
  recordTtl(call.record, writes)
  if (call.record?.within !== undefined && admission.touchesNonRecord(writes))
    call.record.touchesNonRecord = true
  const access = admission.hasNoTaps ? NO_ACCESS : withGuardAccess(accessOf(writes, reads), call.guard)
  if (call.requestId === undefined) return attempt(backend, call, requested, access)
  return orFirstResult(backend, call, requested, access, (attemptCall) =>
    attempt(backend, attemptCall, requested, access),
  )
}

/** Checks the call's limits and permissions, and sends it on one of the two ways. */
function attempt<R>(
  backend: Backend,
  call: Call,
  requested: RequestedWrite<R>,
  access: readonly Access[],
): Promise<R> {
  const refusal = requested.checkLimits?.()
  if (refusal !== undefined) return refusal

  const { log, admission } = backend
  let admitting = admission.admitOrRefresh(log, requested.operation, access, call)
  if (mustEnableGuards(log, call.guard)) admitting = thenEnableGuards(backend, call, admitting)

  const needsHooks = admission.needsWriteHooks(requested.writes)
  if (needsHooks || admitting instanceof Promise || mustWait(backend, call, requested))
    return writeInOrder(backend, call, requested, admitting)
  return propose(backend, call, requested, admitting)
}

/** Whether the write must follow a postponed write of its caller. */
function mustWait<R>(backend: Backend, call: Call, requested: RequestedWrite<R>): boolean {
  const { postponedWrites } = backend.admission
  return !postponedWrites.isIdle && !postponedWrites.isTurnOf(backend, pendingOf(call, requested))
}

/**
 * Waits for the authorization, and then enables guards in the cluster (guard.ts). The order matters, because enabling
 * guards raises the cluster's apply version, and only an authorized caller may cause that.
 */
function thenEnableGuards(
  { log }: Backend,
  call: Call,
  admitting: Admitted | Promise<Admitted>,
): Promise<Admitted> {
  const late = Promise.resolve(admitting).then(async (admitted) => {
    await enableGuards(log, call)
    return admitted
  })
  // Avoid an unhandled rejection: the write may fail for another reason before it awaits this promise.
  late.catch(() => undefined)
  return late
}

/** Checks a put and proposes it. Throws if it is invalid or refused. */
export function put(
  backend: Backend,
  call: Call,
  key: Key,
  value: unknown,
  observer?: Observer,
): Promise<PutResult> {
  const ttlMs = checkTtl(call.options.ttl)
  checkKey(key)
  if (mayTakeFastPath(backend, call)) return proposePut(backend, call, key, value, ttlMs, observer)
  const result = write<PutResult>(backend, call, singleWrite({ op: 'put', key, value, ttlMs }))
  return call.record === undefined ? relay(result, observer) : observe(result, observer)
}

function mayTakeFastPath({ log, admission }: Backend, call: Call): boolean {
  if (admission.authorizes || admission.hasWriteHooks) return false
  if (call.requestId !== undefined) return false
  return admission.postponedWrites.isIdle && !mustEnableGuards(log, call.guard)
}

/**
 * The fast path of `put`. It does the same as `proposeDirectly` in propose-write.ts, but creates no objects to describe
 * the write. For the same reason, its arguments are not bundled.
 */
function proposePut(
  backend: Backend,
  call: Call,
  key: Key,
  value: unknown,
  ttlMs: number | undefined,
  observer: Observer | undefined,
): Promise<PutResult> {
  const { log, admission, buffers } = backend
  if (ttlMs !== undefined && call.record !== undefined) call.record.ttl = ttlMs / 1000
  const header = headerOf(call, admission.traceOf('put', call))
  const compressor = admission.compressorOf(call)
  const encodeCommand = (writer: Writer): void => {
    const start = writer.length
    buffers.prepare(writer)
    encodePut(writer, header, key, value, ttlMs, log.machine.settings.valueBytes)
    if (!mayNeedReencoding(backend, call, writer, start, compressor)) return
    const encoded = { writer, start, header, compressor }
    const requested = singleWrite({ op: 'put', key, value, ttlMs })
    reencode(backend, call, requested, encoded, (encodeLate) => log.propose(encodeLate, call))
  }
  return log.propose<PutResult>(encodeCommand, call, undefined, observer)
}

/** Describes a call that makes one write, reads nothing, and has the name of that write. */
export function singleWrite<R>(keyWrite: Write): RequestedWrite<R> {
  return { operation: keyWrite.op, writes: [keyWrite], reads: NO_ACCESS, encode: encodeOne }
}

/** Encodes the command of a call that writes one key. */
export const encodeOne: Encode = (writer, header, [only], maxBytes) => {
  if (only === undefined) return
  if (only.op === 'put') encodePut(writer, header, only.key, only.value, only.ttlMs, maxBytes)
  else if (only.op === 'delete') encodeDelete(writer, header, only.key)
  else if (only.op === 'touch') encodeTouch(writer, header, only.key, only.ttlMs)
  else encodeIncrement(writer, header, only.key, only.by, only.ttlMs)
}
