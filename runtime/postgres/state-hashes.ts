/**
 * Detects divergence among processes. Each reports the hashes of its state at a few indexes with its heartbeat, and
 * compares them with those of the others. The rule is that of Raft's voters (core/node/cluster/divergence.ts): a process
 * stops if a majority agrees on another hash; without a majority it takes no snapshot.
 */
import { ConcordError } from '../../core/errors.ts'
import { type Machine, stateHash } from '../../core/machine/index.ts'
import { COMPARE_EVERY, type Comparison } from '../../core/node/cluster/divergence.ts'
import type { IndexedHash } from './process-table.ts'

/** Heartbeats come at different times: the faster the log grows, the longer the step at which they report the same index. */
const STEPS = [COMPARE_EVERY, COMPARE_EVERY * 16, COMPARE_EVERY * 256]

/** The hashes that a process reports. */
export class Checkpoints {
  /** By step; 0 for the last entry that requested a comparison. */
  readonly #latest = new Map<number, IndexedHash>()

  /** Called for each applied entry. */
  applied(machine: Machine, isRequested: boolean): void {
    const index = machine.appliedIndex
    if (!isRequested && index % COMPARE_EVERY !== 0) return
    const checkpoint = [index, stateHash(machine)] as const
    if (isRequested) this.#latest.set(0, checkpoint)
    for (const step of STEPS) if (index % step === 0) this.#latest.set(step, checkpoint)
  }

  /** Includes the current state, at which idle processes meet. */
  hashes(machine: Machine): IndexedHash[] {
    return [...new Map([...this.#latest.values(), [machine.appliedIndex, stateHash(machine)]])]
  }
}

export interface ReportedHashes {
  readonly id: string
  readonly hashes: readonly IndexedHash[]
}

export interface Difference extends Comparison {
  /** The processes whose state differs from this one's. */
  readonly differing: readonly string[]
  /** No majority has this process's state. */
  readonly isInDoubt: boolean
}

/**
 * Each of the others is judged at the newest index that it has in common with this process. Undefined if none differs.
 *
 * @throws `DIVERGED` - a majority of all processes has another state.
 */
export function compareHashes(
  self: ReportedHashes,
  others: readonly ReportedHashes[],
): Difference | undefined {
  const total = others.length + 1
  const isEqual = new Map<string, boolean>()
  let newest: Comparison | undefined
  for (const [index, own] of self.hashes.toSorted(([a], [b]) => a - b)) {
    const hashes = others.flatMap(({ id, hashes: all }) =>
      all.filter(([at]) => at === index).map(([, hash]) => [id, hash] as const),
    )
    for (const [hash, { length }] of Map.groupBy(hashes, ([, each]) => each)) {
      if (hash === own) continue
      if (2 * length > total) throw diverged(index, own, hash, length, total)
      newest = { index, own, hashes: [[self.id, own], ...hashes] }
    }
    for (const [id, hash] of hashes) isEqual.set(id, hash === own)
  }
  const differing = [...isEqual.keys()].filter((id) => isEqual.get(id) === false)
  if (differing.length === 0) return undefined
  const equal = 1 + isEqual.size - differing.length
  return { ...newest!, differing, isInDoubt: 2 * equal <= total }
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
