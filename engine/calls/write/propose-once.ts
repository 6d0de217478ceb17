/**
 * Proposes a write that is not revocable, and so is proposed only once. Its command is encoded directly into the log
 * entry that is being filled, which saves a copy.
 *
 * Rarely, the encoded command turns out to need more work, and `reencode` replaces it:
 *
 * - It has a large value, which a plugin wants to compress.
 * - It has a `Buffer`, and needs a fingerprint or the members' consent for that (buffer-rules.ts).
 *
 * Both are known at no extra cost once the command is encoded. That is why it is encoded first.
 */
import type { CallRequest } from '../../../core/api/hook-events.ts'
import type { Key, PutResult } from '../../../core/api/types.ts'
import type { Writer } from '../../../core/codec/bytes.ts'
import type { PackingCompressor } from '../../../core/hooks/compressor.ts'
import { type CommandResult, type Header, encodePut, encodeUnder } from '../../../core/machine/index.ts'
import { PostponedProposal } from '../../node/replicated-log.ts'
import type { Observer } from '../../node/waiters.ts'
import type { Call } from '../call-options.ts'
import type { Backend } from '../operation.ts'
import { type BareCommand, compressed, encodeBare } from './bare-command.ts'
import { pendingOf, proposeWhenReady } from './pending-write.ts'
import { type RequestedWrite, singleWrite } from './requested-write.ts'
import { AuthorizedWrite, type MapResult, headerOf } from './revocable-write.ts'

/** Encodes the writes of an admitted call, and proposes them. */
export function proposeOnce<R>(
  backend: Backend,
  call: Call,
  requested: RequestedWrite<R>,
  request: CallRequest,
): Promise<R> {
  const { log, admission, buffers } = backend
  const compressor = admission.values.compressorOf(call)
  const header = headerOf(call, admission.values.traceOf(request.operation, call), request.actor)
  const mapResult = mapperOf(requested.map, request)
  const observer = observerOf(backend, request)
  const encodeCommand = (writer: Writer): void => {
    const start = writer.length
    buffers.prepare(writer)
    requested.encode(writer, header, requested.writes, log.machine.settings.valueBytes)
    if (isFinal(backend, call, writer, start, compressor)) return
    reencode(backend, call, requested, { writer, start, header, compressor, mapResult, observer })
  }
  return log.propose(encodeCommand, call, mapResult, observer)
}

/**
 * `proposeOnce` for a put that no plugin authorizes. This is the store's hottest write, so it creates no `RequestedWrite`
 * and no `CallRequest`, and its arguments are not bundled.
 */
export function proposePut(
  backend: Backend,
  call: Call,
  key: Key,
  value: unknown,
  ttlMs: number | undefined,
  observer: Observer | undefined,
): Promise<PutResult> {
  const { log, admission, buffers } = backend
  if (ttlMs !== undefined && call.record !== undefined) call.record.ttl = ttlMs / 1000
  const header = headerOf(call, admission.values.traceOf('put', call))
  const compressor = admission.values.compressorOf(call)
  const encodeCommand = (writer: Writer): void => {
    const start = writer.length
    buffers.prepare(writer)
    encodePut(writer, header, key, value, ttlMs, log.machine.settings.valueBytes)
    if (isFinal(backend, call, writer, start, compressor)) return
    reencode(backend, call, singleWrite({ op: 'put', key, value, ttlMs }), {
      writer,
      start,
      header,
      compressor,
    })
  }
  return log.propose<PutResult>(encodeCommand, call, undefined, observer)
}

/** `proposeOnce` for a command that is already encoded and lacks only its header. */
export function proposeBareOnce<R>(
  backend: Backend,
  { command, call }: BareCommand,
  map: MapResult<R> | undefined,
  request: CallRequest,
): Promise<R> {
  const header = headerOf(call, backend.admission.values.traceOf(request.operation, call), request.actor)
  const encodeCommand = (writer: Writer): void => encodeUnder(writer, header, command)
  return backend.log.propose(encodeCommand, call, mapperOf(map, request), observerOf(backend, request))
}

const mapperOf = <R>(map: MapResult<R> | undefined, request: CallRequest) =>
  map === undefined ? undefined : (result: CommandResult): R => map(result, request)

const observerOf = ({ admission }: Backend, request: CallRequest): Observer | undefined =>
  admission.authorizes ? new AuthorizedWrite(admission, request) : undefined

/** Whether the command that was just encoded, from `start` on, certainly needs no more work. Allocates nothing. */
function isFinal(
  { buffers }: Backend,
  call: Call,
  writer: Writer,
  start: number,
  compressor: PackingCompressor | undefined,
): boolean {
  if (buffers.mustReencode(writer, call)) return false
  return compressor === undefined || writer.length - start < compressor.leastBytes
}

/** A command that has just been encoded. It is the last one in `writer`, from `start` on. */
interface Draft<R> {
  readonly writer: Writer
  readonly start: number
  readonly header: Header
  readonly compressor: PackingCompressor | undefined
  /** These two go to `log.propose` if the draft is withdrawn, and its replacement is proposed later. */
  readonly mapResult?: ((result: CommandResult) => R) | undefined
  readonly observer?: Observer | undefined
}

/**
 * Keeps a draft if nothing gets compressed after all, replaces it if the replacement is ready, and else withdraws it.
 *
 * @throws `PostponedProposal` - the draft is withdrawn. This runs within `log.propose`, which discards a command only if
 *   its encoder throws. The caller then gets the result of the later proposal.
 */
function reencode<R>(backend: Backend, call: Call, requested: RequestedWrite<R>, draft: Draft<R>): void {
  const { writer, start, header, compressor, mapResult, observer } = draft
  const replacement = backend.buffers.mustReencode(writer, call)
    ? encodeBare(backend, requested.writes, call, requested.encode)
    : compressor && compressed(writer.buffer, start, writer.length, compressor, call)
  if (replacement === undefined) return

  const append = (target: Writer, bare: BareCommand): void => {
    // Encoding may have given the call a fingerprint.
    const finalHeader = bare.call === call ? header : { ...header, fingerprint: bare.call.fingerprint }
    encodeUnder(target, finalHeader, bare.command)
  }
  if ('ready' in replacement) {
    const proposeLater = (bare: BareCommand): Promise<R> =>
      backend.log.propose((target) => append(target, bare), call, mapResult, observer)
    throw new PostponedProposal(() =>
      proposeWhenReady(backend, pendingOf(call, requested), replacement, proposeLater),
    )
  }
  writer.truncate(start)
  append(writer, replacement)
}
