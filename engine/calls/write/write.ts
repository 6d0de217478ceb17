/**
 * Takes a write from a call of the store to the replicated log. The writes of one call become one command. The command
 * has a header, with facts such as the caller and the request id, and is proposed: handed to the log, so that every
 * member's state machine applies it.
 *
 * The normal path has three steps:
 *
 * - `write` works out which permissions the call needs.
 * - `attempt` has the call admitted, which means authorized by plugins. If there are `write` hooks, or the call has to
 *   wait for something, it goes on through `writeInOrder`.
 * - `propose` builds the header, and encodes the command once, directly into the log entry that is being filled.
 *
 * `put` has a fast path that skips these steps. It serves the common case: no plugin authorizes or rewrites writes, the
 * call has no request id, and there is nothing to wait for. `put` and `write` are called by kv.ts, key-operations.ts
 * and the transactions in txn/.
 *
 * Some commands cannot go into the log at once, or may have to go there twice. They are encoded without a header, as a
 * "bare" command (bare-command.ts), and get the header when they are proposed. There are three main reasons:
 *
 * - A large value is being compressed. If that is asynchronous, the write is postponed, and later writes of the same
 *   caller that touch its keys wait for it (postponed-writes.ts).
 * - A value contains a `Buffer`, and the members must first be asked whether they support that (buffer-rules.ts). This
 *   write is postponed too.
 * - The write was admitted with a permissions revision, the version of the permissions that allowed it. If the permissions
 *   change before the write is applied, it is authorized and proposed again (revocable-write.ts). Small primitive
 *   values normally need no bare command for that, because they can simply be encoded again.
 *
 * A fingerprint is a hash of a call that has a request id. It tells a retry from another call with the same id.
 */
import type { Access, CallRequest, Write } from '../../../core/api/hook-events.ts'
import { channelOfWrites } from '../../helpers/message-keys.ts'
import type { Key, PutResult } from '../../../core/api/types.ts'
import type { Writer } from '../../../core/codec/bytes.ts'
import { checkKey } from '../../../core/codec/index.ts'
import type { PackingCompressor } from '../../../core/hooks/compressor.ts'
import {
  type CommandResult,
  type Header,
  encodeDelete,
  encodeIncrement,
  encodePut,
  encodeTouch,
  encodeUnder,
} from '../../../core/machine/index.ts'
import { type Observer, observe, relay } from '../../node/waiters.ts'
import type { Admission, Admitted } from '../admission.ts'
import { recordTtl } from '../call-events.ts'
import { type Call, checkTtl } from '../call-options.ts'
import type { Backend } from '../operation.ts'
import { touchesOfCall, touchesOfCommand } from '../order/touches.ts'
import { type BareCommand, type Encode, type PendingCommand, compressed, encodeBare } from './bare-command.ts'
import { copyWrites, fingerprintOf } from './copied-values.ts'
import {
  type EncodeUnder,
  RevocableWrite,
  type MapResult,
  AuthorizedWrite,
  headerOf,
  proposeRevocably,
} from './revocable-write.ts'
import { enableGuards, mustEnableGuards, withGuardAccess } from './guard.ts'
import { type RequestedWrite, orFirstResult } from './retried-write.ts'
import type { PendingWrite } from './lane.ts'
import { asPromise } from './maybe-promise.ts'
import { HELD_CALL_BYTES } from './postponed-writes.ts'
import { PostponedProposal } from '../../node/replicated-log.ts'

/** Memory of each write of a waiting call, besides its key and value. */
const HELD_WRITE_BYTES = 64

/** Encoded size of the type and the length of a string. */
const TEXT_HEAD_BYTES = 8

const NO_ACCESS: readonly Access[] = []
/**
 * For the order of postponed writes, every message of `db.publish` counts as writing this one range. So a message waits
 * for the earlier messages of its caller, however long a hook function takes.
 */
const MESSAGES = [{ space: 'messages', prefix: '' }] as const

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
  const { admission } = backend
  const isPlain = admission.hasNoWriteTaps && call.requestId === undefined
  if (isPlain && admission.postponedWrites.isIdle && !mustEnableGuards(backend.log, call.guard))
    return proposePut(backend, call, key, value, ttlMs, observer)
  const result = write<PutResult>(backend, 'put', [{ op: 'put', key, value, ttlMs }], call, encodeOne)
  return call.record === undefined ? relay(result, observer) : observe(result, observer)
}

/** The fast path of `put`. It does the work of `propose`, without creating the objects that hooks would need. */
function proposePut(
  backend: Backend,
  call: Call,
  key: Key,
  value: unknown,
  ttlMs: number | undefined,
  observer: Observer | undefined,
): Promise<PutResult> {
  if (ttlMs !== undefined && call.record !== undefined) call.record.ttl = ttlMs / 1000
  const header = headerOf(call, backend.admission.traceOf('put', call))
  const compressor = backend.admission.compressorOf(call)
  const encodeCommand = (writer: Writer): void => {
    const start = writer.length
    backend.buffers.prepare(writer)
    encodePut(writer, header, key, value, ttlMs, maxValueBytes(backend))
    if (isFinal(backend, writer, start, call, compressor)) return
    const writes = [{ op: 'put', key, value, ttlMs }] as const
    reencode(backend, {
      writer,
      start,
      header,
      writes,
      reads: NO_ACCESS,
      call,
      encode: encodeOne,
      compressor,
    })
  }
  return backend.log.propose<PutResult>(encodeCommand, call, undefined, observer)
}

/**
 * Authorizes the writes of a call, and proposes them as one command. Throws or rejects if the call is refused.
 *
 * @param reads the read permissions that the call needs, in addition to the permissions for its writes.
 * @param checkLimits throws or rejects if the call exceeds a limit. The caller leaves this check to `write` for the
 *   sake of retries: if the first attempt with a request id was applied, a retry must get that result, even if the
 *   limit has been lowered since.
 */
export function write<R>(
  backend: Backend,
  operation: string,
  writes: readonly Write[],
  call: Call,
  encode: Encode,
  map?: MapResult<R>,
  reads = NO_ACCESS,
  checkLimits?: () => Promise<never> | undefined,
): Promise<R> {
  recordTtl(call.record, writes)
  if (call.record?.within !== undefined && backend.admission.touchesNonRecord(writes))
    call.record.touchesNonRecord = true
  const access = backend.admission.hasNoTaps
    ? NO_ACCESS
    : withGuardAccess(accessOf(writes, reads), call.guard)
  const requested = { operation, writes, reads, access, encode, map }
  if (call.requestId === undefined) return checkLimits?.() ?? attempt(backend, requested, call)
  return orFirstResult(
    backend,
    requested,
    call,
    (attemptCall) => checkLimits?.() ?? attempt(backend, requested, attemptCall),
  )
}

/** Authorizes the call. Proposes it at once if it needs no hooks and has nothing to wait for. */
function attempt<R>(backend: Backend, requested: RequestedWrite<R>, call: Call): Promise<R> {
  const { log, admission } = backend
  const { operation, writes, reads, access } = requested
  const admitting = admission.admitOrRefresh(log, operation, access, call)
  const admitted = mustEnableGuards(log, call.guard)
    ? afterEnablingGuards(backend, admitting, call)
    : admitting
  const isReady = !admission.needsWriteHooks(writes) && !(admitted instanceof Promise)
  const { postponedWrites } = admission
  return isReady &&
    (postponedWrites.isIdle || postponedWrites.isTurnOf(backend, pendingOf(writes, reads, call)))
    ? propose(backend, admitted, writes, call, requested)
    : writeInOrder(backend, admitted, call, requested)
}

/** Describes a write for `PostponedWrites`, which decides from that which earlier writes it must follow. */
function pendingOf(
  writes: readonly Write[],
  reads: readonly Access[],
  call: Call,
  isInTap?: () => boolean,
): PendingWrite {
  const isMessage = reads.length === 0 && channelOfWrites(writes) !== undefined
  return {
    call,
    isMessage,
    awaitsHooks: isInTap,
    touches: () => touchesOfCall(isMessage ? MESSAGES : touchesOfCommand(writes, reads), call),
  }
}

/**
 * Waits for the authorization, and then enables guards in the cluster (guard.ts). The order matters, because enabling
 * guards raises the cluster's apply version, and only an authorized caller may cause that.
 */
function afterEnablingGuards(
  { log }: Backend,
  admitting: Admitted | Promise<Admitted>,
  call: Call,
): Promise<Admitted> {
  const late = Promise.resolve(admitting).then(async (admitted) => {
    await enableGuards(log, call)
    return admitted
  })
  // Avoid an unhandled rejection: the write may fail for another reason before it awaits this promise.
  late.catch(() => undefined)
  return late
}

/** A write that is ready to be proposed. */
interface Prepared {
  readonly admitted: Admitted
  readonly writes: readonly Write[]
  /** The encoded command. It is set if the write was encoded in advance, in case of compression or a `Buffer`. */
  readonly bare?: BareCommand | undefined
}

/**
 * The slow path. Waits for the authorization, runs the `write` hooks, and compresses the values. Then proposes the
 * write, after the postponed writes that it must follow.
 */
function writeInOrder<R>(
  backend: Backend,
  admitting: Admitted | Promise<Admitted>,
  original: Call,
  requested: RequestedWrite<R>,
): Promise<R> {
  const { admission, buffers } = backend
  const { postponedWrites } = admission
  const { operation, writes: originalWrites, reads, encode, map } = requested
  // Copy the values now, because the caller may change its objects while the write waits. Take the fingerprint before
  // the hooks run, because a hook may rewrite a retry differently from the first attempt.
  const { own, bytes: valueBytes } = copyWrites(originalWrites)
  const call = admission.hasWriteHooks
    ? { ...original, fingerprint: original.fingerprint ?? fingerprintOf(original, [operation, own]) }
    : original
  const bytes = own.reduce(
    (sum, { key }) => sum + HELD_WRITE_BYTES + key.length,
    HELD_CALL_BYTES + valueBytes,
  )
  let isInTap = true
  const afterHooks = (): boolean => {
    isInTap = false
    // If other writes are postponed, encode now to find out whether a value has a `Buffer` that the members must be
    // asked about. If only `propose` found it, this write would be postponed a second time, and lose its place in the
    // order.
    return admission.compresses || (!postponedWrites.isIdle && buffers.mustAsk)
  }
  const prepare = (admitted: Admitted): Prepared | Promise<Prepared> =>
    prepareWrite(backend, admitted, own, call, encode, afterHooks)
  return postponedWrites.inOrder(
    backend,
    pendingOf(originalWrites, reads, call, () => isInTap),
    bytes,
    () => (admitting instanceof Promise ? admitting.then(prepare) : prepare(admitting)),
    ({ admitted, writes, bare }) =>
      bare === undefined
        ? propose(backend, admitted, writes, call, requested)
        : proposeBare(backend, admitted, bare, map),
  )
}

/**
 * Runs the `write` hooks, and then encodes the command and compresses its values. A dry run builds its command here
 * too (dry-run.ts).
 *
 * @param copies the caller's writes, copied because a hook may change them.
 * @param afterHooks is called when the hooks have ended. If it returns false, the encoding is left to `propose`.
 */
export function prepareWrite(
  backend: Backend,
  admitted: Admitted,
  copies: readonly Write[],
  call: Call,
  encode: Encode,
  afterHooks: () => boolean,
): Prepared | Promise<Prepared> {
  const compress = (writes: readonly Write[]): Prepared | Promise<Prepared> => {
    if (!afterHooks()) return { admitted, writes }
    const bare = encodeBare(backend, writes, call, encode)
    return 'ready' in bare
      ? bare.ready.then((late) => ({ admitted, writes, bare: late }))
      : { admitted, writes, bare }
  }
  const writes = backend.admission.runWriteHooks(admitted.request, copies)
  return writes instanceof Promise ? writes.then(compress) : compress(writes)
}

/** Proposes admitted writes as one command. */
function propose<R>(
  backend: Backend,
  admitted: Admitted,
  writes: readonly Write[],
  call: Call,
  { reads, encode, map }: RequestedWrite<R>,
): Promise<R> {
  const { log, admission } = backend
  const { request, permissions } = admitted
  const compressor = admission.compressorOf(call)
  if (permissions === undefined) {
    const header = headerOf(call, admission.traceOf(request.operation, call), request.actor)
    const mapped = map && ((done: CommandResult) => map(done, request))
    const encodeCommand = (writer: Writer): void => {
      const start = writer.length
      backend.buffers.prepare(writer)
      encode(writer, header, writes, maxValueBytes(backend))
      if (isFinal(backend, writer, start, call, compressor)) return
      reencode(backend, {
        writer,
        start,
        header,
        writes,
        reads,
        call,
        encode,
        compressor,
        map: mapped,
        request,
      })
    }
    return log.propose<R>(encodeCommand, call, mapped, observerOf(admission, request))
  }
  // The write has a permissions revision, so it may have to be proposed again. Small primitive values can simply be encoded
  // again then, and need no bare command.
  if (
    admission.permissionsOrder.isTurnOf(permissions) &&
    writes.every((keyWrite) => canEncodeLater(keyWrite, compressor))
  ) {
    const again: EncodeUnder = (writer, header) => encode(writer, header, writes, maxValueBytes(backend))
    return new RevocableWrite(log, admission, admitted, { encode: again, call, map }).propose()
  }
  // Encoded now, because the caller may change its objects later, and the command may have to be proposed again.
  return asPromise(() => {
    const bare = encodeBare(backend, writes, call, encode)
    return 'ready' in bare
      ? proposeWhenReady(backend, bare, pendingOf(writes, reads, call), (late) =>
          proposeBare(backend, admitted, late, map),
        )
      : proposeBare(backend, admitted, bare, map)
  })
}

// ------------------------------------------------------------------------------------ bare commands

/** Like `propose`, for a command that is already encoded and lacks only its header. */
function proposeBare<R>(
  backend: Backend,
  admitted: Admitted,
  { command, call }: BareCommand,
  map: MapResult<R> | undefined,
): Promise<R> {
  const { log, admission } = backend
  const { request, permissions } = admitted
  if (permissions === undefined) {
    const header = headerOf(call, admission.traceOf(request.operation, call), request.actor)
    return log.propose<R>(
      (writer) => encodeUnder(writer, header, command),
      call,
      map && ((done) => map(done, request)),
      observerOf(admission, request),
    )
  }
  const encode: EncodeUnder = (writer, header) => encodeUnder(writer, header, command)
  return proposeRevocably(backend, admitted, { encode, call, map }, () => command.length)
}

/** Postpones a write until its command is ready. */
function proposeWhenReady<R>(
  backend: Backend,
  { bytes, ready }: PendingCommand,
  pending: PendingWrite,
  proposeReady: (bare: BareCommand) => Promise<R>,
): Promise<R> {
  const { postponedWrites } = backend.admission
  return asPromise(() =>
    postponedWrites.inOrder(backend, pending, HELD_CALL_BYTES + bytes, () => ready, proposeReady),
  )
}

/** The last command in `writer`, from `start` on, and the call that it belongs to. */
interface EncodedCommand {
  readonly writer: Writer
  readonly start: number
  readonly header: Header
  readonly writes: readonly Write[]
  readonly reads: readonly Access[]
  readonly call: Call
  readonly encode: Encode
  readonly compressor: PackingCompressor | undefined
  readonly map?: ((done: CommandResult) => unknown) | undefined
  /** Absent on the fast path, where no plugin authorizes calls. */
  readonly request?: CallRequest
}

/**
 * Whether the command that was just encoded, from `start` on, can be proposed as it is. Otherwise it needs `reencode`,
 * because it has a `Buffer` that needs more work, or is large enough for compression. This is checked after encoding,
 * when the size is known at no extra cost.
 */
function isFinal(
  { buffers }: Backend,
  writer: Writer,
  start: number,
  call: Call,
  compressor: PackingCompressor | undefined,
): boolean {
  if (buffers.mustReencode(writer, call)) return false
  return compressor === undefined || writer.length - start < compressor.leastBytes
}

/**
 * Replaces the command that was just encoded, if it has a `Buffer` that needs more work or large values to compress.
 * Leaves the command in place if nothing gets compressed after all.
 *
 * @throws `PostponedProposal` - the replacement is not ready yet. The log catches this and proposes nothing now. The
 *   caller gets the result of the replacement, which is proposed when it is ready.
 */
function reencode(backend: Backend, encoded: EncodedCommand): void {
  const { writer, start, header, writes, reads, call, encode, compressor, map, request } = encoded
  const bare = backend.buffers.mustReencode(writer, call)
    ? encodeBare(backend, writes, call, encode)
    : compressor && compressed(writer.buffer, start, writer.length, compressor, call)
  if (bare === undefined) return
  const append = (to: Writer, { command, call: marked }: BareCommand): void =>
    encodeUnder(to, marked === call ? header : { ...header, fingerprint: marked.fingerprint }, command)
  if ('ready' in bare) {
    const proposeReady = (late: BareCommand): Promise<unknown> =>
      backend.log.propose((to) => append(to, late), call, map, observerOf(backend.admission, request))
    throw new PostponedProposal(() =>
      proposeWhenReady(backend, bare, pendingOf(writes, reads, call), proposeReady),
    )
  }
  writer.truncate(start)
  append(writer, bare)
}

// ------------------------------------------------------------------------------------ helpers

/** Encodes the command of a call that writes one key. */
export const encodeOne: Encode = (writer, header, [only], maxBytes) => {
  if (only === undefined) return
  if (only.op === 'put') encodePut(writer, header, only.key, only.value, only.ttlMs, maxBytes)
  else if (only.op === 'delete') encodeDelete(writer, header, only.key)
  else if (only.op === 'touch') encodeTouch(writer, header, only.key, only.ttlMs)
  else encodeIncrement(writer, header, only.key, only.by, only.ttlMs)
}

export const writeAccess = ({ op, key }: Write): Access => ({
  permission: op === 'delete' ? 'delete' : 'write',
  key,
})

/** Returns the permissions that a call needs for its writes and reads. */
export function accessOf(writes: readonly Write[], reads: readonly Access[]): readonly Access[] {
  const isOne = writes.length === 1 && reads.length === 0
  if (isOne) return [writeAccess(writes[0]!)]
  // A message is written as a put and a delete of an internal key. The caller needs the permission for the name of the
  // message's channel, not for that key.
  const channel = channelOfWrites(writes)
  return [
    ...(channel === undefined ? writes.map(writeAccess) : [{ permission: 'write', key: channel } as const]),
    ...reads,
  ]
}

/**
 * Whether a write can be encoded later without being copied now. Its value must be a primitive, which the caller cannot
 * change, and must be too small for compression. A character of a string takes up to three bytes.
 */
function canEncodeLater(keyWrite: Write, compressor: PackingCompressor | undefined): boolean {
  if (keyWrite.op !== 'put') return true
  const { value } = keyWrite
  if (typeof value !== 'string') return Object(value) !== value
  return compressor === undefined || 3 * value.length + TEXT_HEAD_BYTES < compressor.leastBytes
}

const observerOf = (admission: Admission, request: CallRequest | undefined): Observer | undefined =>
  request !== undefined && admission.authorizes ? new AuthorizedWrite(admission, request) : undefined

const maxValueBytes = ({ log }: Backend): number => log.machine.settings.valueBytes
