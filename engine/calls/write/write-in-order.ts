/**
 * The way of a write that may have to wait: for its authorization, for `write` hooks, or for earlier writes. The write
 * is prepared at once, and proposed when its turn has come (postponed-writes.ts). No step is asynchronous unless it has
 * to be, so a write whose hooks are synchronous is normally proposed before `writeInOrder` returns.
 */
import type { Write } from '../../../core/api/hook-events.ts'
import type { Admitted } from '../admission.ts'
import type { Call } from '../call-options.ts'
import type { Backend } from '../operation.ts'
import { andThen } from '../transforms.ts'
import { encodeBare, whenEncoded } from './bare-command.ts'
import { copyWrites, fingerprintOf } from './copied-values.ts'
import { HELD_CALL_BYTES } from './postponed-writes.ts'
import { propose, proposeBare } from './propose-write.ts'
import { type RequestedWrite, pendingOf } from './requested-write.ts'

/** Memory of each write of a waiting call, besides its key and value. */
const HELD_WRITE_BYTES = 64

/** Proposes a write that is prepared. */
type Proposal<R> = () => Promise<R>

export function writeInOrder<R>(
  backend: Backend,
  originalCall: Call,
  requested: RequestedWrite<R>,
  admitting: Admitted | Promise<Admitted>,
): Promise<R> {
  const { admission } = backend
  // Copy the values now, because the caller may change its objects while the write waits.
  const { own: copies, bytes: valueBytes } = copyWrites(requested.writes)
  const call = admission.hasWriteHooks
    ? withFingerprint(originalCall, requested.operation, copies)
    : originalCall
  const bytes = copies.reduce(
    (sum, { key }) => sum + HELD_WRITE_BYTES + key.length,
    HELD_CALL_BYTES + valueBytes,
  )

  let awaitsHooks = true
  const runHooksAndPrepare = (admitted: Admitted): Proposal<R> | Promise<Proposal<R>> =>
    andThen(admission.runWriteHooks(admitted.request, copies), (writes) => {
      awaitsHooks = false
      return prepareProposal(backend, call, { ...requested, writes }, admitted)
    })
  return admission.postponedWrites.inOrder(
    backend,
    pendingOf(call, requested, () => awaitsHooks),
    bytes,
    () => andThen(admitting, runHooksAndPrepare),
    (proposal) => proposal(),
  )
}

/**
 * A fingerprint is a hash that tells a retry from another call with the same request id. It must be taken before the
 * hooks run, because a hook may rewrite a retry differently from the first attempt.
 */
function withFingerprint(call: Call, operation: string, writes: readonly Write[]): Call {
  return { ...call, fingerprint: call.fingerprint ?? fingerprintOf(call, [operation, writes]) }
}

/** @param rewritten has the writes that the hooks have returned. */
function prepareProposal<R>(
  backend: Backend,
  call: Call,
  rewritten: RequestedWrite<R>,
  admitted: Admitted,
): Proposal<R> | Promise<Proposal<R>> {
  if (!mayWaitForEncoding(backend)) return () => propose(backend, call, rewritten, admitted)
  const encoding = encodeBare(backend, rewritten.writes, call, rewritten.encode)
  return whenEncoded(encoding, (bare) => () => proposeBare(backend, bare, rewritten.map, admitted))
}

/**
 * Whether encoding may have to wait, for compression or for the members' answer about a `Buffer`. Such a write is
 * encoded before its turn. If only `propose` found out, the write would be postponed again, and lose its place among
 * the other postponed writes.
 */
function mayWaitForEncoding({ admission, buffers }: Backend): boolean {
  return admission.compresses || (!admission.postponedWrites.isIdle && buffers.mustAsk)
}
