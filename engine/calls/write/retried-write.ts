/** Looks for the result of an earlier attempt when a write of users' keys with a request id is refused (first-result.ts). */
import type { Access, CallRequest, Write } from '../../../core/api/hook-events.ts'
import { MAX_VALUE_BYTES } from '../../../core/codec/format.ts'
import { openStored, storedOf } from '../../../core/codec/index.ts'
import { refusedAs } from '../../../core/errors.ts'
import { callOf, decodeCommand, encodeInto, opsOf } from '../../../core/machine/index.ts'
import { unlessCompacted } from '../../../core/machine/compacted.ts'
import { errorAfterEffect } from '../../node/waiters.ts'
import type { Call } from '../call-options.ts'
import type { Backend } from '../operation.ts'
import type { Encode } from './bare-command.ts'
import { fingerprintOf } from './copied-values.ts'
import { mayHideFirstResult, operationFingerprint, recordedResult } from './first-result.ts'
import { type MapResult, PLAIN_HEADER } from './revocable-write.ts'

/** A write as the caller has requested it, before the hooks of plugins. */
export interface RequestedWrite<R> {
  readonly operation: string
  readonly writes: readonly Write[]
  /** The keys that the write compares or returns. */
  readonly reads: readonly Access[]
  readonly access: readonly Access[]
  readonly encode: Encode
  readonly map: MapResult<R> | undefined
}

/** Calls `attempt`. If that is refused, resolves with the result of an earlier attempt, if one has taken effect. */
export function orFirstResult<R>(
  backend: Backend,
  requested: RequestedWrite<R>,
  given: Call,
  attempt: (call: Call) => Promise<R>,
): Promise<R> {
  const fingerprint = operationFingerprint(given)
  const call = fingerprint === undefined ? given : { ...given, fingerprint }
  // The caller may change its objects before the refusal arrives.
  const hasObjects = requested.writes.some((one) => one.op === 'put' && typeof one.value === 'object')
  const saved = hasObjects ? plainCommand(backend, requested) : undefined
  const recover = (error: unknown): Promise<R> => {
    const command = mayHideFirstResult(error) && (hasObjects ? saved : plainCommand(backend, requested))
    if (!command) throw error
    return firstResult(backend, requested, call, fingerprintsOf(requested, call, command), error)
  }
  try {
    return attempt(call).catch(recover)
  } catch (error) {
    return recover(error)
  }
}

/** @param refusal thrown unless a result is found. */
async function firstResult<R>(
  { log, admission }: Backend,
  { operation, access, map }: RequestedWrite<R>,
  call: Call,
  fingerprints: readonly (string | undefined)[],
  refusal: unknown,
): Promise<R> {
  let request: CallRequest | undefined
  const authorize = (): string | undefined => {
    request = admission.reauthorize({ ...call, operation, access }).request
    return request.actor
  }
  const recorded = await recordedResult(log, call, authorize, fingerprints).catch(() => undefined)
  if (recorded === undefined) throw refusal
  const result = unlessCompacted(log.machine, recorded)
  if ('refused' in result) throw refusedAs(result.refused, result.details)
  try {
    return map === undefined ? (result as R) : map(result, request!)
  } catch (error) {
    throw errorAfterEffect(error, true)
  }
}

/** The command without a header, hooks, compression or this cluster's limits; undefined if no cluster could have applied it. */
function plainCommand<R>(
  { admission }: Backend,
  { writes, encode }: RequestedWrite<R>,
): Uint8Array | undefined {
  try {
    encodeInto(admission.scratch, (writer) => encode(writer, PLAIN_HEADER, writes, MAX_VALUE_BYTES))
  } catch {
    return undefined
  }
  return admission.scratch.take()
}

/** The fingerprints that the first attempt may have had: the call's own, or that of a node without or with `write` hooks. */
function fingerprintsOf<R>(
  { operation, writes }: RequestedWrite<R>,
  call: Call,
  command: Uint8Array,
): readonly (string | undefined)[] {
  const values = opsOf(decodeCommand(command)).flatMap((op) => (op.op === 'put' ? [op.value] : []))
  let at = 0
  const own = writes.map((one) =>
    one.op === 'put' ? { ...one, value: openStored(storedOf(values[at++]!)) } : one,
  )
  const fingerprints = [call.fingerprint, callOf(command)]
  try {
    return [...fingerprints, fingerprintOf(call, [operation, own])]
  } catch {
    // The writes are too large or too deep for this fingerprint, so a node with hooks has refused them.
    return fingerprints
  }
}
