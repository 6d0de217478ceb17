/**
 * Tells the code that reads a stream, such as a `watch`, that the stream has lost its node, and when it has one again.
 * The client reopens such a stream by itself (resumable-stream.ts), so the reader sees no error. Without these reports,
 * a lost node would look like a store in which nothing changes.
 *
 * A report is an extra record in the stream. It has no changes, but has the fields `disconnectedMs` and
 * `disconnectReason`. For example, if a watch loses its node for 10 s, the reader gets a report with a `disconnectedMs`
 * of about 2000 after 2 s. The first record after the outage has `disconnectedMs: 0`.
 *
 * How many reports a reader gets depends on whether it has asked for heartbeats, which are records that arrive every
 * `heartbeatMs` even if nothing changes:
 * - With heartbeats, it gets a report in place of each heartbeat.
 * - Without them, it gets at most one report for each outage, once that outage has lasted for 2 s.
 */
import { withDeadline } from '../../core/base/time.ts'
import type { Clock } from '../../engine/ports.ts'
import type { ResumableRecord, StreamPosition } from '../protocol/stream-position.ts'

/**
 * An outage is first reported after this long, or after `heartbeatMs` if that is shorter. A brief outage usually means
 * only that the stream has moved to another node, or that its node has restarted.
 */
const REPORT_MS = 2000

const DUE = Symbol('a report is due')

export class Outage {
  readonly #clock: Clock
  /** Knows how far the reader has got, and builds a record without changes at that position. */
  readonly #position: StreamPosition
  /** When the current outage began. Undefined while the stream has a node. */
  #sinceMs: number | undefined
  #reason = ''
  /** When the next report of the current outage is due. */
  #reportAtMs = Infinity
  /** Whether the reader has been told of the current outage, and so must be told of its end. */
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
      // During an outage, wake up for the next report. Otherwise wake up when the silence would begin an outage.
      const dueMs = this.#sinceMs === undefined ? silentAtMs : this.#reportAtMs
      // Just wait if nothing will fall due, or if no report can be made. A report can be made only if the stream has
      // had a record already, whose position the report repeats, and if the reader expects records without changes.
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
      // In a heartbeat, `leaderlessMs` says how long the node has had no leader. Set it here too, so that a reader that
      // looks only at this field does not take the report for a sign of health.
      ...(heartbeatMs !== undefined && { leaderlessMs: disconnectedMs }),
      disconnectedMs,
      disconnectReason: this.#reason,
    }
  }

  /**
   * Called when a record has arrived from a node. Ends the outage, if there is one, and returns what the reader gets:
   * - If the outage was reported: `record`, or else an empty record, with `disconnectedMs: 0` added.
   * - Otherwise: `record` unchanged.
   *
   * @param record undefined if the record that has arrived holds nothing new for the reader.
   */
  end(record: ResumableRecord | undefined): ResumableRecord | undefined {
    this.#sinceMs = undefined
    if (!this.#isReported) return record
    this.#isReported = false
    return { ...(record ?? this.#position.emptyRecord()), disconnectedMs: 0 }
  }
}
