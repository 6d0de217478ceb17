/**
 * Reads entries back from the log store when Raft requests them for a follower that is far behind. A failed read does not
 * stop the node, whose state is complete: it takes a snapshot, which Raft sends in place of the entries.
 */
import type { Entry, EntryRead, Input } from '../../core/raft/index.ts'
import type { NodePorts, NodeState } from '../node/node-state.ts'

/** Pause before Raft learns of a failure, because it requests the entries again at once. */
const RETRY_MS = 500

type ReadingNode = Pick<NodeState, 'events' | 'snapshots' | 'snapshotIndex'> & {
  readonly ports: NodePorts
  readonly isStopped: boolean
  input(input: Input): void
}

export class EntryReads {
  readonly #node: ReadingNode
  /** A failure was reported, and no read has succeeded since. */
  #isFailing = false

  constructor(node: ReadingNode) {
    this.#node = node
  }

  /** Answers the request with one `entriesRead`. Never rejects. */
  async read({ to, from, through }: EntryRead): Promise<void> {
    const node = this.#node
    const { log, clock } = node.ports
    let entries: readonly Entry[] = []
    try {
      entries = (await log.readEntries?.(from, through)) ?? []
      this.#isFailing = false
    } catch (error) {
      if (!this.#isFailing && !node.isStopped) node.events.unreadableLog?.(error as Error)
      this.#isFailing = true
    }
    if (node.isStopped) return
    const answer = (): void => node.input({ type: 'entriesRead', to, from, entries })
    if (entries.length > 0) return answer()
    if (from > node.snapshotIndex) node.snapshots.schedule.cover(from)
    clock.after(RETRY_MS, answer)
  }
}
