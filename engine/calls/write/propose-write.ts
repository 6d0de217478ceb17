/**
 * Hands an admitted write to the replicated log. Its command gets a header, with facts such as the caller and the
 * request id. There are two kinds of write:
 *
 * - A write that stored permissions have admitted is revocable. If the permissions change before it is applied, it is
 *   authorized and proposed again (revocable-write.ts). So its input must outlive the call.
 * - Any other write is proposed once, and is encoded directly into the log entry that is being filled.
 *
 * A write of either kind may also arrive as a "bare" command, which is encoded but lacks its header (bare-command.ts).
 */
import type { CallRequest, Write } from '../../../core/api/hook-events.ts'
import type { Writer } from '../../../core/codec/bytes.ts'
import type { PackingCompressor } from '../../../core/hooks/compressor.ts'
import { type CommandResult, type Header, encodeUnder } from '../../../core/machine/index.ts'
import type { Admitted } from '../admission.ts'
import type { Call } from '../call-options.ts'
import type { Backend } from '../operation.ts'
import { type BareCommand, encodeBare } from './bare-command.ts'
import { asPromise } from './maybe-promise.ts'
import { mayNeedReencoding, proposeWhenReady, reencode } from './reencode.ts'
import { type RequestedWrite, pendingOf } from './requested-write.ts'
import {
  AuthorizedWrite,
  type EncodeUnder,
  type MapResult,
  RevocableWrite,
  headerOf,
  proposeRevocably,
} from './revocable-write.ts'

/** Encoded size of the type and the length of a string. */
const TEXT_HEAD_BYTES = 8

/** Proposes the writes of a call as one command. */
export function propose<R>(
  backend: Backend,
  call: Call,
  requested: RequestedWrite<R>,
  admitted: Admitted,
): Promise<R> {
  const { log, admission } = backend
  const { writes, encode, map } = requested
  const compressor = admission.compressorOf(call)
  if (admitted.permissions === undefined)
    return proposeDirectly(backend, call, requested, admitted.request, compressor)

  const isTurn = admission.permissionsOrder.isTurnOf(admitted.permissions)
  if (isTurn && writes.every((write) => canEncodeLater(write, compressor))) {
    const encodeWrites: EncodeUnder = (writer, header) =>
      encode(writer, header, writes, log.machine.settings.valueBytes)
    return new RevocableWrite(log, admission, admitted, { encode: encodeWrites, call, map }).propose()
  }

  // Encode now, because the caller may change its objects before the command is proposed for the last time.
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
  { command, call }: BareCommand,
  map: MapResult<R> | undefined,
  admitted: Admitted,
): Promise<R> {
  if (admitted.permissions === undefined) {
    const header = irrevocableHeaderOf(backend, call, admitted.request)
    return proposeOnce(backend, call, admitted.request, map, (writer) => encodeUnder(writer, header, command))
  }
  const encode: EncodeUnder = (writer, header) => encodeUnder(writer, header, command)
  return proposeRevocably(backend, admitted, { encode, call, map }, () => command.length)
}

/** Proposes a write that is not revocable, by encoding it directly into the log entry. */
function proposeDirectly<R>(
  backend: Backend,
  call: Call,
  requested: RequestedWrite<R>,
  request: CallRequest,
  compressor: PackingCompressor | undefined,
): Promise<R> {
  const { writes, encode, map } = requested
  const header = irrevocableHeaderOf(backend, call, request)
  return proposeOnce(backend, call, request, map, (writer) => {
    const start = writer.length
    backend.buffers.prepare(writer)
    encode(writer, header, writes, backend.log.machine.settings.valueBytes)
    if (!mayNeedReencoding(backend, call, writer, start, compressor)) return
    const encoded = { writer, start, header, compressor }
    reencode(backend, call, requested, encoded, (encodeLate) =>
      proposeOnce(backend, call, request, map, encodeLate),
    )
  })
}

/** The last step of every write that is not revocable. */
function proposeOnce<R>(
  { log, admission }: Backend,
  call: Call,
  request: CallRequest,
  map: MapResult<R> | undefined,
  encodeCommand: (writer: Writer) => void,
): Promise<R> {
  const mapResult = map === undefined ? undefined : (result: CommandResult) => map(result, request)
  const observer = admission.authorizes ? new AuthorizedWrite(admission, request) : undefined
  return log.propose<R>(encodeCommand, call, mapResult, observer)
}

function irrevocableHeaderOf({ admission }: Backend, call: Call, request: CallRequest): Header {
  return headerOf(call, admission.traceOf(request.operation, call), request.actor)
}

/**
 * Whether a write can be encoded later without being copied now. Its value must be a primitive, which the caller cannot
 * change, and must be too small for compression. A character of a string takes up to three bytes.
 */
function canEncodeLater(write: Write, compressor: PackingCompressor | undefined): boolean {
  if (write.op !== 'put') return true
  const { value } = write
  if (typeof value !== 'string') return Object(value) !== value
  return compressor === undefined || 3 * value.length + TEXT_HEAD_BYTES < compressor.leastBytes
}
