/**
 * Holds the snapshots of the transaction functions that run in one client. The client numbers the runs of its
 * functions, and names a run in the field `snapshot` of a request. The numbers count only on this connection, so no
 * client can read the snapshot of another.
 *
 * A snapshot is opened by the run's first read. It is closed by the run's commit, by the request `leave`, or when the
 * client disconnects.
 */
import { NodeSnapshot, type SnapshotUse } from '../../engine/calls/read/node-snapshot.ts'
import type { RequestHead } from '../protocol/messages.ts'

/** The most open snapshots of one client. A further run has none, and is interrupted if it needs an old value. */
const MAX_SNAPSHOTS = 65_536

export class ClientSnapshots {
  readonly #open = new Map<number, NodeSnapshot>()

  /** Opens, finds or closes the snapshot that a request names. Returns undefined if it names none. */
  useBy(head: RequestHead, isWrite: boolean): SnapshotUse | undefined {
    const id = head['snapshot']
    if (typeof id !== 'number') return undefined
    const snapshot = this.#open.get(id) ?? new NodeSnapshot()
    const isRead = head.method === 'txn' && !isWrite
    const hasRoom = this.#open.has(id) || this.#open.size < MAX_SNAPSHOTS
    if (isRead && hasRoom) this.#open.set(id, snapshot)
    else {
      this.#open.delete(id)
      snapshot.close()
    }
    const keptTtls = Array.isArray(head['keptTtls']) ? (head['keptTtls'] as number[]) : []
    return { snapshot, readsSnapshot: head['readsSnapshot'] === true, keptTtls }
  }

  closeAll(): void {
    for (const snapshot of this.#open.values()) snapshot.close()
    this.#open.clear()
  }
}
