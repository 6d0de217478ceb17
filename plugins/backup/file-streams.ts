/**
 * Opens the streams through which backup files are read and written. Each read or write of a file takes a pass of the
 * event loop, which can last 100 ms in a busy application. With the default buffers of 64 KiB, a backup would then move
 * at less than 1 MB per second, so these streams have larger buffers.
 */
import { type ReadStream, type WriteStream, createReadStream, createWriteStream } from 'node:fs'

const BUFFER_BYTES = 2 * 1024 * 1024
const SMALL_CHUNK_BYTES = 64 * 1024

/** @param range the bytes to read, without the byte at `to`. Default: all. */
export function readStream(path: string, range?: { readonly from: number; readonly to: number }): ReadStream {
  const bounds = range && { start: range.from, end: range.to - 1 }
  return createReadStream(path, { ...bounds, highWaterMark: BUFFER_BYTES })
}

/** Creates a file that only its owner can read. */
export const writeStream = (
  path: string,
  options?: { readonly flags: string; readonly flush: boolean },
): WriteStream => createWriteStream(path, { ...options, mode: 0o600, highWaterMark: BUFFER_BYTES })

/** Splits large chunks. In a download, the other answers on the same connection would have to wait behind them. */
export async function* inSmallChunks(
  content: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array, void, undefined> {
  for await (const chunk of content)
    for (let at = 0; at < chunk.length; at += SMALL_CHUNK_BYTES)
      yield chunk.subarray(at, at + SMALL_CHUNK_BYTES)
}
