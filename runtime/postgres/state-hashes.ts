/**
 * Detects that the processes of a store on PostgreSQL have different states ("divergence"). All processes apply the
 * same numbered log entries, so they should have the same state at the same index. A plugin whose replicated code (its
 * "slice") is not deterministic can break that.
 *
 * Each process regularly writes a heartbeat to the database, with the hashes of its state at a few indexes. It compares
 * the hashes of the other processes with its own hashes at the same indexes:
 * - If a majority of all processes agrees on another hash, this process is wrong, and stops.
 * - If some process differs, and no majority is known to agree with this process, this process is "in doubt". It
 *   continues, but takes no snapshot, because other processes would start from that possibly wrong state.
 *
 * For example, if three processes have the hashes A, A and B, the third one stops. If two processes have A and B, both
 * are in doubt. The voters of a Raft cluster follow the same rule (engine/raft-driver/divergence.ts).
 */
import { ConcordError } from '../../core/errors.ts'
import { COMPARE_EVERY, type Comparison } from '../../engine/node/comparison.ts'
import type { IndexedHash } from './process-report.ts'

/**
 * Intervals in log entries. Two processes are rarely at the same index of a busy log when they send their heartbeats.
 * So for each interval, a process also reports its hash at the latest multiple. With an interval of 128, processes at
 * the indexes 1030 and 1100 both report 1024. The longer intervals give a common index when the log grows faster.
 */
const STEPS = [COMPARE_EVERY, COMPARE_EVERY * 16, COMPARE_EVERY * 256]

/**
 * A process also keeps its hashes for this many of the latest entries. It can then check the current hash of a process
 * that is slightly behind.
 */
const RECENT = 1024

/** What another process has reported: its id, and pairs of an index and the hash at that index. */
export interface ReportedHashes {
  readonly id: string
  readonly hashes: readonly IndexedHash[]
}

export interface Verdict {
  /** Some process has another state, and no majority is known to share the state of this process. */
  readonly isInDoubt: boolean
  /** Set when a process is newly found to differ: the index, and the hashes of the processes at that index. */
  readonly found: Comparison | undefined
}

export class StateHashes {
  readonly #id: string
  /**
   * Maps each of `STEPS` to the hash at its latest multiple. The key 0 holds the hash at the last entry that explicitly
   * requested a comparison.
   */
  readonly #checkpoints = new Map<number, IndexedHash>()
  /** A ring buffer: the hash at an index is in the slot `index % RECENT`. */
  readonly #recent = Array.from<IndexedHash | undefined>({ length: RECENT })
  #current: IndexedHash
  /** For each other process, by id: whether its hash matched ours at the latest index that could be compared. */
  #isEqual = new Map<string, boolean>()

  constructor(id: string, current: IndexedHash) {
    this.#id = id
    this.#current = current
  }

  /**
   * Records the hash of the state after the entry at `index` was applied.
   *
   * @param isRequested whether the entry requests a comparison.
   */
  applied(index: number, hash: string, isRequested: boolean): void {
    const current = [index, hash] as const
    this.#current = this.#recent[index % RECENT] = current
    if (isRequested) this.#checkpoints.set(0, current)
    for (const step of STEPS) if (index % step === 0) this.#checkpoints.set(step, current)
  }

  /**
   * The hashes for the next heartbeat, one for each index. They include the current hash, because all processes reach
   * the same index when nothing is written.
   */
  get reported(): IndexedHash[] {
    return [...new Map([...this.#checkpoints.values(), this.#current])]
  }

  /**
   * Compares the hashes that the other processes have reported with those of this process.
   *
   * @throws `DIVERGED` - a majority of all processes has another state.
   */
  compare(others: readonly ReportedHashes[]): Verdict {
    const total = others.length + 1
    const before = this.#isEqual
    // Start from the previous results, without the processes that are gone. The result for a process stands until it
    // reports an index at which this process also has a hash.
    const isEqual = new Map(others.filter(({ id }) => before.has(id)).map(({ id }) => [id, before.get(id)!]))
    const reported = new Map(this.reported)
    const all = others.flatMap(({ id, hashes }) => hashes.map(([index, hash]) => ({ id, index, hash })))
    let comparison: Comparison | undefined
    // Go through the reported indexes in ascending order, so that the latest common index decides for each process.
    for (const [index, group] of [...Map.groupBy(all, (report) => report.index)].toSorted(
      ([a], [b]) => a - b,
    )) {
      const recent = this.#recent[index % RECENT]
      const ownHash = recent?.[0] === index ? recent[1] : reported.get(index)
      if (ownHash === undefined) continue
      for (const [hash, { length }] of Map.groupBy(group, (report) => report.hash))
        if (hash !== ownHash && 2 * length > total) throw diverged(index, ownHash, hash, length, total)
      for (const { id, hash } of group) isEqual.set(id, hash === ownHash)
      if (group.some(({ id, hash }) => hash !== ownHash && before.get(id) !== false))
        comparison = {
          index,
          own: ownHash,
          hashes: [[this.#id, ownHash], ...group.map(({ id, hash }) => [id, hash] as const)],
        }
    }
    this.#isEqual = isEqual
    // `equal` counts only other processes, so `equal + 1` processes are known to have this state.
    const equal = [...isEqual.values()].filter(Boolean).length
    const differs = equal < isEqual.size
    return { isInDoubt: differs && 2 * (equal + 1) <= total, found: differs ? comparison : undefined }
  }
}

function diverged(
  index: number,
  ownHash: string,
  agreed: string,
  count: number,
  processes: number,
): ConcordError {
  const message = `at index ${index} this process has a state (hash ${ownHash}) other than ${count} of ${processes} processes (hash ${agreed}). Check that the slices of plugins are deterministic, and the same in all processes; a restart loads the state from the database again`
  return new ConcordError('DIVERGED', message, { details: { index, own: ownHash, agreed, count, processes } })
}
