/** Decides whether a figure has grown between the first and the last third of a run. */

const MIB = 1024 * 1024

/** By how much a figure may differ without growth: a `share` of its earlier value, and then `slack` in its own unit. */
interface Tolerance {
  readonly share: number
  readonly slack: number
}

/** The figures of processes are sums over those that live through the run. */
const TOLERANCES = {
  /** After a collection, without compiled code. The slack is for what V8 learns about functions that run seldom. */
  heapBytes: { share: 0, slack: 1.5 * MIB },
  /** Pools of buffers fill with the largest burst so far. */
  externalBytes: { share: 0, slack: 4 * MIB },
  /** A snapshot or a connection may be open, and one thread more has five. */
  descriptors: { share: 0, slack: 8 },
  /** A thread may be starting or ending. */
  threads: { share: 0, slack: 1 },
  /** Heartbeats, renewals and their deadlines are in progress at any moment. */
  timers: { share: 0, slack: 16 },
  keys: { share: 0, slack: 4 },
  /** Without the change log, the audit log and backups. Each of three members may be one segment further. */
  diskBytes: { share: 0, slack: 4 * MIB },
  /** Each of three members frees its change log in files of 8 MiB, whatever `retainBytes` is. */
  changeLogBytes: { share: 0, slack: 3 * 8 * MIB },
  /** Each of three members may be one file further. */
  auditBytes: { share: 0, slack: (3 * MIB) / 32 },
  /** A backup has the request ids and counters of the last second. */
  backupBytes: { share: 0, slack: MIB / 4 },
  /** The number of calls that share a row of the log depends on the load of the machine. */
  logRows: { share: 1, slack: 100 },
  otherRows: { share: 0, slack: 2 },
  /** On a busy machine, CPU time also rises by what idle nodes do meanwhile, and by cold caches. */
  callCpuMs: { share: 1, slack: 0 },
  visitCpuMs: { share: 1, slack: 0 },
  takeoverCpuMs: { share: 0.5, slack: 200 },
} satisfies Record<string, Tolerance>

export type Figure = keyof typeof TOLERANCES

/** The figures after one round. A kind of store lacks those that it does not have. */
export type Sample = Readonly<Partial<Record<Figure, number>>>

export interface Trend {
  readonly figure: Figure
  /** The highest value of the first third. */
  readonly first: number
  /** The lowest value of the last third. */
  readonly last: number
  /** The highest `last` that is no growth. */
  readonly allowed: number
  readonly hasGrown: boolean
}

/**
 * Compares the lowest value of the last third with the highest of the first. So a figure that rises and falls, as a log does
 * between snapshots, has not grown, and neither has one that a busy moment has raised. The middle third may lack figures.
 */
export function trendsOf(samples: readonly Sample[]): Trend[] {
  if (samples.length < 3) throw new RangeError(`samples: found ${samples.length}, expected at least 3`)
  const third = Math.floor(samples.length / 3)
  const figures = (Object.keys(TOLERANCES) as Figure[]).filter((figure) => figure in samples[0]!)
  return figures.map((figure) => {
    const values = samples.map((sample) => sample[figure]!)
    if (![...values.slice(0, third), ...values.slice(-third)].every(Number.isFinite))
      throw new RangeError(`${figure}: found ${values.join()}, expected numbers`)
    const first = Math.max(...values.slice(0, third))
    const last = Math.min(...values.slice(-third))
    const { share, slack } = TOLERANCES[figure]
    const allowed = first * (1 + share) + slack
    return { figure, first, last, allowed, hasGrown: last > allowed }
  })
}

/** The warnings of Node.js in the output of a process, each text once. */
export function warningsIn(output: string): string[] {
  return [...new Set(Array.from(output.matchAll(/^\(node:\d+\) (.+)$/gm), ([, text]) => text!))]
}
