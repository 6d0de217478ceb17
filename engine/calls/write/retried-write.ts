/**
 * Gives a refused write the result of an earlier attempt with the same request id, if that attempt has taken effect.
 *
 * Suppose that a put is applied, but its answer is lost. The retry may be refused, for example because the memory quota
 * is now full. Reporting that error would tell the caller that nothing was written. So after a refusal, this file looks
 * into the table of requests, where the cluster records the result of each write with a request id (first-result.ts).
 *
 * A recorded result counts only if its fingerprint matches. A fingerprint is a hash that tells a retry from another
 * call with the same id. How it is computed depends on whether the node has `write` hooks, and the first attempt may
 * have gone through a differently configured node. So several fingerprints are tried (`fingerprintsOf`).
 */
import type { Access, CallRequest } from '../../../core/api/hook-events.ts'
import { MAX_VALUE_BYTES } from '../../../core/codec/format.ts'
import { openStored, storedOf } from '../../../core/codec/index.ts'
import { refusedAs } from '../../../core/errors.ts'
import { callOf, decodeCommand, encodeInto, opsOf } from '../../../core/machine/index.ts'
import { unlessCompacted } from '../../../core/machine/compacted.ts'
import { errorAfterEffect } from '../../node/waiters.ts'
import type { Call } from '../options/call-options.ts'
import type { Backend } from '../backend.ts'
import { fingerprintOf } from './copied-values.ts'
import { mayHideFirstResult, operationFingerprint, recordedResult } from './first-result.ts'
import type { RequestedWrite } from './requested-write.ts'
import { PLAIN_HEADER } from './revocable-write.ts'

/**
 * The methods whose command is a transaction. Their writes do not tell two calls apart, because the calls may also differ
 * in what they compare or get, or in the branch of a write. So their fingerprint covers the whole command.
 */
const TXN_METHODS: ReadonlySet<string> = new Set(['txn', 'putIf', 'deleteIf'])

/**
 * Calls `attempt`. If the write is refused but an earlier attempt has taken effect, resolves with the earlier result.
 *
 * @param access all permissions that the call needs.
 */
export function orFirstResult<R>(
  backend: Backend,
  originalCall: Call,
  requested: RequestedWrite<R>,
  access: readonly Access[],
  attempt: (call: Call) => Promise<R>,
): Promise<R> {
  // The fingerprints are computed from the encoded writes. Encode objects now, because the caller may change them
  // before a refusal arrives. Primitive values cannot change, so they are encoded only after a refusal.
  const hasObjects = requested.writes.some((write) => write.op === 'put' && typeof write.value === 'object')
  const isHookedTxn = backend.admission.values.hasWriteHooks && TXN_METHODS.has(requested.operation)
  const isSaved = hasObjects || isHookedTxn
  const saved = isSaved ? plainCommand(backend, requested) : undefined
  // A plugin's operation (a method that it adds to the store) may be making this write. If the operation has its own
  // fingerprint, that one takes precedence.
  let fingerprint = operationFingerprint(originalCall) ?? originalCall.fingerprint
  if (isHookedTxn && saved !== undefined) fingerprint ??= fingerprintOf(originalCall, saved)
  const call = fingerprint === undefined ? originalCall : { ...originalCall, fingerprint }
  const recover = (error: unknown): Promise<R> => {
    const command = mayHideFirstResult(error) && (isSaved ? saved : plainCommand(backend, requested))
    if (!command) throw error
    return firstResult(backend, requested, access, call, fingerprintsOf(requested, call, command), error)
  }
  try {
    return attempt(call).catch(recover)
  } catch (error) {
    return recover(error)
  }
}

/**
 * Authorizes the caller again, and returns the recorded result of the earlier attempt.
 *
 * @param refusal the error of this attempt. It is thrown if no result is found, or if the look-up fails.
 */
async function firstResult<R>(
  { log, admission }: Backend,
  { operation, map }: RequestedWrite<R>,
  access: readonly Access[],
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
  // Compacting the history of changes makes old values unavailable, and a retry must not bring them back. So if the
  // recorded result contains such a value, the caller gets the error `COMPACTED` instead.
  const result = unlessCompacted(log.machine, recorded)
  if ('refused' in result) throw refusedAs(result.refused, result.details)
  try {
    return map === undefined ? (result as R) : map(result, request!)
  } catch (error) {
    // Only the conversion has failed, so the error must not suggest that the write had no effect.
    throw errorAfterEffect(error, true)
  }
}

/**
 * Encodes the writes as the caller gave them: without a header, hooks or compression. Values may have the largest size
 * that the format allows, because this cluster's limit may have been lowered since the first attempt. Returns undefined
 * if the writes still cannot be encoded, which means that no cluster could have applied them.
 */
function plainCommand<R>(
  { writeState }: Backend,
  { writes, encode }: RequestedWrite<R>,
): Uint8Array | undefined {
  try {
    encodeInto(writeState.scratch, (writer) => encode(writer, PLAIN_HEADER, writes, MAX_VALUE_BYTES))
  } catch {
    return undefined
  }
  return writeState.scratch.take()
}

/**
 * Returns the fingerprints that the first attempt may have had:
 *
 * - the fingerprint that the call already has, if any;
 * - the hash of the plain command, as a node without `write` hooks records it;
 * - the stronger hash of that command, as a node with `write` hooks records it for a transaction;
 * - the hash of the method's name and the writes, as a node with `write` hooks records it for other calls.
 *   COMPAT(wire, 17513048): that build records it for a transaction too.
 */
function fingerprintsOf<R>(
  { operation, writes }: RequestedWrite<R>,
  call: Call,
  command: Uint8Array,
): readonly (string | undefined)[] {
  // Decode the values from the command, because the caller's own objects may have changed by now.
  const values = opsOf(decodeCommand(command)).flatMap((op) => (op.op === 'put' ? [op.value] : []))
  let at = 0
  const decodedWrites = writes.map((write) =>
    write.op === 'put' ? { ...write, value: openStored(storedOf(values[at++]!)) } : write,
  )
  const fingerprints = [call.fingerprint, callOf(command)]
  try {
    return [...fingerprints, fingerprintOf(call, command), fingerprintOf(call, [operation, decodedWrites])]
  } catch {
    // The writes are too large or too deeply nested for these fingerprints. A node with hooks would have refused
    // them for the same reason, so no result can be recorded under them.
    return fingerprints
  }
}
