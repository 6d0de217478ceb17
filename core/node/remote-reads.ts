/**
 * A follower that is to answer a linearizable read requests the read point from the leader, once for all reads of
 * a turn, and then answers from its own machine (6.4). Asking again is harmless: a failed request goes to the
 * leader of that time, until the reader's own deadline.
 */
import type { NodeId } from '../raft/index.ts'
import type { Network } from './peers/network.ts'
import { decodePoint } from './peers/peer-answers.ts'
import { encodeCall } from './peers/peer-calls.ts'
import type { Reads } from './read-waiters.ts'

/** After this time without an answer, the request goes again to the leader or its successor. */
const TIMEOUT_MS = 1000

export interface Reader {
  readonly reads: Reads
  nowMs(): number
  /** A read point is known: the reads that wait for it may be ready. */
  advance(): void
}

export class RemoteReads {
  readonly #node: Reader
  readonly #network: Network
  readonly #ids = { leader: [] as number[], strong: [] as number[] }

  constructor(node: Reader, network: Network) {
    this.#node = node
    this.#network = network
  }

  /** Adds read `id` to the next request of this turn. */
  add(id: number): void {
    const level = this.#node.reads.levelOf(id)
    if (level !== undefined) this.#ids[level].push(id)
  }

  /** Ends a turn: one request for each level. */
  ask(leader: NodeId): void {
    for (const level of ['leader', 'strong'] as const) {
      const ids = this.#ids[level].splice(0)
      if (ids.length > 0) void this.#ask(leader, level, ids)
    }
  }

  async #ask(leader: NodeId, level: 'leader' | 'strong', ids: readonly number[]): Promise<void> {
    const { reads } = this.#node
    try {
      const deadlineMs = this.#node.nowMs() + TIMEOUT_MS
      const point = decodePoint(
        await this.#network.call(leader, encodeCall({ kind: 'read', level }), { deadlineMs }),
      )
      for (const id of ids) reads.confirm(id, point)
      this.#node.advance()
    } catch {
      for (const id of ids) reads.hold(id)
    }
  }
}
