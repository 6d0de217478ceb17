/**
 * Hands an admitted write to the replicated log. A write is "revocable" if stored permissions have admitted it. If they
 * change before it is applied, it is authorized and proposed again (revocable-write.ts), so its input must outlive the
 * call. That decides when the write is encoded:
 *
 *   not revocable                        once, directly into the log entry (propose-once.ts)
 *   revocable, small primitive values    directly into the log entry, anew for each proposal
 *   revocable, any other value           in advance, as a "bare" command that lacks its header (bare-command.ts)
 */
import type { Write } from '../../../core/api/hook-events.ts'
import type { PackingCompressor } from '../../../core/hooks/compressor.ts'
import { encodeUnder } from '../../../core/machine/index.ts'
import type { Admitted } from '../admission.ts'
import type { Call } from '../call-options.ts'
import type { Backend } from '../operation.ts'
import { type BareCommand, encodeBare } from './bare-command.ts'
import { asPromise } from './maybe-promise.ts'
import { pendingOf, proposeWhenReady } from './pending-write.ts'
import { proposeBareOnce, proposeOnce } from './propose-once.ts'
import type { RequestedWrite } from './requested-write.ts'
import { type EncodeUnder, type MapResult, RevocableWrite, proposeRevocably } from './revocable-write.ts'

/** Encoded size of the type and the length of a string. */
const TEXT_HEAD_BYTES = 8

/** Proposes the writes of a call as one command. */
export function propose<R>(
  backend: Backend,
  call: Call,
  requested: RequestedWrite<R>,
  admitted: Admitted,
): Promise<R> {
  if (admitted.permissions === undefined) return proposeOnce(backend, call, requested, admitted.request)

  const { log, admission, writeState } = backend
  const { writes, encode, map } = requested
  const compressor = admission.values.compressorOf(call)
  const isTurn = writeState.permissionsOrder.isTurnOf(admitted.permissions)
  if (isTurn && writes.every((write) => isSmallPrimitive(write, compressor))) {
    const encodeWrites: EncodeUnder = (writer, header) =>
      encode(writer, header, writes, log.machine.settings.valueBytes)
    return new RevocableWrite(backend, admitted, { encode: encodeWrites, call, map }).propose()
  }

  // A write that must wait for older permissions is encoded in advance too, so that its size is known.
  return asPromise(() => {
    const encoding = encodeBare(backend, writes, call, encode)
    const proposeEncoded = (bare: BareCommand): Promise<R> => proposeBare(backend, bare, map, admitted)
    if ('ready' in encoding)
      return proposeWhenReady(backend, pendingOf(call, requested), encoding, proposeEncoded)
    return proposeEncoded(encoding)
  })
}

/** Like `propose`, for a command that is already encoded and lacks only its header. */
export function proposeBare<R>(
  backend: Backend,
  bare: BareCommand,
  map: MapResult<R> | undefined,
  admitted: Admitted,
): Promise<R> {
  if (admitted.permissions === undefined) return proposeBareOnce(backend, bare, map, admitted.request)
  const { command, call } = bare
  const encode: EncodeUnder = (writer, header) => encodeUnder(writer, header, command)
  return proposeRevocably(backend, admitted, { encode, call, map }, () => command.length)
}

/**
 * Whether a write has no value, or one that the caller cannot change and that is too small for compression. A character
 * of a string takes up to three bytes.
 */
function isSmallPrimitive(write: Write, compressor: PackingCompressor | undefined): boolean {
  if (write.op !== 'put') return true
  const { value } = write
  if (typeof value !== 'string') return Object(value) !== value
  return compressor === undefined || 3 * value.length + TEXT_HEAD_BYTES < compressor.leastBytes
}
