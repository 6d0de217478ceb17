/**
 * Counts calls by operation, result and latency. All series are created before the first call, from the operations
 * that the node has; unknown values in events are counted in an existing series.
 */
import type { Context, KnownOperation, TelemetryEvents } from '../../engine/plugin.ts'
import { ERROR_TYPES, type FailureCode } from './error-types.ts'
import { Exemplars, Sizes, Timings } from './histograms.ts'

/** Number of operations with their own series; all others are counted as `OTHER`. */
export const MAX_OPERATIONS = 150
/** Also counts operations that this node does not have, such as those of plugins that are off. */
export const OTHER = 'other'

const CONSISTENCIES = ['leader', 'strong', 'eventual'] as const

/** Calls of one operation that have the same labels except the outcome. */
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

function kindsOf({ name, hasConsistency }: KnownOperation): readonly CallKind[] {
  if (hasConsistency) return CONSISTENCIES.map((consistency) => kind(name, consistency))
  return name === 'put' ? [kind(name, undefined, false), kind(name, undefined, true)] : [kind(name)]
}

export class Calls {
  readonly #byOperation: ReadonlyMap<string, readonly CallKind[]>
  readonly #other = [kind(OTHER)]
  /** Open streams: these calls are counted at their first record, not at their end. */
  readonly #opened = new Set<number>()
  readonly failures = new Map(Object.keys(ERROR_TYPES).map((code) => [code as FailureCode, 0]))
  readonly batches: readonly Batches[]
  readonly exemplars = new Exemplars()
  readonly #clock: Context['clock']
  readonly #watchEnded: (code: FailureCode | 'OK') => void
  /** Counts the calls that have ended and are not counted yet. */
  readonly catchUp: () => void
  /** Unfinished calls of this plugin itself, by operation: they are not counted. */
  readonly #own = new Map<string, number>()

  /** @param watchEnded called with the `call.finished` event of each watch. */
  constructor(
    { operations, telemetry, clock }: Pick<Context, 'operations' | 'telemetry' | 'clock'>,
    watchEnded: (code: FailureCode | 'OK') => void,
  ) {
    this.#clock = clock
    this.#watchEnded = watchEnded
    const known = operations.slice(0, MAX_OPERATIONS)
    this.#byOperation = new Map(known.map((one) => [one.name, kindsOf(one)]))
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
   * Excludes the call that this plugin makes now: the next call of this operation by a plugin that ends is not
   * counted.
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
    // Counted as part of the operation that made this call.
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

  #isOwn(operation: string): boolean {
    const count = this.#own.get(operation) ?? 0
    if (count > 0) this.#own.set(operation, count - 1)
    return count > 0
  }

  #kindOf(operation: string, consistency: string | undefined, hasTtl: boolean | undefined): CallKind {
    const kinds = this.#byOperation.get(operation) ?? this.#other
    if (consistency === 'strong') return kinds[1] ?? kinds[0]!
    if (consistency === 'eventual') return kinds[2] ?? kinds[0]!
    return hasTtl === true ? (kinds[1] ?? kinds[0]!) : kinds[0]!
  }
}
