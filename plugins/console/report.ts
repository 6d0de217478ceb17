/** The figures that each member reports for the page: `state.reports.console` in `cluster.status()`. */

/** Length of the interval of a sample. Intervals begin at multiples of it, so those of all members line up. */
export const INTERVAL_MS = 5000
/** Number of intervals that a node keeps: five minutes. */
export const INTERVALS = 60

/** The calls that ended in one interval, which is counted from 1970. Latencies are null if all calls were streams. */
export type CallSample = readonly [
  interval: number,
  reads: number,
  writes: number,
  failed: number,
  medianMs: number | null,
  p99Ms: number | null,
]

export interface ConsoleReport {
  /** The member's wall clock when it made the report. */
  readonly atMs: number
  /** Oldest first; the last one may be incomplete. Intervals without calls are left out. */
  readonly calls: readonly CallSample[]
  /** The ids of the new and of the old voters. Only the leader reports them, and only while they change. */
  readonly voterSets?: readonly (readonly string[])[]
  /** `dataBytes`: log, snapshot and change log. Null without a data directory, and until its volume is measured. */
  readonly disk: {
    readonly dataBytes: number
    readonly freeBytes: number
    readonly volumeBytes: number
  } | null
}
