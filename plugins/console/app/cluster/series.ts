/** Combines the reports of the members into the series of the charts. */
import { type CallSample, type ConsoleReport, INTERVAL_MS, INTERVALS } from '../../report.ts'

/** A value for each interval, oldest first. Rates are per second. */
export interface Series {
  /** The start of the interval, in seconds since 1970. */
  readonly times: number[]
  readonly reads: number[]
  readonly writes: number[]
  readonly failed: number[]
  /** Percentiles of members cannot be added up, so these are the highest of any member. */
  readonly medianMs: (number | null)[]
  readonly p99Ms: (number | null)[]
}

/** The charts end with the oldest report that is at most this much older than the newest: on PostgreSQL they lag. */
const MAX_LAG_MS = 7000
/** The rate of a shorter part of an interval would jump with each call. */
const MIN_PART_MS = 1000

export function seriesOf(reports: readonly ConsoleReport[]): Series {
  const newestMs = Math.max(...reports.map(({ atMs }) => atMs))
  const endMs = Math.min(...reports.map(({ atMs }) => atMs).filter((atMs) => atMs >= newestMs - MAX_LAG_MS))
  const first = Math.floor((endMs - MIN_PART_MS) / INTERVAL_MS) - INTERVALS + 2
  const intervals = Array.from({ length: INTERVALS - 1 }, (_, at) => first + at)
  const samples = Map.groupBy(
    reports.flatMap(({ atMs, calls }) => calls.map((sample) => inRates(sample, atMs))),
    ([interval]) => interval,
  )
  const valuesAt = (field: number): number[][] =>
    intervals.map((interval) => (samples.get(interval) ?? []).flatMap((sample) => sample[field] ?? []))
  const sums = (field: number): number[] => valuesAt(field).map((all) => all.reduce((a, b) => a + b, 0))
  const highest = (field: number): (number | null)[] =>
    valuesAt(field).map((all) => (all.length === 0 ? null : Math.max(...all)))
  const times = intervals.map((interval) => (interval * INTERVAL_MS) / 1000)
  return { times, reads: sums(1), writes: sums(2), failed: sums(3), medianMs: highest(4), p99Ms: highest(5) }
}

function inRates([interval, reads, writes, failed, ...latencies]: CallSample, atMs: number): CallSample {
  const seconds = Math.min(INTERVAL_MS, Math.max(MIN_PART_MS, atMs - interval * INTERVAL_MS)) / 1000
  return [interval, reads / seconds, writes / seconds, failed / seconds, ...latencies]
}
