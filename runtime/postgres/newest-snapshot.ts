/**
 * What a process knows of the newest snapshot in the shared table. Another process may have taken that snapshot. The
 * node counts the log since then, to decide when the next one is due, so it must be told of each new snapshot once.
 */
import type { NodeState } from '../../engine/node/node-state.ts'
import type { StoredSnapshot } from './snapshot-table.ts'

type SnapshotPoint = Pick<StoredSnapshot, 'index' | 'revision'>

export const NO_SNAPSHOT: SnapshotPoint = { index: 0, revision: 0 }

export class NewestSnapshot {
  point = NO_SNAPSHOT
  /** The index of the snapshot from which the node counts the log. */
  #countedFrom = 0
  #lookedAtMs: number | undefined

  /** This process is asking the table for its newest snapshot, or has just loaded that snapshot. */
  noteLook(nowMs: number): void {
    this.#lookedAtMs = nowMs
  }

  hasLookedWithin(intervalMs: number, nowMs: number): boolean {
    return this.#lookedAtMs !== undefined && nowMs - this.#lookedAtMs < intervalMs
  }

  /** The process's state starts from this snapshot, and so does its count of the log. */
  noteLoaded(snapshot: SnapshotPoint): void {
    this.noteSeen(snapshot)
    this.#countedFrom = snapshot.index
  }

  /** The table shows this snapshot. After a failover, it may be older than the one known so far. */
  noteSeen({ index, revision }: SnapshotPoint): void {
    this.point = { index, revision }
  }

  /** This process has taken the snapshot at `index`. The node has then restarted its count by itself. */
  noteTaken(index: number): void {
    this.#countedFrom = Math.max(this.#countedFrom, index)
  }

  /** Restarts the node's count at the newest snapshot, once the node has applied the log up to there. */
  restartCountIfReached({ snapshots, machine }: Pick<NodeState, 'machine' | 'snapshots'>): void {
    const { index } = this.point
    if (index <= this.#countedFrom || machine.appliedIndex < index) return
    this.#countedFrom = index
    snapshots.installed(index)
  }
}
