/**
 * The keys that an index has found, in ascending order and without duplicates. They are extracted from the index entries and
 * sorted in runs of a few milliseconds each; the runs are merged while the keys are read.
 */
import { addToHeap, removeFirst, replaceFirst } from '../../base/heap.ts'
import { compareKeys } from '../../codec/index.ts'
import type { FieldIndex } from '../../machine/index.ts'
import type { Key } from '../../api/types.ts'

const RUN_KEYS = 4096

interface Run {
  readonly keys: readonly Key[]
  at: number
}

export class KeyRuns {
  /** A heap, whose first run has the smallest key. */
  readonly #runs: Run[] = []
  #last: Key | undefined

  /** @param pause yields to other work. */
  static async of(
    index: FieldIndex,
    entries: readonly string[],
    pause: () => Promise<void>,
  ): Promise<KeyRuns> {
    const all = new KeyRuns()
    for (let from = 0; from < entries.length; from += RUN_KEYS) {
      if (from > 0) await pause()
      const keys = entries.slice(from, from + RUN_KEYS).map((entry) => index.keyOf(entry))
      // Keys with the same indexed value are sorted already.
      if (!isAscending(keys)) keys.sort(compareKeys)
      addToHeap(all.#runs, { keys, at: 0 }, isBefore)
    }
    return all
  }

  /** Undefined after the last one. */
  next(): Key | undefined {
    for (;;) {
      const [run] = this.#runs
      if (run === undefined) return undefined
      const key = run.keys[run.at++]!
      if (run.at === run.keys.length) {
        removeFirst(this.#runs, isBefore)
      } else if (this.#runs.length > 1) {
        replaceFirst(this.#runs, run, isBefore)
      }
      if (key === this.#last) continue
      this.#last = key
      return key
    }
  }
}

const isBefore = (a: Run, b: Run): boolean => compareKeys(a.keys[a.at]!, b.keys[b.at]!) < 0

const isAscending = (keys: readonly Key[]): boolean =>
  keys.every((key, at) => at === 0 || compareKeys(keys[at - 1]!, key) < 0)
