/**
 * Keeps a node that does not have its data yet from answering as if the store were empty. `eventual` reads and
 * `db.local` use the node's own copy of the data without asking a leader, so they first ask `hasData`.
 *
 * A node gets its data in one of two ways:
 *
 * - A restarted member applies the entries that its disk shows to be committed. That needs no leader, so its keys stay
 *   readable while the cluster has no majority.
 * - Any other node has to catch up with a leader once.
 */
import { isCommittedMember, status } from '../../core/raft/index.ts'
import type { RaftNode } from './node.ts'

export class OwnCopy {
  /** The disk showed at the start that the entries up to this index are committed. */
  readonly storedIndex: number
  readonly #node: RaftNode
  /** False if the node stopped while it was still joining. Its disk then has only the oldest part of the log. */
  readonly #wasMember: boolean
  #hasData = false

  constructor(node: RaftNode) {
    this.#node = node
    this.storedIndex = status(node.raft).commitIndex
    this.#wasMember = this.storedIndex > 0 && isCommittedMember(node.raft)
  }

  /** False until the node has its data, and while it has freed the data to make room for a leader's snapshot. */
  get hasData(): boolean {
    if (this.#node.machine.isFreed) return false
    this.#hasData ||= this.#node.reader.hasReachedFirstPoint || this.#hasStoredData()
    return this.#hasData
  }

  #hasStoredData(): boolean {
    const { machine, replay, isTailInDoubt } = this.#node
    if (!this.#wasMember || machine.appliedIndex < this.storedIndex) return false
    // After a crash, the disk may not show that the last entries are committed. If the node has no users' keys so far,
    // those entries may have the first ones.
    return machine.users.count > 0 || (replay.isOver && !isTailInDoubt)
  }
}
