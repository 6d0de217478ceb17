/**
 * Counts the calls to the store on this node, and measures their durations, for the Prometheus metrics. An operation is
 * what a call asks for, such as `get` or `put`. The node announces each call in telemetry events, to which this file
 * listens.
 *
 * Prometheus stores one time series for each combination of labels, so callers must not be able to add combinations.
 * All series are therefore set up before the first call, from the list of the node's operations. A call that has no
 * series of its own is counted in an existing one. For example, an unknown operation is counted as `other`.
 *
 * A stream, such as a watch, can stay open for hours. Its duration is therefore measured up to the first item that it
 * delivers.
 */
import type { Context, KnownOperation, TelemetryEvents } from '../../engine/plugin.ts'
import { ERROR_TYPES, type FailureCode } from './error-types.ts'
import { Exemplars, Sizes, Timings } from './histograms.ts'

/** Number of operations with their own series; all others are counted as `OTHER`. */
export const MAX_OPERATIONS = 150
/** The label for operations beyond that limit, and for those that this node lacks, as when their plugin is off. */
export const OTHER = 'other'

const CONSISTENCIES = ['leader', 'strong', 'eventual'] as const

/**
 * The durations of the calls that share an operation and its labels, such as all `get` calls with the consistency
 * `strong`. `ok` is the histogram of the calls that succeeded, and `error` is that of the calls that failed.
 */
export interface CallKind {
  readonly operation: string
  /** Only for reads. */
  readonly consistency: string | undefined
  /** Only for puts. */
  readonly hasTtl: boolean | undefined
  readonly ok: Timings
  readonly error: Timings
}

/** Upper bounds of the buckets for the number of items in bulk calls. */
const BATCH_BOUNDS = [1, 5, 10, 25, 50, 100, 250, 500] as const
/** For each bulk operation, the telemetry event that reports how many items a call had. */
const BATCHES = {
  putMany: 'api.put_many',
  getMany: 'api.get_many',
  deleteMany: 'api.delete_many',
  touchMany: 'api.touch_many',
} as const

export interface Batches {
  readonly operation: string
  readonly sizes: Sizes
}

const kind = (operation: string, consistency?: string, hasTtl?: boolean): CallKind => ({
  operation,
  consistency,
  hasTtl,
  ok: new Timings(),
  error: new Timings(),
})

/**
 * Creates the `CallKind`s of an operation. `#kindOf` relies on their order:
 *
 * - A read has three: `leader`, `strong` and `eventual`.
 * - `put` has two: without a TTL, and with one.
 * - Any other operation has one.
 */
function kindsOf({ name, hasConsistency }: KnownOperation): readonly CallKind[] {
  if (hasConsistency) return CONSISTENCIES.map((consistency) => kind(name, consistency))
  return name === 'put' ? [kind(name, undefined, false), kind(name, undefined, true)] : [kind(name)]
}

export class Calls {
  readonly #byOperation: ReadonlyMap<string, readonly CallKind[]>
  readonly #other = [kind(OTHER)]
  /** The call ids of the open streams. Each was timed at its first item, and must not be timed again when it ends. */
  readonly #opened = new Set<number>()
  /** The number of failed calls, by error code. */
  readonly failures = new Map(Object.keys(ERROR_TYPES).map((code) => [code as FailureCode, 0]))
  readonly batches: readonly Batches[]
  /** Recent calls that were traced. They let a dashboard link from a histogram's bucket to a trace. */
  readonly exemplars = new Exemplars()
  readonly #clock: Context['clock']
  readonly #watchEnded: (code: FailureCode | 'OK') => void
  /**
   * Brings the counts up to date. Call it before you read them, because `telemetry.onLater` delivers the events of
   * finished calls with a short delay.
   */
  readonly catchUp: () => void
  /**
   * How many calls the Prometheus plugin itself has under way, by operation. It polls the node's status, and those
   * calls should not appear in the metrics.
   */
  readonly #own = new Map<string, number>()

  /** @param watchEnded is called when a watch ends, with its error code or `OK`. */
  constructor(
    { operations, telemetry, clock }: Pick<Context, 'operations' | 'telemetry' | 'clock'>,
    watchEnded: (code: FailureCode | 'OK') => void,
  ) {
    this.#clock = clock
    this.#watchEnded = watchEnded
    const trackedOperations = operations.slice(0, MAX_OPERATIONS)
    this.#byOperation = new Map(trackedOperations.map((operation) => [operation.name, kindsOf(operation)]))
    telemetry.on('call.opened', (event) => this.#open(event))
    this.catchUp = telemetry.onLater('call.finished', (event) => this.#finish(event))
    telemetry.on('request.refused', ({ code }) => this.#fail(code))
    this.batches = Object.entries(BATCHES).map(([operation, event]) => {
      const sizes = new Sizes(BATCH_BOUNDS)
      telemetry.on(event, ({ batchSize }) => sizes.observe(batchSize))
      return { operation, sizes }
    })
  }

  get all(): readonly CallKind[] {
    return [...this.#byOperation.values(), this.#other].flat()
  }

  of(operation: string): readonly CallKind[] {
    return this.#byOperation.get(operation) ?? []
  }

  /** Number of this plugin's own pending calls. */
  get ownPending(): number {
    return [...this.#own.values()].reduce((sum, count) => sum + count, 0)
  }

  /**
   * Keeps a call out of the metrics. The Prometheus plugin calls this just before it makes a call of its own.
   *
   * The match is approximate: the next call of `operation` that ends is left out, provided that a plugin made it. That
   * may be another plugin's call.
   */
  excludeNext(operation: string): void {
    this.catchUp()
    this.#own.set(operation, (this.#own.get(operation) ?? 0) + 1)
  }

  #open({ call, operation, durationMs }: TelemetryEvents['call.opened']): void {
    this.#opened.add(call)
    this.#kindOf(operation, undefined, undefined).ok.observe(durationMs)
  }

  #finish(event: TelemetryEvents['call.finished']): void {
    const { call, operation, code, durationMs } = event
    const wasOpened = this.#opened.size > 0 && this.#opened.delete(call)
    if (event.caller === 'plugin' && this.#isOwn(operation)) return
    // Another operation made this call as a part of its work. Only that outer operation is counted.
    if (event.within !== undefined) return
    if (code !== 'OK') this.#fail(code)
    if (event.records !== undefined && operation === 'watch') this.#watchEnded(code)
    if (wasOpened) return
    const { ok, error } = this.#kindOf(operation, event.consistency, event.hasTtl)
    const timings = code === 'OK' ? ok : error
    timings.observe(durationMs)
    const { trace } = event
    if (trace !== undefined)
      this.exemplars.keep(timings, { trace, ms: durationMs, atMs: this.#clock.wallMs() })
  }

  #fail(code: FailureCode): void {
    this.failures.set(code, (this.failures.get(code) ?? 0) + 1)
  }

  /** Returns whether `excludeNext` has announced a call of this operation, and if so, uses up that announcement. */
  #isOwn(operation: string): boolean {
    const count = this.#own.get(operation) ?? 0
    if (count > 0) this.#own.set(operation, count - 1)
    return count > 0
  }

  /** Finds the kind of a call by its position in the list from `kindsOf`. Falls back to the first kind in the list. */
  #kindOf(operation: string, consistency: string | undefined, hasTtl: boolean | undefined): CallKind {
    const kinds = this.#byOperation.get(operation) ?? this.#other
    if (consistency === 'strong') return kinds[1] ?? kinds[0]!
    if (consistency === 'eventual') return kinds[2] ?? kinds[0]!
    return hasTtl === true ? (kinds[1] ?? kinds[0]!) : kinds[0]!
  }
}
