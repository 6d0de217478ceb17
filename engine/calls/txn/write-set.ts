/**
 * Collects the writes of one run of a transaction function until its commit, and lets the run read what it has written.
 */
import type { Key, TxnOperation } from '../../../core/api/types.ts'
import type { ReadSet } from './read-set.ts'

export interface Write {
  readonly operation: TxnOperation
  /** The run's previous write of the same key. */
  readonly previous: Write | undefined
}

export class WriteSet {
  readonly #reads: ReadSet
  /** The writes to commit, in the order of their calls. */
  readonly #writes = new Set<Write>()
  readonly #latest = new Map<Key, Write>()
  /** The value that each write leaves. An increment has none until it has executed, or if it has failed. */
  readonly #values = new Map<Write, unknown>()

  constructor(reads: ReadSet) {
    this.#reads = reads
  }

  get operations(): TxnOperation[] {
    return Array.from(this.#writes, ({ operation }) => operation)
  }

  add(operation: TxnOperation): Write {
    const write = { operation, previous: this.#latest.get(operation.key) }
    this.#writes.add(write)
    this.#latest.set(operation.key, write)
    return write
  }

  setValue(write: Write, value: unknown): void {
    this.#values.set(write, value)
  }

  /** Leaves a failed increment out of the commit. */
  drop(write: Write): void {
    this.#writes.delete(write)
  }

  /** The run's last write of this key so far, even if it was dropped. */
  latest(key: Key): Write | undefined {
    return this.#latest.get(key)
  }

  /**
   * The value of `key` after `lastWrite`, or without one, the value that was read. Ask only when the key has been read,
   * and the calls up to that write have ended.
   */
  valueAfter(key: Key, lastWrite: Write | undefined): unknown {
    for (let write = lastWrite; write !== undefined; write = write.previous)
      if (this.#values.has(write)) return this.#values.get(write)
    return this.#reads.valueOf(key)
  }
}
