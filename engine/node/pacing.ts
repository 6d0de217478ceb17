/**
 * Slows down callers that write faster than the node's background work can follow. If snapshots fall behind, the log
 * reaches the size at which writes are refused (H76 in docs/internals/hazards.md). If the change log, the history that
 * watches read, is not written fast enough, that history is lost and all watches end. If a backup falls behind, it has
 * to keep too many old values, and fails.
 *
 * propose.ts passes the answers to callers' commands through `pace`. A command is applied as usual, and only its
 * answer is delayed, which slows a caller that awaits its writes. So writes keep their order, a small write never waits
 * behind a large one, and a delay cannot leave an outcome unknown.
 *
 * A lag says how far the background work is behind, from 0 (not at all) to 1 (at its limit). The delay is proportional
 * to the size of the command, and grows exponentially with the largest lag. A command of 1 MB is answered after about 3
 * ms at a lag of 0.25, and after 100 ms at 0.5. So the callers slow down to the rate that the background work allows,
 * whatever the disk and the number of callers. This needs no report of progress from the process that takes the
 * snapshot. A delay takes at most half of the call's time limit.
 */
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'
import type { Deadline, Timer } from '../../core/base/time.ts'
import type { NodeState } from './node-state.ts'
import { STUCK_MS } from './snapshots.ts'

/** Below this lag, no answer is delayed. */
const FREE_LAG = 0.25
/** The rate of one caller at a lag of 1. */
const SLOWEST_BYTES_PER_MS = 10
/** How often the delay doubles from a lag of 0 to 1. At `FREE_LAG`, a caller may write 330 MB per second. */
const DOUBLINGS = 20
/**
 * A delay ends at the latest after this share of the call's time limit. The rest is for the answer to reach a client.
 */
const DEADLINE_SHARE = 0.5
/** If the expected delay is shorter, the answer is not delayed, because timers are not more exact. */
const MIN_DELAY_MS = 1
/** How often a delayed answer looks whether the lag has fallen. */
const RECHECK_MS = 50
/** How long the lag that a leader has reported applies. */
const LEADER_LAG_MS = 5000

type PacedNode = Pick<NodeState, 'snapshots' | 'memory' | 'proposals' | 'ports' | 'nowMs' | 'commandRefusal'>

export class Pacing {
  readonly #node: PacedNode
  /** For each delayed answer, a function that ends its delay at once. */
  readonly #delayed = new Set<() => void>()
  /** For each job that `follow` was told of, a function that returns its lag. */
  readonly #jobs = new Set<() => number>()
  #leaderLag = 0
  #leaderLagUntilMs = -Infinity

  constructor(node: PacedNode) {
    this.#node = node
  }

  /**
   * This node's largest lag, from 0 to 1. Snapshots count only while they advance, because slower writes do not help a
   * snapshot that has failed or is stuck.
   */
  get ownLag(): number {
    const { snapshots, memory } = this.#node
    return Math.max(snapshots.isAdvancing ? snapshots.lag(memory.spareBytes) : 0, this.#diskLag, this.#jobLag)
  }

  get #jobLag(): number {
    if (this.#jobs.size === 0) return 0
    return Math.max(...this.#jobs.values().map((lagOf) => lagOf()))
  }

  /** Slows down callers by the lag of another job too, such as a backup. Call the result when the job has ended. */
  follow(lagOf: () => number): () => void {
    this.#jobs.add(lagOf)
    return () => {
      if (this.#jobs.delete(lagOf)) this.release()
    }
  }

  /**
   * The larger of two lags: how full the change log's write queue is, and how near the log is to taking the disk space
   * that a running snapshot needs.
   */
  get #diskLag(): number {
    const { changeLog, log } = this.#node.ports
    return Math.max(changeLog?.backlog ?? 0, log?.spaceLag ?? 0)
  }

  /**
   * Notes the lag that the leader has reported. A follower forwards its commands to the leader, which refuses them if
   * its own log is too long. So the leader's lag must slow down this node's callers, too.
   */
  leaderReported(lag: number): void {
    this.#leaderLag = lag
    this.#leaderLagUntilMs = this.#node.nowMs() + LEADER_LAG_MS
  }

  /**
   * Takes the promised answer to a command of `bytes` that has just been queued, and delays it if the lag requires.
   * Errors are not delayed.
   */
  pace<R>(answer: Promise<R>, bytes: number, deadline: Deadline): Promise<R> {
    const { snapshots, memory, proposals } = this.#node
    const snapshotLag = snapshots.lag(memory.spareBytes, proposals.queuedBytes)
    const expectedLag = Math.max(snapshotLag, this.#diskLag, this.#jobLag, this.#leaderLag)
    return delayMsOf(bytes, expectedLag) < MIN_DELAY_MS ? answer : this.#delay(answer, bytes, deadline)
  }

  /** Ends all delays now. Called when a job has ended or a snapshot was installed, and when the node drains or stops. */
  release(): void {
    for (const giveAnswer of this.#delayed) giveAnswer()
  }

  /** Awaits the answer, and computes the delay from the lag at that moment. The time already spent counts as delay. */
  async #delay<R>(answer: Promise<R>, bytes: number, { deadlineMs, signal }: Deadline): Promise<R> {
    const node = this.#node
    const startedMs = node.nowMs()
    const result = await answer
    let delayMs = Math.min((deadlineMs - startedMs) * DEADLINE_SHARE, STUCK_MS)
    // A lag that falls shortens the delay. The history's queue, for example, may be full now and empty 20 ms later.
    const leftMs = (): number => {
      const nowMs = node.nowMs()
      if (nowMs >= this.#leaderLagUntilMs) this.#leaderLag = 0
      delayMs = Math.min(delayMs, delayMsOf(bytes, Math.max(this.ownLag, this.#leaderLag)))
      return startedMs + delayMs - nowMs
    }
    if (leftMs() > 0 && node.commandRefusal === undefined && signal?.aborted !== true)
      await this.#wait(leftMs, signal)
    return result
  }

  /** Waits until no time is left. An abort ends the wait without an error, because the command has been applied. */
  #wait(leftMs: () => number, signal: AbortSignal | undefined): Promise<void> {
    const { clock } = this.#node.ports
    return new Promise((resolve) => {
      const end = (): void => {
        clock.cancel(timer)
        this.#delayed.delete(end)
        removeAbortListener(signal, end)
        resolve()
      }
      const startTimer = (): Timer => {
        const waitMs = Math.max(0, leftMs())
        if (waitMs <= RECHECK_MS) return clock.after(waitMs, end, { keepAlive: true })
        return clock.after(RECHECK_MS, () => (timer = startTimer()), { keepAlive: true })
      }
      let timer = startTimer()
      this.#delayed.add(end)
      addAbortListener(signal, end)
    })
  }
}

function delayMsOf(bytes: number, lag: number): number {
  return lag < FREE_LAG ? 0 : (bytes / SLOWEST_BYTES_PER_MS) * 2 ** ((lag - 1) * DOUBLINGS)
}
