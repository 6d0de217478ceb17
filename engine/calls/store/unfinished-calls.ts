/** Counts the calls that a closing node finishes before it drains its log: all whose commands are not proposed at once. */
import { CallsInProgress } from '../../helpers/calls-in-progress.ts'
import { type Clock, waitAtMost } from '../../../core/base/time.ts'

/** How long a closing node waits for operations that only read. One that takes longer may be waiting for a change. */
const READS_AT_CLOSE_MS = 1000

export class UnfinishedCalls {
  readonly reads = new CallsInProgress()
  readonly writes = new CallsInProgress()

  /** Counts a write until it has ended. */
  async write<R>(result: Promise<R>): Promise<R> {
    this.writes.begin()
    try {
      return await result
    } finally {
      this.writes.end()
    }
  }

  /** Resolves when the calls in progress have ended, at the latest after `limitMs`. Undefined if there are none. */
  finish(clock: Clock, limitMs: number): Promise<unknown> | undefined {
    const { reads, writes } = this
    if (limitMs === 0 || reads.size + writes.size === 0) return undefined
    return Promise.all([
      waitAtMost(clock, Math.min(limitMs, READS_AT_CLOSE_MS), reads.idle()),
      waitAtMost(clock, limitMs, writes.idle()),
    ])
  }
}
