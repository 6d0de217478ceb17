/**
 * Tells the reader of a resumable stream that it has no node, and when it has one again. Without these reports a lost
 * node would look like a store in which nothing changes. No sockets here.
 */
import { withDeadline } from '../../core/base/time.ts'
import type { Clock } from '../../engine/ports.ts'
import type { ResumableRecord, StreamPosition } from '../protocol/stream-position.ts'

/** A shorter outage is not reported, unless a heartbeat is due: the stream has only moved to another node, or its node has restarted. */
const REPORT_MS = 2000

const DUE = Symbol('a report is due')

export class Outage {
  readonly #clock: Clock
  readonly #position: StreamPosition
  /** Undefined while the stream has a node. */
  #sinceMs: number | undefined
  #reason = ''
  #reportAtMs = Infinity
  #isReported = false

  constructor(clock: Clock, position: StreamPosition) {
    this.#clock = clock
    this.#position = position
  }

  /** Begins an outage, or updates the reason of the current one. */
  note(reason: string): void {
    this.#reason = reason
    if (this.#sinceMs !== undefined) return
    this.#sinceMs = this.#clock.monotonicMs()
    this.#reportAtMs = this.#sinceMs + Math.min(REPORT_MS, this.#position.heartbeatMs ?? Infinity)
  }

  /**
   * Waits for `work`, and yields the reports that fall due meanwhile.
   *
   * @param silenceMs an outage begins if `work` takes longer than this.
   */
  async *during<R>(work: Promise<R>, silenceMs = Infinity): AsyncGenerator<ResumableRecord, R, undefined> {
    const clock = this.#clock
    const silentAtMs = clock.monotonicMs() + silenceMs
    for (;;) {
      const dueMs = this.#sinceMs === undefined ? silentAtMs : this.#reportAtMs
      if (dueMs === Infinity || !this.#position.hasEmptyRecord) return await work
      const leftMs = Math.max(0, dueMs - clock.monotonicMs())
      const result = await withDeadline(clock, leftMs, work, (): typeof DUE => DUE, { keepAlive: false })
      if (result !== DUE) return result
      if (this.#sinceMs === undefined) this.note(`the node has sent nothing for ${silenceMs / 1000} s`)
      else yield this.#report(this.#sinceMs)
    }
  }

  #report(sinceMs: number): ResumableRecord {
    const { heartbeatMs } = this.#position
    const nowMs = this.#clock.monotonicMs()
    const disconnectedMs = Math.max(1, Math.round(nowMs - sinceMs))
    this.#isReported = true
    this.#reportAtMs = nowMs + (heartbeatMs ?? Infinity)
    return {
      ...this.#position.emptyRecord(),
      // A reader that judges heartbeats by this field alone must not take this one for a good sign.
      ...(heartbeatMs !== undefined && { leaderlessMs: disconnectedMs }),
      disconnectedMs,
      disconnectReason: this.#reason,
    }
  }

  /**
   * A record has arrived, which ends the outage. Returns what the reader gets.
   *
   * @param record undefined: it has no news for the reader.
   */
  end(record: ResumableRecord | undefined): ResumableRecord | undefined {
    this.#sinceMs = undefined
    if (!this.#isReported) return record
    this.#isReported = false
    return { ...(record ?? this.#position.emptyRecord()), disconnectedMs: 0 }
  }
}
