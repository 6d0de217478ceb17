/** Collects lines for one write as bytes, which takes less time than joining them as text and encoding the result. */
import { type Head, VERSION } from '../chain/chain.ts'
import type { Digest } from '../chain/digest.ts'

/** Size at which the collected lines should be written, in bytes. */
const FULL_BYTES = 256 * 1024
/** Room for a usual line beyond that size, in bytes. */
const SPARE_BYTES = 16 * 1024
/** Maximum length of the text around the fields of an entry, in bytes. */
const FRAME_BYTES = 256
/** Maximum size of a character of a string in UTF-8. */
const CHARACTER_BYTES = 3

export class LineBuffer {
  #bytes = Buffer.allocUnsafeSlow(FULL_BYTES + SPARE_BYTES)
  #length = 0

  /** Size of the collected lines in bytes. */
  get length(): number {
    return this.#length
  }

  get isFull(): boolean {
    return this.#length >= FULL_BYTES
  }

  /**
   * Adds the line of an entry, and returns the new head of the chain.
   *
   * @param fields the fields of the entry as JSON, without the braces.
   */
  add(before: Head, digest: Digest, fields: string): Head {
    this.#reserve(FRAME_BYTES + CHARACTER_BYTES * fields.length)
    const seq = before.seq + 1
    const key = digest.keyId === undefined ? '' : `,"key_id":"${digest.keyId}"`
    const covered = `{"v":${VERSION},"seq":${seq},"prev":"${before.hash}"${key},${fields}`
    // The text, not its bytes in the buffer: the object for a part of a buffer takes more time than encoding the text again.
    const hash = digest.of(covered)
    this.#length += this.#bytes.write(`${covered},"hash":"${hash}"}\n`, this.#length)
    return { seq, hash }
  }

  /** The collected lines; valid until the next one is added. */
  get bytes(): Buffer {
    return this.#bytes.subarray(0, this.#length)
  }

  clear(): void {
    this.#length = 0
  }

  #reserve(bytes: number): void {
    if (this.#length + bytes <= this.#bytes.length) return
    const larger = Buffer.allocUnsafeSlow(this.#length + bytes)
    this.#bytes.copy(larger, 0, 0, this.#length)
    this.#bytes = larger
  }
}
