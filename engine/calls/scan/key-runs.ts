/**
 * The keys that an index has found, in order and without duplicates. They are extracted from the index entries and
 * sorted in runs of a few milliseconds each; the runs are merged while the keys are read.
 */
import { addToHeap, removeFirst, replaceFirst } from '../../../core/base/heap.ts'
import { compareKeys } from '../../../core/codec/index.ts'
import type { FieldIndex } from '../../../core/machine/index.ts'
import type { Key } from '../../../core/api/types.ts'

const RUN_KEYS = 4096

interface Run {
  /** Texts in the order of their keys, which begin at `keyStart`. */
  readonly texts: readonly string[]
  readonly keyStart: number
  at: number
  /** The key of the text at `at`. */
  key: Key
}

export class KeyRuns {
  /** A heap, whose first run has the next key. */
  readonly #runs: Run[] = []
  readonly #isBefore: (a: Run, b: Run) => boolean
  readonly #step: 1 | -1
  #last: Key | undefined

  private constructor(step: 1 | -1) {
    this.#step = step
    this.#isBefore = (a, b) => step * compareKeys(a.key, b.key) < 0
  }

  /** @param pause yields to other work. */
  static async of(
    index: FieldIndex,
    entries: readonly string[],
    pause: () => Promise<void>,
    order: 'ascending' | 'descending' = 'ascending',
  ): Promise<KeyRuns> {
    const all = new KeyRuns(order === 'ascending' ? 1 : -1)
    let hasSorted = false
    for (let from = 0; from < entries.length; from += RUN_KEYS) {
      const run = entries.slice(from, from + RUN_KEYS)
      const indexKey = index.indexKeyOf(run[0]!)
      // Entries with one index key are in the order of their keys: a page extracts only the keys that it reads.
      if (run.at(-1)!.startsWith(indexKey)) all.#add(run, indexKey.length)
      else {
        if (hasSorted) await pause()
        all.#add(run.map((entry) => index.keyOf(entry)).sort(compareKeys), 0)
        hasSorted = true
      }
    }
    return all
  }

  #add(texts: readonly string[], keyStart: number): void {
    const at = this.#step > 0 ? 0 : texts.length - 1
    addToHeap(this.#runs, { texts, keyStart, at, key: texts[at]!.slice(keyStart) }, this.#isBefore)
  }

  /** Undefined after the last one. */
  next(): Key | undefined {
    for (;;) {
      const [run] = this.#runs
      if (run === undefined) return undefined
      const { key } = run
      const text = run.texts[(run.at += this.#step)]
      if (text === undefined) removeFirst(this.#runs, this.#isBefore)
      else {
        run.key = text.slice(run.keyStart)
        if (this.#runs.length > 1) replaceFirst(this.#runs, run, this.#isBefore)
      }
      if (key === this.#last) continue
      this.#last = key
      return key
    }
  }

  /** The next `max` keys that are wanted. */
  async take(max: number, isWanted: (key: Key) => boolean, pause: () => Promise<void>): Promise<Key[]> {
    const keys: Key[] = []
    for (let seen = 1; keys.length < max; seen++) {
      const key = this.next()
      if (key === undefined) break
      if (isWanted(key)) keys.push(key)
      if (seen % RUN_KEYS === 0) await pause()
    }
    return keys
  }
}
