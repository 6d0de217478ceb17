/**
 * Learns which transaction functions only read, and so need no locks. A function is identified by its source text, since each
 * call creates another closure, and counts as a writer after its first write. A wrong guess costs one more run.
 */
import type { Transaction } from '../../api/types.ts'

/** The function of a transaction. */
export type Run<R = unknown> = (tx: Transaction) => R | Promise<R>

/** With more functions than this, learning starts over. */
const MAX_KNOWN = 1024

export class Readers {
  /** By source text. */
  readonly #hasWritten = new Map<string, boolean>()

  has(run: Run): boolean {
    return this.#hasWritten.get(String(run)) === false
  }

  /** The function has returned. */
  learn(run: Run, hasWritten: boolean): void {
    const text = String(run)
    if (this.#hasWritten.size >= MAX_KNOWN) this.#hasWritten.clear()
    this.#hasWritten.set(text, hasWritten || this.#hasWritten.get(text) === true)
  }
}
