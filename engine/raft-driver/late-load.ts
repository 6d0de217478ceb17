/**
 * Loads a snapshot from the leader that did not fit beside the follower's old data (engine/node/snapshot-room.ts). The
 * follower has checked the snapshot and stored it. Once Raft has installed it, the follower frees its old data, and
 * loads the snapshot from the disk.
 *
 * The follower goes on storing new entries during the load, so it still counts towards a quorum. It applies them
 * afterwards. If it stops during the load, its next start loads the same file.
 */
import type { Slice } from '../../core/machine/index.ts'
import { loadMachine } from '../node/recovery.ts'
import type { Installed } from '../node/snapshots.ts'
import type { SnapshotReader } from '../ports.ts'
import type { RaftNode } from './node.ts'

export type LoadingNode = Pick<RaftNode, 'ports' | 'applier' | 'reader' | 'schedule' | 'fail' | 'isStopped'>

export class LateLoad {
  /** Stays open until the load has ended, so that a newer snapshot does not cause the file to be deleted. */
  readonly #reader: SnapshotReader
  #loading: Promise<void> | undefined
  #isCanceled = false

  constructor(reader: SnapshotReader) {
    this.#reader = reader
  }

  /** Frees the node's data, and begins the load. An error stops the node. */
  start(node: LoadingNode, received: Installed, slices: readonly Slice[]): void {
    node.applier.freeData()
    this.#loading = this.#load(node, received, slices).catch((error: Error) => {
      if (!this.#isCanceled) node.fail(error)
    })
  }

  async #load(node: LoadingNode, received: Installed, slices: readonly Slice[]): Promise<void> {
    const machine = await loadMachine(this.#chunks(), received.meta.index, slices, node.ports)
    await this.#reader.close()
    if (this.#isCanceled || node.isStopped) return
    node.applier.install({ ...received, machine })
    node.reader.advance()
    node.schedule('event')
  }

  async *#chunks(): AsyncGenerator<Uint8Array> {
    for await (const chunk of this.#reader.chunks()) {
      if (this.#isCanceled) return
      yield chunk
    }
  }

  /** Gives the load up, unless it is complete. Resolves when the file is closed, and never rejects. */
  async cancel(): Promise<void> {
    this.#isCanceled = true
    await this.#loading
    await this.#reader.close().catch(() => undefined)
  }
}
