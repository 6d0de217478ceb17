/**
 * Corrects a command that was encoded directly into a log entry, and then turns out to need more work:
 *
 * - It has a large value, which a plugin wants to compress.
 * - It has a `Buffer`, and needs a fingerprint or the members' consent for that (buffer-rules.ts).
 *
 * Both are rare, and are known at no extra cost once the command is encoded. That is why it is encoded first.
 */
import type { Writer } from '../../../core/codec/bytes.ts'
import type { PackingCompressor } from '../../../core/hooks/compressor.ts'
import { type Header, encodeUnder } from '../../../core/machine/index.ts'
import { PostponedProposal } from '../../node/replicated-log.ts'
import type { Call } from '../call-options.ts'
import type { Backend } from '../operation.ts'
import { type BareCommand, type PendingCommand, compressed, encodeBare } from './bare-command.ts'
import type { PendingWrite } from './lane.ts'
import { asPromise } from './maybe-promise.ts'
import { HELD_CALL_BYTES } from './postponed-writes.ts'
import { type RequestedWrite, pendingOf } from './requested-write.ts'

/** The last command in `writer`, from `start` on. */
interface EncodedCommand {
  readonly writer: Writer
  readonly start: number
  readonly header: Header
  readonly compressor: PackingCompressor | undefined
}

/** A quick test of the command that was just encoded, from `start` on. It allocates nothing, for speed. */
export function mayNeedReencoding(
  { buffers }: Backend,
  call: Call,
  writer: Writer,
  start: number,
  compressor: PackingCompressor | undefined,
): boolean {
  if (buffers.mustReencode(writer, call)) return true
  return compressor !== undefined && writer.length - start >= compressor.leastBytes
}

/**
 * Replaces the command that was just encoded. Must be called within the `encode` function of `log.propose`.
 *
 * @param proposeLater makes a new proposal, if the replacement is not ready yet.
 * @throws `PostponedProposal` - the replacement is not ready yet. Throwing is the only way in which `encode` can
 *   withdraw its command. The log catches this, and gives the caller the result of `proposeLater`.
 */
export function reencode<R>(
  backend: Backend,
  call: Call,
  requested: RequestedWrite<R>,
  encoded: EncodedCommand,
  proposeLater: (encodeCommand: (writer: Writer) => void) => Promise<R>,
): void {
  const replacement = replacementOf(backend, call, requested, encoded)
  if (replacement === undefined) return

  const append = (writer: Writer, bare: BareCommand): void => {
    // Encoding may have given the call a fingerprint.
    const header =
      bare.call === call ? encoded.header : { ...encoded.header, fingerprint: bare.call.fingerprint }
    encodeUnder(writer, header, bare.command)
  }
  if ('ready' in replacement) {
    const proposeReady = (bare: BareCommand): Promise<R> => proposeLater((writer) => append(writer, bare))
    throw new PostponedProposal(() =>
      proposeWhenReady(backend, pendingOf(call, requested), replacement, proposeReady),
    )
  }
  encoded.writer.truncate(encoded.start)
  append(encoded.writer, replacement)
}

/** Returns undefined if the command can stay, because nothing gets compressed after all. */
function replacementOf<R>(
  backend: Backend,
  call: Call,
  { writes, encode }: RequestedWrite<R>,
  { writer, start, compressor }: EncodedCommand,
): BareCommand | PendingCommand | undefined {
  if (backend.buffers.mustReencode(writer, call)) return encodeBare(backend, writes, call, encode)
  if (compressor === undefined) return undefined
  return compressed(writer.buffer, start, writer.length, compressor, call)
}

/** Postpones a write until its command is ready. Later writes of its caller that touch its keys wait for it. */
export function proposeWhenReady<R>(
  backend: Backend,
  pending: PendingWrite,
  { bytes, ready }: PendingCommand,
  proposeReady: (bare: BareCommand) => Promise<R>,
): Promise<R> {
  const { postponedWrites } = backend.admission
  return asPromise(() =>
    postponedWrites.inOrder(backend, pending, HELD_CALL_BYTES + bytes, () => ready, proposeReady),
  )
}
