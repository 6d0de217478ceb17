/**
 * This process's side of the "lease", the right to write the next snapshot (shared-snapshots.ts). A lease that is left
 * in the table keeps all processes from taking a snapshot until it expires. So this class remembers the leases of this
 * process that may still be there.
 */
import { succeeds } from '../../engine/helpers/succeeds.ts'
import type { SnapshotTable } from './snapshot-table.ts'

export class SnapshotLease {
  readonly #table: SnapshotTable
  /** The lease that was requested, and is not known to have been refused or ended. */
  #openId: string | undefined
  /** The last lease that was granted. A failover can bring it back after it has ended. */
  #grantedId: string | undefined

  constructor(table: SnapshotTable) {
    this.#table = table
  }

  /** False if another process holds the lease, or has completed a snapshot after `knownIndex`. */
  async acquire(id: string, knownIndex: number): Promise<boolean> {
    // Note the id first. The statement may take effect even if it rejects.
    this.#openId = id
    const isGranted = await this.#table.begin(id, knownIndex)
    if (isGranted) this.#grantedId = id
    else this.#openId = undefined
    return isGranted
  }

  /** Completing a snapshot ends its lease. */
  noteCompleted(): void {
    this.#openId = undefined
  }

  /** Ends the open lease, if any. Never rejects: the next call tries again, and the lease also expires. */
  async release(): Promise<void> {
    if (this.#openId === undefined) return
    if (await succeeds(this.#table.abandon(this.#openId))) this.#openId = undefined
  }

  /** Ends the last granted lease once more, in case it is the one that the table shows as held. */
  async releaseAgain(): Promise<void> {
    if (this.#grantedId === undefined) return
    await this.#table.abandon(this.#grantedId)
    this.#grantedId = undefined
  }
}
