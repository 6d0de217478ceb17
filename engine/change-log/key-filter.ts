/**
 * Lets a search for a key pass over a block of the change log without reading it. Most blocks lack the key, and the
 * history of a new or absent key would otherwise read the whole log at every call.
 *
 * A `KeyFilter` is a Bloom filter of the keys in one block. It is kept only in memory. The first search that reads the
 * block builds it, so writes pay nothing for it.
 */
import type { TimeSlice } from '../../core/base/time.ts'
import { hashWords } from '../../core/codec/index.ts'
import { RecordedReader } from '../../core/machine/index.ts'
import { fold } from '../../core/machine/keyspace/hash.ts'

const BITS_PER_KEY = 4
/** The clock is read after this many keys. */
const KEYS_PER_CHECK = 1024

/**
 * The size of the filter for a block of this size. If each change has 100 bytes and a key of its own, a search reads
 * about one block in 2,000 in vain. With changes of 25 bytes, it is one in 20.
 */
export const filterBytesOf = (blockBytes: number): number => Math.floor(blockBytes / 32) + 1

const viewOf = (bytes: Buffer): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.length)

/** Hashes a key's UTF-8, as `KeyFilter.of` does. */
export const filterHashOf = (key: string): number =>
  hashWords(0, viewOf(Buffer.from(key)), 0, Buffer.byteLength(key))

export class KeyFilter {
  readonly #bits: Uint8Array

  private constructor(blockBytes: number) {
    this.#bits = new Uint8Array(filterBytesOf(blockBytes))
  }

  /** Builds the filter for the bytes of a complete block that has no restore mark. */
  static async of(bytes: Buffer, slice: TimeSlice): Promise<KeyFilter> {
    const filter = new KeyFilter(bytes.length)
    const reader = new RecordedReader(bytes)
    const view = viewOf(bytes)
    const add = (from: number, length: number): void => filter.#add(hashWords(0, view, from, length))
    for (let count = 1; reader.visitNextKey(add); count++)
      if (count % KEYS_PER_CHECK === 0 && slice.isOver) await slice.next()
    return filter
  }

  #add(hash: number): void {
    for (let round = 0; round < BITS_PER_KEY; round++) {
      const bit = this.#bitOf(hash, round)
      this.#bits[bit >>> 3]! |= 1 << (bit & 7)
    }
  }

  /** True if the block certainly has no change of the key with this `filterHashOf`. False if it may have one. */
  excludes(hash: number): boolean {
    for (let round = 0; round < BITS_PER_KEY; round++) {
      const bit = this.#bitOf(hash, round)
      if ((this.#bits[bit >>> 3]! & (1 << (bit & 7))) === 0) return true
    }
    return false
  }

  #bitOf(hash: number, round: number): number {
    return (fold(hash, round) >>> 2) % (this.#bits.length * 8)
  }
}
