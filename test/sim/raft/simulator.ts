/**
 * The common interface of the simulators: of the core (core.ts) and of whole nodes (../sim-node). A seed
 * determines a plan, a plan determines a run, and a run always has the same record.
 */

export interface PlanOptions {
  readonly seed: number
  /** Members at the founding; with 0 the seed decides. */
  readonly nodes: number
  /** The number of events in the phase with faults. */
  readonly events: number
  /** One repeated coincidence instead of random faults. */
  readonly directed?: string | undefined
}

export interface AnyPlan {
  readonly options: PlanOptions
  readonly profile: { readonly nodes: number }
  readonly faults: readonly unknown[]
  readonly operations: readonly unknown[]
}

/** Counts of a run, by name. */
export type Counts = Record<string, number>

export interface Failure {
  readonly invariant: string
  readonly message: string
  readonly atEvent: number
  readonly atMs: number
}

export interface Outcome<N extends Counts = Counts> {
  readonly seed: number
  /** Events in all phases. */
  readonly events: number
  /** Simulated milliseconds. */
  readonly simulatedMs: number
  readonly traceHash: number
  readonly counters: N
  readonly failure?: Failure | undefined
}

export interface Simulator<P extends AnyPlan, N extends Counts = Counts> {
  /** The command that runs it: `npm run sim`. */
  readonly command: string
  /** The module that exports it as `simulator`, for other threads. */
  readonly module: string
  readonly directions: readonly string[]
  /** The value of each rate without faults. */
  readonly calm: Partial<P['profile']>
  /** Minimum counts in `perEvents` events: at most a quarter of what such a run reaches. */
  readonly expected: {
    readonly perEvents: number
    readonly counts: Partial<N>
    /** The direction for which the counts hold; by default they hold only without one. */
    readonly directed?: string
  }
  /** Another simulator, which runs after a batch without a direction. It gets this share of the seeds and of the time. */
  readonly sequel?: { readonly simulator: Simulator<AnyPlan>; readonly share: number }
  createCounters(): N
  drawPlan(options: PlanOptions): P
  run(plan: P, trace?: (line: string) => void): Outcome<N> | Promise<Outcome<N>>
}

export function addCounts<N extends Counts>(sum: N, more: N): void {
  for (const name of Object.keys(sum) as (keyof N)[]) sum[name] = (sum[name]! + more[name]!) as N[keyof N]
}

/** The counters that a run of this length has left below their minimum; short runs have none. */
export function shortfalls(
  { perEvents, counts }: Simulator<AnyPlan>['expected'],
  found: Counts,
  events: number,
): string[] {
  const scale = events / perEvents
  if (scale < 1) return []
  return Object.entries(counts).flatMap(([name, least = 0]) =>
    found[name]! < least * scale
      ? [`${name}: ${found[name]}, expected at least ${Math.ceil(least * scale)}`]
      : [],
  )
}
