/**
 * Obtains read points for a follower from its leader. A read point is the log index that the follower must have applied
 * before it answers a read (read.ts, and section 6.4 of the Raft thesis). One request serves all reads of a turn.
 *
 * A request may be lost, or its leader may have been replaced. Asking again is harmless, so the reads of a request that
 * has failed or is overdue are "held", and read.ts passes them on again. But an overdue request may merely be slow, and
 * then the next one would be as slow. So its answer still counts for as long as the reads wait.
 */
import type { NodeId } from '../../core/raft/index.ts'
import { NOTHING_DUE, type QueueProgress } from '../node/lag.ts'
import type { LeaderView, NodePorts } from '../node/node-state.ts'
import type { ReadPoint, ReadWaiters } from '../node/read-waiters.ts'
import { decodePoint } from './peers/peer-answers.ts'
import { encodeCall } from './peers/peer-calls.ts'

/** After this time without an answer, the follower asks again. */
const OVERDUE_MS = 1000
/** An answer is awaited at least this long, even if no read waits for it, because it shows that the leader answers. */
const LEAST_WAIT_MS = 10_000
/** The pause after a request for the first point has failed. */
const FIRST_POINT_PAUSE_MS = 20

interface Follower {
  readonly ports: Pick<NodePorts, 'network'>
  readonly leader: Pick<LeaderView, 'id'>
  nowMs(): number
}

interface PointRequest {
  readonly number: number
  readonly leader: NodeId
  readonly readIds: readonly number[]
  readonly sentMs: number
}

export class PointRequests {
  readonly #node: Follower
  readonly #waiters: ReadWaiters
  readonly #onPoint: (point: ReadPoint) => void
  /** The unanswered requests whose reads have not been held yet. */
  readonly #open = new Set<PointRequest>()
  #lastNumber = 0
  /** The highest number of a request that a leader has answered with a point. */
  #answeredNumber = 0
  /** The last request for the first point: which leader was asked, and from when that leader may be asked again. */
  #firstRequest: { readonly leader: NodeId; againMs: number } | undefined

  /** @param onPoint is called for each point that arrives, after its reads have been confirmed. */
  constructor(node: Follower, waiters: ReadWaiters, onPoint: (point: ReadPoint) => void) {
    this.#node = node
    this.#waiters = waiters
    this.#onPoint = onPoint
  }

  get progress(): QueueProgress {
    const isWaiting = this.#open.size > 0 || this.#waiters.hasHeld
    return isWaiting ? { done: this.#answeredNumber, due: this.#lastNumber } : NOTHING_DUE
  }

  /** Asks the leader for one point for all these reads. */
  ask(leader: NodeId, level: 'leader' | 'strong', readIds: readonly number[]): void {
    void this.#send(leader, level, readIds)
  }

  /** Asks for a point that no read waits for, unless this leader has been asked just now. */
  maybeAskForFirstPoint(leader: NodeId): void {
    const nowMs = this.#node.nowMs()
    const last = this.#firstRequest
    if (last?.leader === leader && nowMs < last.againMs) return
    const request = { leader, againMs: nowMs + OVERDUE_MS }
    this.#firstRequest = request
    void this.#send(leader, 'leader', []).then(() => {
      request.againMs = this.#node.nowMs() + FIRST_POINT_PAUSE_MS
    })
  }

  /** Holds the reads of the requests that are overdue, or that went to a node which no longer leads. */
  holdOverdueReads(): void {
    for (const request of this.#open) {
      const isOverdue = this.#node.nowMs() - request.sentMs >= OVERDUE_MS
      if (isOverdue || request.leader !== this.#node.leader.id) this.#holdReads(request)
    }
  }

  async #send(leader: NodeId, level: 'leader' | 'strong', readIds: readonly number[]): Promise<void> {
    const sentMs = this.#node.nowMs()
    const request = { number: ++this.#lastNumber, leader, readIds, sentMs }
    const deadlineMs = Math.max(sentMs + LEAST_WAIT_MS, this.#waiters.latestDeadlineMs(readIds))
    this.#open.add(request)
    try {
      const { network } = this.#node.ports
      const point = decodePoint(
        await network.call(leader, encodeCall({ kind: 'read', level }), { deadlineMs }),
      )
      this.#open.delete(request)
      this.#answeredNumber = Math.max(this.#answeredNumber, request.number)
      for (const id of readIds) this.#waiters.confirm(id, point)
      this.#onPoint(point)
    } catch {
      this.#holdReads(request)
    }
  }

  /** Holds the reads of a request only once, so that a read does not cause ever more requests. */
  #holdReads(request: PointRequest): void {
    if (!this.#open.delete(request)) return
    for (const id of request.readIds) this.#waiters.hold(id)
  }
}
