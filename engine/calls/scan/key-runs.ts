/**
 * Puts the keys that an index has found into key order, without blocking the event loop for long.
 *
 * An entry of an index is the string `indexKey + key`, where the index key is the encoded value of the indexed fields.
 * So a look-up returns entries in the order of the fields, and may return one key several times. A scan needs each key
 * once, in key order. For example, the entries (Bergen, user/7), (Oslo, user/2) and (Oslo, user/7) must become user/2,
 * user/7.
 *
 * Sorting all keys at once could take too long. So the entries are cut into pieces called runs, and each run is sorted
 * in a few milliseconds. The runs are merged with a heap while the keys are read.
 */
import { addToHeap, removeFirst, replaceFirst } from '../../../core/base/heap.ts'
import { compareKeys } from '../../../core/codec/index.ts'
import type { FieldIndex } from '../../../core/machine/index.ts'
import type { Key } from '../../../core/api/types.ts'

/** The maximum number of entries in one run. */
const RUN_KEYS = 4096

interface Run {
  /** Either whole entries or plain keys, in ascending order of the keys. */
  readonly texts: readonly string[]
  /** Where the key begins in each text: after the index key, or at 0 if the texts are plain keys. */
  readonly keyStart: number
  /** The position in `texts` of the next key to read. */
  at: number
  /** The key of the text at `at`. */
  key: Key
}

export class KeyRuns {
  /** A heap, whose first run has the next key. */
  readonly #runs: Run[] = []
  readonly #isBefore: (a: Run, b: Run) => boolean
  /** 1 to read the keys in ascending order, -1 for descending order. */
  readonly #step: 1 | -1
  /**
   * The key that was returned last. Duplicates follow each other in the merged order, so this is enough to skip them.
   */
  #last: Key | undefined

  private constructor(step: 1 | -1) {
    this.#step = step
    this.#isBefore = (a, b) => step * compareKeys(a.key, b.key) < 0
  }

  /**
   * Cuts the entries into runs, and sorts the runs.
   *
   * @param entries in ascending order, as the index returns them.
   * @param pause yields to the event loop. It is called between two sorts.
   */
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
      // If the first and the last entry have the same index key, the whole run does, and so is already in key order.
      // Store the entries as they are. `next` then extracts a key only when the scan gets that far.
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

  /** Returns the next key, or undefined after the last one. */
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

  /** Returns the next `max` keys that `isWanted` accepts, or fewer if the keys run out. */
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
