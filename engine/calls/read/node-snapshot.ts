/**
 * The node's side of the snapshot of one run of a transaction function. It lets the run read keys as they were at its
 * snapshot, after others have changed them (core/machine/keyspace/old-records.ts).
 *
 * Only a read can set the snapshot, and only to the moment of that read. So nobody can ask for a revision by its
 * number, or see a value that was replaced before they began to read.
 */
import type { Key } from '../../../core/api/types.ts'
import {
  type Machine,
  type Pin,
  type RecordView,
  find,
  recordOf,
  revisionAt,
} from '../../../core/machine/index.ts'
import { rawAt } from '../../../core/machine/keyspace/keyspace.ts'
import { isRecordDue } from './due-keys.ts'

export class NodeSnapshot {
  #pin: Pin | undefined
  #isClosed = false
  /** The cluster time of the read that set the snapshot. */
  #readTime = 0

  /** Moves the snapshot to the machine's present state. `limitBytes` bounds the old records of all snapshots. */
  moveTo({ users, revision }: Machine, clusterTime: number, limitBytes: number): void {
    if (this.#isClosed) return
    const previous = this.#pin
    this.#pin = users.oldRecords.pin(revision, limitBytes)
    this.#readTime = clusterTime
    previous?.owner?.release(previous)
  }

  /** False if the snapshot is gone, because its records were dropped or the machine has been replaced. */
  isHeldIn({ users }: Machine): boolean {
    return this.#pin?.owner === users.oldRecords
  }

  /**
   * The cluster time of the snapshot, which decides whether a key had expired. It is no later than the next write, which
   * may have been in the log already. Otherwise a key that this write renews just in time would seem to have expired.
   */
  timeIn({ revision }: Machine): number {
    const pin = this.#pin!
    return revision === pin.revision ? this.#readTime : Math.min(this.#readTime, pin.lastEntryTime)
  }

  /** The record that a key had at the snapshot. Undefined if the key was absent or due, or if the snapshot is gone. */
  recordOf(machine: Machine, key: Key): RecordView | undefined {
    if (!this.isHeldIn(machine)) return undefined
    const { users } = machine
    const pin = this.#pin!
    const slot = find(users, key)
    const isUnchanged = slot >= 0 && revisionAt(users, slot) <= pin.revision
    const rawRecord = isUnchanged ? rawAt(users, slot) : users.oldRecords.find(pin, key)
    return rawRecord === undefined || isRecordDue(rawRecord, this.timeIn(machine))
      ? undefined
      : recordOf(rawRecord)
  }

  /** Frees the records that only this snapshot needs. A read that is still in progress cannot open it again. */
  close(): void {
    this.#isClosed = true
    this.#pin?.owner?.release(this.#pin)
    this.#pin = undefined
  }
}

/** The key of a `SnapshotUse` in the options of a client's `txn` request. */
export const SNAPSHOT = Symbol.for('concord.snapshot')

/** Marks a `txn` request as a part of a client's transaction function. */
export interface SnapshotUse {
  readonly snapshot: NodeSnapshot
  /** Whether the request reads at the snapshot. Any other read moves the snapshot, if its comparisons hold. */
  readonly readsSnapshot: boolean
  /** For a commit: see `RunStore.commit`. */
  readonly keptTtls: readonly number[]
}

export const snapshotUseIn = (options: object): SnapshotUse | undefined =>
  (options as { readonly [SNAPSHOT]?: SnapshotUse })[SNAPSHOT]
