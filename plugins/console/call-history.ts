/** Counts and latencies of this node's recent calls, in constant memory and without a timer. */
import type { Clock, TelemetryEvents } from '../../engine/plugin.ts'
import { type CallSample, INTERVAL_MS, INTERVALS } from './report.ts'

type FinishedCall = Pick<
  TelemetryEvents['call.finished'],
  'operation' | 'effect' | 'code' | 'durationMs' | 'endedMs' | 'within' | 'records'
>

/** Buckets for each doubling of the latency, from 1 µs to 18 minutes: a percentile is accurate to about 5 %. */
const STEPS = 8
const BUCKETS = 30 * STEPS

export class CallHistory {
  readonly #clock: Pick<Clock, 'wallMs' | 'monotonicMs'>
  readonly #latencies = new Uint32Array(BUCKETS)
  #closed: CallSample[] = []
  #interval = 0
  /** The end of the current interval, on the monotonic clock. */
  #endMs = -Infinity
  #reads = 0
  #writes = 0
  #failed = 0

  constructor(clock: Pick<Clock, 'wallMs' | 'monotonicMs'>) {
    this.#clock = clock
  }

  add({ operation, effect, code, durationMs, endedMs, within, records }: FinishedCall): void {
    // The page would otherwise chart its own polling. A call within an operation is counted with that operation.
    if (operation === 'status' || operation === 'cluster.status' || within !== undefined) return
    if (endedMs >= this.#endMs) this.#beginInterval(endedMs)
    if (effect === 'read') this.#reads++
    else this.#writes++
    if (code !== 'OK' && code !== 'ABORT_ERR') this.#failed++
    // A stream lasts as long as its reader wants.
    if (records !== undefined) return
    const bucket = Math.floor(Math.log2(Math.max(1, durationMs * 1000)) * STEPS)
    this.#latencies[Math.min(bucket, BUCKETS - 1)]!++
  }

  samples(): CallSample[] {
    return this.#samplesUpTo(Math.floor(this.#clock.wallMs() / INTERVAL_MS))
  }

  #samplesUpTo(last: number): CallSample[] {
    const all = this.#reads + this.#writes === 0 ? this.#closed : [...this.#closed, this.#currentSample()]
    return all.filter(([interval]) => interval > last - INTERVALS && interval <= last)
  }

  #currentSample(): CallSample {
    const [medianMs, p99Ms] = [this.#percentileMs(0.5), this.#percentileMs(0.99)]
    return [this.#interval, this.#reads, this.#writes, this.#failed, medianMs, p99Ms]
  }

  #beginInterval(atMs: number): void {
    const wallMs = this.#clock.wallMs() - (this.#clock.monotonicMs() - atMs)
    const interval = Math.floor(wallMs / INTERVAL_MS)
    this.#endMs = atMs + (interval + 1) * INTERVAL_MS - wallMs
    // The two clocks may disagree by a moment about the end of an interval.
    if (interval === this.#interval) return
    this.#closed = this.#samplesUpTo(interval - 1)
    this.#interval = interval
    this.#reads = this.#writes = this.#failed = 0
    this.#latencies.fill(0)
  }

  #percentileMs(share: number): number | null {
    let rank = Math.ceil(this.#latencies.reduce((sum, count) => sum + count, 0) * share)
    if (rank === 0) return null
    const bucket = this.#latencies.findIndex((count) => (rank -= count) <= 0)
    return Number((2 ** ((bucket + 0.5) / STEPS) / 1000).toPrecision(2))
  }
}
