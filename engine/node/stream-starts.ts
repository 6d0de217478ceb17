/**
 * Finds where a stream begins, such as a watch, if it is called before the node has caught up with a leader. Such a
 * stream is to deliver the changes from its call on, but the node does not know the store's revision at that moment.
 * A new member is at revision 0, and a stream from there would repeat the whole history.
 *
 * So the stream waits until the node has caught up. It cannot begin at the revision that the node has then, because it
 * would miss what other members have written since its call. Instead it goes back in the change log to the time of the
 * call. The change log uses the leader's clock, which this node knows only from delayed messages. So the stream may
 * begin slightly too early.
 *
 * Three rules hold whatever the clocks say:
 *
 * - The stream leaves out the writes that the node found on its disk, and the backup with which a new cluster begins.
 * - It has all writes of this node's own callers, because those are held back until the node has caught up.
 * - If the node has answered an `eventual` read since the call, the stream begins at the state of that read. A program
 *   may start a watch and then read the keys, and it must get every change that the read did not show.
 */
import type { Revision } from '../../core/api/types.ts'
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'
import { AbortError } from '../../core/errors.ts'
import type { ReplicatedLog } from './replicated-log.ts'

type Log = Pick<ReplicatedLog, 'machine' | 'replay' | 'changeLog' | 'nowMs' | 'clusterTimeNow'>

/** The node's state at the moment when it caught up. */
interface CatchUp {
  readonly revision: Revision
  /** The cluster time minus this node's monotonic time. */
  readonly clockOffsetMs: number
}

export class StreamStarts {
  readonly #log: Log
  readonly #foundedAt: () => Revision
  readonly #waiting = new Set<(catchUp: CatchUp) => void>()
  #catchUp: CatchUp | undefined
  /** The reads that the node has answered before it caught up, and the revision at which it answered the first. */
  readonly #earlyReads = { count: 0, firstRevision: 0 }

  /** @param foundedAt returns the revision at which a new cluster had restored its backup, or 0. */
  constructor(log: Log, foundedAt: () => Revision) {
    this.#log = log
    this.#foundedAt = foundedAt
  }

  /** A log without `replay` takes no calls before it has caught up. */
  get hasCaughtUp(): boolean {
    return this.#catchUp !== undefined || this.#log.replay === undefined
  }

  /** Called for each `eventual` read that the node answers before it has caught up. */
  noteEarlyRead(): void {
    if (this.#earlyReads.count++ === 0) this.#earlyReads.firstRevision = this.#log.machine.revision
  }

  /** Lets the waiting streams begin. Only the first call counts. */
  caughtUp(): void {
    if (this.hasCaughtUp) return
    const log = this.#log
    this.#catchUp = { revision: log.machine.revision, clockOffsetMs: log.clusterTimeNow() - log.nowMs() }
    for (const resume of this.#waiting) resume(this.#catchUp)
    this.#waiting.clear()
  }

  /**
   * Notes the time of a stream's call, and returns a function that finds the revision after which the stream begins.
   * That function has no deadline, because the node may have to wait for a leader. Returns undefined if the node has
   * caught up, so that the stream can begin at the node's revision.
   */
  noteCall(): ((signal: AbortSignal) => Promise<Revision>) | undefined {
    if (this.hasCaughtUp) return undefined
    const log = this.#log
    const calledMs = log.nowMs()
    const appliedRevision = log.machine.revision
    const readsBeforeCall = this.#earlyReads.count
    return async (signal) => {
      const { revision, clockOffsetMs } = this.#catchUp ?? (await this.#untilCaughtUp(signal))
      const { count, firstRevision } = this.#earlyReads
      if (count > readsBeforeCall) return Math.max(appliedRevision, firstRevision)
      const after = Math.max(appliedRevision, log.replay!.revision, this.#foundedAt())
      const clusterTime = Math.floor(calledMs + clockOffsetMs)
      return log.changeLog?.revisionBefore(clusterTime, { after, through: revision }, signal) ?? revision
    }
  }

  #untilCaughtUp(signal: AbortSignal): Promise<CatchUp> {
    return new Promise((resolve, reject) => {
      const abort = (): void => {
        this.#waiting.delete(resume)
        reject(new AbortError(signal.reason, 'not-applied'))
      }
      const resume = (catchUp: CatchUp): void => {
        removeAbortListener(signal, abort)
        resolve(catchUp)
      }
      if (signal.aborted) return abort()
      this.#waiting.add(resume)
      addAbortListener(signal, abort)
    })
  }
}
