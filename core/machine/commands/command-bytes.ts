/**
 * Helps the write path to turn a call into the bytes of a command, which is one write in the Raft log. A command has a
 * header (who writes, to which space of keys, with which request id) and a body (the keys and values).
 *
 * `encodeInto` runs one of the encoders of encode.ts under a size limit. Many calls append their commands to the same
 * writer, so a command that fails must leave no bytes behind.
 *
 * `encodeUnder` gives an encoded command its header without encoding the values again. This is needed when the body is
 * encoded before the header is final, for example because the caller's permissions may have to be checked again.
 */
import { OutgrownError, Reader, type Writer } from '../../codec/bytes.ts'
import { assert } from '../../base/assert.ts'
import { FLAG, type Header } from './command.ts'
import { writeHeader } from './encode.ts'
import { ConcordError } from '../../errors.ts'

/**
 * The maximum size of a command: the largest value that can be configured (16 MiB), plus room for its key and the
 * header. The limit is the same on every node, whatever its config. It is less than one network frame between peers can
 * carry, because an entry that cannot be sent to followers would block all later entries (H77 in
 * docs/internals/hazards.md).
 */
const COMMAND_BYTES_MAX = 16 * 1024 * 1024 + 64 * 1024

/**
 * Appends one command to the writer by calling `encode`. Returns the offset at which the command starts.
 *
 * @throws `BATCH_TOO_LARGE`, `INVALID_VALUE`, and any other error of `encode`. The writer's content is then unchanged.
 */
export function encodeInto(writer: Writer, encode: (writer: Writer) => void): number {
  if (writer.busy) {
    const reason = 'a getter of a value that is being written must not make another write'
    throw new ConcordError('INVALID_VALUE', reason)
  }
  const start = writer.length
  // `keepsBuffers` selects how a `Buffer` is encoded. Reset it, because the previous command in this shared writer may
  // have set it.
  writer.keepsBuffers = false
  try {
    encodeWithin(start + COMMAND_BYTES_MAX, writer, encode)
  } catch (error) {
    writer.truncate(start)
    throw error instanceof OutgrownError ? tooLarge() : error
  }
  return start
}

/**
 * Runs `encode`, and throws `OutgrownError` if the writer grows beyond `limit`. The limit is set on the writer so that
 * encoding stops early. Otherwise a call with 500 values could encode half a GB before it is refused.
 */
function encodeWithin(limit: number, writer: Writer, encode: (writer: Writer) => void): void {
  writer.limit = limit
  try {
    encode(writer)
  } finally {
    writer.limit = Infinity
  }
  if (writer.length > limit) throw new OutgrownError('a command is too long')
}

/**
 * Appends a copy of an encoded command, with `header` in place of its own header.
 *
 * @param bare the encoded command. Its header must contain only the space, which must be `header.space`.
 */
export function encodeUnder(writer: Writer, header: Header, bare: Uint8Array): void {
  const reader = new Reader(bare)
  reader.u8()
  const kind = reader.u8()
  const flags = reader.u8()
  const space = reader.varint()
  assert((flags & ~FLAG.ttl) === 0 && space === header.space, 'a command under the header of its space alone')
  writeHeader(writer, kind, flags, header)
  writer.bytes(reader.bytes(reader.remaining))
}

const tooLarge = (): ConcordError =>
  new ConcordError(
    'BATCH_TOO_LARGE',
    `one call has more than ${COMMAND_BYTES_MAX} bytes: write fewer keys, or smaller values`,
    { details: { limit: COMMAND_BYTES_MAX } },
  )
