/**
 * A quiet leader (core/raft/quiet.ts) delays its heartbeats by its own config. A follower whose config tolerates much less
 * silence, as during a rolling change, therefore keeps its leader in use: it asks for read points.
 */
import { UNUSED_MS, quietMs } from '../../core/raft/index.ts'
import type { RaftNode } from './node.ts'
import { encodeCall } from './peers/peer-calls.ts'

/** With a lower `RaftConfig.quietMs`, the delay that another config allows may be too long for this node. */
const TOLERANT_MS = 100
const ASK_MS = UNUSED_MS / 3

export class SteadyBeat {
  readonly #node: RaftNode
  #nextAskMs = -Infinity

  constructor(node: RaftNode) {
    this.#node = node
  }

  /** Called at every tick. */
  maybeAsk(): void {
    const { raft, leader, ports } = this.#node
    if (leader.otherId === null || (quietMs(raft) ?? Infinity) >= TOLERANT_MS) return
    const nowMs = this.#node.nowMs()
    if (nowMs < this.#nextAskMs) return
    this.#nextAskMs = nowMs + ASK_MS
    const request = encodeCall({ kind: 'read', level: 'leader' })
    void ports.network.call(leader.otherId, request, { deadlineMs: nowMs + UNUSED_MS }).catch(() => undefined)
  }
}
