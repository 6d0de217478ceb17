/**
 * Encodes a command within a size limit: a command that is refused leaves the writer unchanged, and takes no more
 * memory than the limit. Also puts a command under another header, when the permissions that admitted it have
 * changed.
 */
import { OutgrownError, Reader, type Writer } from '../../codec/bytes.ts'
import { assert } from '../../base/assert.ts'
import { FLAG, type Header } from './command.ts'
import { writeHeader } from './encode.ts'
import { ConcordError } from '../../errors.ts'

/**
 * The largest command: the largest value that can be configured (16 MiB), with its key and the header of the
 * call. The same on every node, whatever its config, and less than what one frame between peers carries: an
 * entry that cannot be sent to followers would block all later ones (H77).
 */
const COMMAND_BYTES_MAX = 16 * 1024 * 1024 + 64 * 1024

/**
 * Appends one command to the writer, which calls may share. Returns its start.
 *
 * @throws `BATCH_TOO_LARGE`, `INVALID_VALUE`, and any other error of `encode`; the writer is then unchanged.
 */
export function encodeInto(writer: Writer, encode: (writer: Writer) => void): number {
  if (writer.busy) {
    const why = 'a getter of a value that is being written must not make another write'
    throw new ConcordError('INVALID_VALUE', why)
  }
  const start = writer.length
  // The writer is shared: what the command before it has set must not decide about this one.
  writer.keepsBuffers = false
  try {
    encodeWithin(start + COMMAND_BYTES_MAX, writer, encode)
  } catch (error) {
    writer.truncate(start)
    throw error instanceof OutgrownError ? tooLarge() : error
  }
  return start
}

/** Refuses a command before the rest of it takes time and memory: a call with 500 values may have half a GB. */
function encodeWithin(limit: number, writer: Writer, encode: (writer: Writer) => void): void {
  writer.limit = limit
  try {
    encode(writer)
  } finally {
    writer.limit = Infinity
  }
  if (writer.length > limit) throw new OutgrownError('a command is too long')
}

/** @param bare the command, encoded under a header that only has the space. */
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
