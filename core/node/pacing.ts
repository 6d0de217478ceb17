/**
 * Slows down callers that write faster than snapshots are taken, so that the log does not reach the size at which writes
 * are refused (H76), or faster than the change log is written, which would lose the history and end all watches.
 *
 * A command is applied as usual, and only its answer is delayed. So writes keep their order, a small one never waits behind
 * a large one, and a delay cannot leave an outcome unknown. The delay is proportional to the size of the command, and grows
 * exponentially with the larger of the two lags: it reaches the rate that they allow, whatever the disk and the number of
 * callers, and needs no report of progress from the process that takes the snapshot.
 */
import { addAbortListener, removeAbortListener } from '../base/abort-listeners.ts'
import type { Deadline } from '../base/time.ts'
import type { NodeState } from './node-state.ts'
import { STUCK_MS } from './snapshots.ts'

/** Below this lag, no answer is delayed. */
const FREE_LAG = 0.25
/** The rate of one caller at a lag of 1. */
const SLOWEST_BYTES_PER_MS = 10
/** How often the delay doubles from a lag of 0 to 1. At `FREE_LAG`, a caller may write 330 MB per second. */
const DOUBLINGS = 20
/** The share of its time after which a call is answered at the latest. The rest is for the way to a client. */
const DEADLINE_SHARE = 0.5
/** Timers are not more exact. */
const MIN_DELAY_MS = 1
/** How long the lag that a leader has reported applies. */
const LEADER_LAG_MS = 5000

type PacedNode = Pick<NodeState, 'snapshots' | 'memory' | 'proposals' | 'ports' | 'nowMs' | 'commandRefusal'>

export class Pacing {
  readonly #node: PacedNode
  /** For each delayed answer, the function that gives it now. */
  readonly #delayed = new Set<() => void>()
  #leaderLag = 0
  #leaderLagUntilMs = -Infinity

  constructor(node: PacedNode) {
    this.#node = node
  }

  /** The lag of this node's snapshots or change log, from 0 to 1. Snapshots count only if waiting for them helps. */
  get ownLag(): number {
    const { snapshots, memory } = this.#node
    return Math.max(snapshots.isAdvancing ? snapshots.lag(memory.spareBytes) : 0, this.#diskLag)
  }

  /** The lag of the change log, or of a snapshot on a volume that has little space beside it. */
  get #diskLag(): number {
    const { changeLog, log } = this.#node.ports
    return Math.max(changeLog?.backlog ?? 0, log?.spaceLag ?? 0)
  }

  /** The leader refuses forwarded commands by its own log, so its lag slows down the callers of this node, too. */
  leaderReported(lag: number): void {
    this.#leaderLag = lag
    this.#leaderLagUntilMs = this.#node.nowMs() + LEADER_LAG_MS
  }

  /** Returns the answer to a command of `bytes` that has just been queued, delayed if there is a lag. Errors are not delayed. */
  pace<R>(answer: Promise<R>, bytes: number, deadline: Deadline): Promise<R> {
    const { snapshots, memory, proposals } = this.#node
    const snapshotLag = snapshots.lag(memory.spareBytes, proposals.queuedBytes)
    const expectedLag = Math.max(snapshotLag, this.#diskLag, this.#leaderLag)
    return delayMsOf(bytes, expectedLag) < MIN_DELAY_MS ? answer : this.#delay(answer, bytes, deadline)
  }

  /** Gives all delayed answers now: a snapshot has ended, or the node stops. */
  release(): void {
    for (const giveAnswer of this.#delayed) giveAnswer()
  }

  async #delay<R>(answer: Promise<R>, bytes: number, { deadlineMs, signal }: Deadline): Promise<R> {
    const node = this.#node
    const startedMs = node.nowMs()
    const result = await answer
    const nowMs = node.nowMs()
    if (nowMs >= this.#leaderLagUntilMs) this.#leaderLag = 0
    const lag = Math.max(this.ownLag, this.#leaderLag)
    const delayMs = Math.min(delayMsOf(bytes, lag), (deadlineMs - startedMs) * DEADLINE_SHARE, STUCK_MS)
    const leftMs = startedMs + delayMs - nowMs
    if (leftMs > 0 && node.commandRefusal === undefined && signal?.aborted !== true)
      await this.#wait(leftMs, signal)
    return result
  }

  /** A signal ends the wait without an error, because the command has been applied. */
  #wait(delayMs: number, signal: AbortSignal | undefined): Promise<void> {
    const { clock } = this.#node.ports
    return new Promise((resolve) => {
      const end = (): void => {
        clock.cancel(timer)
        this.#delayed.delete(end)
        removeAbortListener(signal, end)
        resolve()
      }
      const timer = clock.after(delayMs, end, { keepAlive: true })
      this.#delayed.add(end)
      addAbortListener(signal, end)
    })
  }
}

function delayMsOf(bytes: number, lag: number): number {
  return lag < FREE_LAG ? 0 : (bytes / SLOWEST_BYTES_PER_MS) * 2 ** ((lag - 1) * DOUBLINGS)
}
