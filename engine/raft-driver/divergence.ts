/**
 * Detects divergence: members whose states differ although they have applied the same log, for example because of a bug
 * (hazard H46 in docs/internals/hazards.md). The applier calls `applied` after every entry.
 *
 * At every `COMPARE_EVERY`th index of the log, each voter hashes its state and reports the hash to the leader. The
 * leader collects the hashes in a table, and appends the table to the log. Each node that applies the table compares it
 * with the hash that it had itself at that index, if it remembers one.
 *
 * A node stops if more than half of all voters agree on another hash. If three voters report A, A and B, the third
 * stops. If they report A, B and C, nobody can tell which state is right. The nodes then keep running and report the
 * difference, but take no snapshots of their doubtful state.
 *
 * The voters also compare at each entry that reports the failure of a slice (a plugin's part of the state machine),
 * because the slice may have failed on one node only.
 *
 * A lost report is not sent again. It costs at most one comparison, and the next one follows.
 */
import { ConcordError } from '../../core/errors.ts'
import { encodeHashes, stateHash, type HashTable } from '../../core/machine/index.ts'
import { CommittedConflict, type Index, type NodeId } from '../../core/raft/index.ts'
import { COMPARE_EVERY, type DivergenceCheck } from '../node/comparison.ts'
import { encodeCall } from './peers/peer-calls.ts'
import type { NodeWithPeers } from './cluster/peer-queries.ts'

/** How long the leader waits for the last voters to report. */
const REPORTS_MS = 2000
/** How long a voter waits for the leader to take its report. */
const TIMEOUT_MS = 5000
/** The number of indexes for which this node keeps its hash. */
const REMEMBERED = 32

export class Divergence implements DivergenceCheck {
  readonly #node: NodeWithPeers
  /** This node's hashes, by index. */
  readonly #own = new Map<Index, string>()
  /**
   * On the leader: the hashes that the voters have reported for one index. A report for a later index ends this
   * collection and begins the next.
   */
  #reports:
    | { readonly index: Index; readonly sinceMs: number; readonly hashes: Map<NodeId, string> }
    | undefined

  constructor(node: NodeWithPeers) {
    this.#node = node
  }

  /**
   * Called for each applied entry. Hashes the state if a comparison is due at this index, and checks the table of
   * hashes if the entry contains one.
   *
   * @param table the table in the entry, if any.
   * @param replay the entry was in this node's log when the node started. The hash is then kept for the comparison, but
   *   not reported, because the table for this index is normally in the log already.
   * @param isRequested the entry requests a comparison.
   * @throws `DIVERGED` - this node has another state than a majority of the voters.
   */
  applied(index: Index, table: HashTable | undefined, replay: boolean, isRequested = false): void {
    if (isRequested || index % COMPARE_EVERY === 0) this.#hashAndReport(index, replay)
    if (table !== undefined) this.#compare(table)
  }

  #hashAndReport(index: Index, replay: boolean): void {
    const hash = stateHash(this.#node.machine)
    this.#own.set(index, hash)
    for (const old of this.#own.keys()) if (this.#own.size > REMEMBERED) this.#own.delete(old)
    const voters = this.#voters()
    const self = this.#node.id
    if (replay || voters.length < 2 || !voters.includes(self)) return
    if (this.#node.leads) return this.reported(self, index, hash)
    const leader = this.#node.leader.otherId
    if (leader === null) return
    const request = encodeCall({ kind: 'hash', member: self, index, hash })
    const deadline = { deadlineMs: this.#node.nowMs() + TIMEOUT_MS }
    void this.#node.ports.network.call(leader, request, deadline).catch(() => undefined)
  }

  /** On the leader: records a voter's hash at an index. Proposes the table as soon as all voters have reported. */
  reported(member: NodeId, index: Index, hash: string): void {
    const voters = this.#voters()
    if (!voters.includes(member) || index < (this.#reports?.index ?? 0)) return
    if (this.#reports?.index !== index) {
      this.#flush()
      this.#reports = { index, sinceMs: this.#node.nowMs(), hashes: new Map() }
    }
    this.#reports.hashes.set(member, hash)
    if (voters.every((id) => this.#reports!.hashes.has(id))) this.#flush()
  }

  /** Called at every tick: stops waiting for voters that have not reported in time. */
  maybeCompare(): void {
    if (this.#reports !== undefined && this.#node.nowMs() - this.#reports.sinceMs >= REPORTS_MS) this.#flush()
  }

  /**
   * Ends the collection. If this node leads, proposes the hashes as a table for the log. A single hash is dropped,
   * because there is nothing to compare it with.
   */
  #flush(): void {
    const reports = this.#reports
    this.#reports = undefined
    if (reports === undefined || reports.hashes.size < 2 || !this.#node.leads) return
    const table = { index: reports.index, voters: this.#voters().length, hashes: [...reports.hashes] }
    void this.#node.proposeInternal((writer) => encodeHashes(writer, table)).catch(() => undefined)
  }

  #compare({ index, voters, hashes }: HashTable): void {
    const ownHash = this.#own.get(index)
    if (ownHash === undefined) return
    const counts = new Map<string, number>()
    for (const [, hash] of hashes) counts.set(hash, (counts.get(hash) ?? 0) + 1)
    const agreed = [...counts].find(([, count]) => 2 * count > voters)
    if (agreed !== undefined && agreed[0] !== ownHash)
      throw diverged(index, ownHash, agreed[0], agreed[1], voters)
    this.#node.snapshots.inDoubt = agreed === undefined && [...counts.keys()].some((hash) => hash !== ownHash)
    if ([...counts.keys()].some((hash) => hash !== ownHash))
      this.#node.events.differing({ index, hashes, own: ownHash })
  }

  /** All voters. During a change of the membership, this includes the `outgoing` voters of the old membership. */
  #voters(): NodeId[] {
    const { voters, outgoing } = this.#node.membership
    return [...new Set([...voters, ...outgoing])]
  }
}

/**
 * Returns the error to show to users when `error` stops a node. Raft's `CommittedConflict`, which means that the
 * leader's log contradicts this node's history, becomes `DIVERGED` with advice. Other errors stay as they are.
 */
export function causeOfEnd(error: unknown): Error {
  if (!(error instanceof CommittedConflict)) return error as Error
  const { index, leader } = error
  const message = `the leader ${leader} has another history than this node: their logs differ at entry ${index}, and acknowledged writes may exist only here. Usually a member was started on an older copy of its data directory. This directory keeps those writes, and no node starts on it again. To continue with the leader's history, move it aside and start the node on an empty directory. To continue with this one, stop all members and run "npx --no-install concord-kv recover" on it`
  return new ConcordError('DIVERGED', message, { cause: error, details: { index, leader } })
}

/** Whether a node has stopped because the leader's log contradicts its history. The node's own data is intact then. */
export const isOtherHistory = (error: Error): boolean => error.cause instanceof CommittedConflict

const SET_ASIDE =
  'The data directory is marked as unusable: keep a copy of it, and start the node on an empty directory'

function diverged(
  index: Index,
  ownHash: string,
  agreedHash: string,
  count: number,
  voters: number,
): ConcordError {
  const message = `at index ${index} this node has a state (hash ${ownHash}) other than ${count} of ${voters} voters (hash ${agreedHash}). ${SET_ASIDE}`
  return new ConcordError('DIVERGED', message, {
    details: { index, own: ownHash, agreed: agreedHash, count, voters },
  })
}
