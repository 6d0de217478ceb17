/** The bytes that have arrived on a socket and have not been read yet, for the readers of frames. */

/** A sender of single bytes must not use a hundred times as much memory: this many chunks are joined into one. */
const MAX_LOOSE_CHUNKS = 1024

export class ChunkBuffer {
  #chunks: Buffer[] = []
  /** Chunks at the end that have not been joined. Earlier ones are not copied again until their frame is complete. */
  #loose = 0
  #length = 0

  /** In bytes. */
  get length(): number {
    return this.#length
  }

  push(chunk: Buffer): void {
    this.#chunks.push(chunk)
    this.#length += chunk.length
    this.#loose = Math.min(this.#loose + 1, this.#chunks.length)
    if (this.#loose < MAX_LOOSE_CHUNKS) return
    const joined = Buffer.concat(this.#chunks.splice(-this.#loose))
    this.#chunks.push(joined)
    this.#loose = 0
  }

  /** The first bytes in one piece: at least `bytes` of them, which must be there. */
  peek(bytes: number): Buffer {
    if (this.#chunks[0]!.length < bytes) this.#chunks = [Buffer.concat(this.#chunks)]
    return this.#chunks[0]!
  }

  /** Removes and returns the first bytes, which must be there. */
  take(bytes: number): Buffer {
    const first = this.peek(bytes)
    this.#length -= bytes
    if (first.length === bytes) return this.#chunks.shift()!
    this.#chunks[0] = first.subarray(bytes)
    return first.subarray(0, bytes)
  }
}
