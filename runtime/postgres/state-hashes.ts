/**
 * Detects divergence among processes. Each reports the hashes of its state at a few indexes with its heartbeat, and
 * compares them with those of the others. The rule is that of Raft's voters (engine/raft-driver/divergence.ts): a process
 * stops if a majority agrees on another hash; without a majority it takes no snapshot.
 */
import { ConcordError } from '../../core/errors.ts'
import { COMPARE_EVERY, type Comparison } from '../../engine/node/comparison.ts'
import type { IndexedHash } from './process-table.ts'

/** Heartbeats come at different times: the faster the log grows, the longer the step at which they report the same index. */
const STEPS = [COMPARE_EVERY, COMPARE_EVERY * 16, COMPARE_EVERY * 256]

/** A process also keeps its hashes of this many last entries, to compare the current states of the others with. */
const RECENT = 1024

export interface ReportedHashes {
  readonly id: string
  readonly hashes: readonly IndexedHash[]
}

export interface Verdict {
  /** Some process has another state, and no majority has that of this one. */
  readonly isInDoubt: boolean
  /** Set when a process is first found to differ. */
  readonly found: Comparison | undefined
}

export class StateHashes {
  readonly #id: string
  /** By step; 0 for the last entry that requested a comparison. */
  readonly #checkpoints = new Map<number, IndexedHash>()
  readonly #recent = Array.from<IndexedHash | undefined>({ length: RECENT })
  #current: IndexedHash
  /** Whether each of the others had this process's state at the last index that they had in common. */
  #isEqual = new Map<string, boolean>()

  constructor(id: string, current: IndexedHash) {
    this.#id = id
    this.#current = current
  }

  /** @param isRequested the entry requests a comparison. */
  applied(index: number, hash: string, isRequested: boolean): void {
    const current = [index, hash] as const
    this.#current = this.#recent[index % RECENT] = current
    if (isRequested) this.#checkpoints.set(0, current)
    for (const step of STEPS) if (index % step === 0) this.#checkpoints.set(step, current)
  }

  /** Includes the current state, at which idle processes meet. */
  get reported(): IndexedHash[] {
    return [...new Map([...this.#checkpoints.values(), this.#current])]
  }

  /** @throws `DIVERGED` - a majority of all processes has another state. */
  compare(others: readonly ReportedHashes[]): Verdict {
    const total = others.length + 1
    const before = this.#isEqual
    const isEqual = new Map(others.filter(({ id }) => before.has(id)).map(({ id }) => [id, before.get(id)!]))
    const reported = new Map(this.reported)
    const all = others.flatMap(({ id, hashes }) => hashes.map(([index, hash]) => ({ id, index, hash })))
    let found: Comparison | undefined
    for (const [index, group] of [...Map.groupBy(all, (each) => each.index)].toSorted(([a], [b]) => a - b)) {
      const recent = this.#recent[index % RECENT]
      const own = recent?.[0] === index ? recent[1] : reported.get(index)
      if (own === undefined) continue
      for (const [hash, { length }] of Map.groupBy(group, (each) => each.hash))
        if (hash !== own && 2 * length > total) throw diverged(index, own, hash, length, total)
      for (const { id, hash } of group) isEqual.set(id, hash === own)
      if (group.some(({ id, hash }) => hash !== own && before.get(id) !== false))
        found = { index, own, hashes: [[this.#id, own], ...group.map(({ id, hash }) => [id, hash] as const)] }
    }
    this.#isEqual = isEqual
    const equal = [...isEqual.values()].filter(Boolean).length
    const differs = equal < isEqual.size
    return { isInDoubt: differs && 2 * (equal + 1) <= total, found: differs ? found : undefined }
  }
}

function diverged(
  index: number,
  own: string,
  agreed: string,
  count: number,
  processes: number,
): ConcordError {
  const why = `at index ${index} this process has a state (hash ${own}) other than ${count} of ${processes} processes (hash ${agreed}). Check that the slices of plugins are deterministic, and the same in all processes; a restart loads the state from the database again`
  return new ConcordError('DIVERGED', why, { details: { index, own, agreed, count, processes } })
}
