/**
 * Holds the metrics of all plugins on one node, and implements `ctx.metrics`. Plugins declare counters, gauges and
 * histograms, and record values in them. An "exporter" is a plugin that passes these on to a monitoring system. It
 * calls `subscribe`, and can then read every metric, or have a listener called with each value that a counter or
 * histogram records. A metric has one "series" of numbers for each combination of label values, such as
 * `{ status: '404' }`.
 *
 * Recording should cost next to nothing on a node without an exporter. But plugins are set up one after another, and
 * the exporter may come last. So the registry goes through three stages:
 * 1. During setup, it records all values. It also queues them for the listeners, which may not exist yet.
 * 2. `seal` ends setup, and passes the queued values to the listeners. If no plugin has subscribed, recording is turned
 *    off.
 * 3. After `ready`, gauges that are declared with a `collect` function can be read too. Such a gauge stores nothing.
 *    Its function reports the current values each time that an exporter reads the gauge.
 */
import { invalidArgument } from '../../../core/base/arguments.ts'
import { ConcordError } from '../../../core/errors.ts'
import { guarded, type ObserverGuard, resultOrReport } from '../../../core/hooks/taps.ts'
import type { Log } from '../context-types.ts'
import { checkDeclaration, occupiedNames } from './declaration.ts'
import { type Series, SeriesTable } from './series.ts'
import type { DeclaredMetric, MetricListener, MetricDescriptor, PluginMetrics } from './types.ts'

/** The plugin that gets a `ctx.metrics`. */
export interface MetricsOwner {
  readonly name: string
  readonly log: Log
  /** Aborts when the plugin closes. */
  readonly signal: AbortSignal
  /** Throws if the plugins are set up already. */
  checkInSetup(method: string): void
}

type Recorder = (value: number, labels?: unknown) => void
type Collect = (set: Recorder) => unknown
type Update = (series: Series, value: number) => void

const MAX_METRICS_PER_PLUGIN = 100
/**
 * The maximum number of values that are queued for the listeners during setup. Further values are added to their
 * series, but the listeners are not told.
 */
const MAX_EARLY_RECORDS = 10_000

const setValue: Update = (series, value) => void (series.value = value)
const addValue: Update = (series, amount) => void (series.value += amount)

export class MetricRegistry {
  readonly #all: DeclaredMetric[] = []
  /** Gets the failures of recording and of plugins' functions, and reports them in the event `plugin.failed`. */
  readonly #guard: ObserverGuard
  /** The metric that uses each exported name. One metric can use several, such as `x_sum` and `x_count`. */
  readonly #byOccupiedName = new Map<string, MetricDescriptor>()
  readonly #listeners: MetricListener[] = []
  /** Values from setup, for listeners that subscribe later. Undefined after setup. */
  #earlyRecords: Parameters<MetricListener>[] | undefined = []
  #hasReader: boolean
  #isRecording = true
  #isReady = false

  /** @param hasReader keeps recording on even if no plugin subscribes. A simulated node sets it. */
  constructor(guard: ObserverGuard, hasReader: boolean) {
    this.#guard = guard
    this.#hasReader = hasReader
  }

  get all(): readonly DeclaredMetric[] {
    return this.#all
  }

  /** Called when all plugins are set up. Decides whether recording stays on, and delivers the values from setup. */
  seal(): void {
    this.#isRecording = this.#hasReader
    const records = this.#earlyRecords ?? []
    this.#earlyRecords = undefined
    for (const record of records) this.#notify(...record)
  }

  /** Called when all plugins are ready. `collect` functions may run from now on, because what they use exists. */
  ready(): void {
    this.#isReady = true
  }

  /** Creates the object `ctx.metrics` for one plugin. */
  forPlugin(owner: MetricsOwner): PluginMetrics {
    const declare = (type: MetricDescriptor['type'], options: unknown): MetricDescriptor => {
      owner.checkInSetup(`metrics.${type}`)
      return checkDeclaration(owner.name, type, options)
    }
    return Object.freeze({
      counter: (options: unknown) => {
        const { metric, table, remove } = this.#addStored(owner, declare('counter', options))
        const add = this.#recorder(metric, table, (series, amount) => this.#count(metric, series, amount))
        return Object.freeze({ add, remove })
      },
      gauge: (options: { readonly collect?: Collect | undefined }) => {
        const descriptor = declare('gauge', options)
        if (options.collect !== undefined) return this.#addCollected(owner, descriptor, options.collect)
        const { metric, table, remove } = this.#addStored(owner, descriptor)
        const [set, add] = [setValue, addValue].map((update) => this.#recorder(metric, table, update))
        return Object.freeze({ set, add, remove })
      },
      histogram: (options: unknown) => {
        const { metric, table, remove } = this.#addStored(owner, declare('histogram', options))
        const record = this.#recorder(metric, table, (series, value) => this.#observe(metric, series, value))
        return Object.freeze({ record, remove })
      },
      subscribe: (onRecord?: MetricListener) => {
        owner.checkInSetup('metrics.subscribe')
        if (onRecord !== undefined) this.#listen(owner, onRecord)
        this.#hasReader = true
        return this.#all
      },
    }) as PluginMetrics
  }

  /**
   * Registers a metric, with the function that returns its series to exporters.
   *
   * @throws `PLUGIN_INVALID` - the plugin has too many metrics, or another metric uses one of the exported names.
   */
  #add(descriptor: MetricDescriptor, read: DeclaredMetric['read']): DeclaredMetric {
    const { plugin, type, fullName } = descriptor
    const invalid = (reason: string): ConcordError =>
      new ConcordError('PLUGIN_INVALID', `plugin "${plugin}": ctx.metrics.${type}: ${reason}`, {
        details: { plugin, metric: fullName },
      })
    if (this.#all.filter((metric) => metric.plugin === plugin).length >= MAX_METRICS_PER_PLUGIN) {
      throw invalid(`a plugin can have at most ${MAX_METRICS_PER_PLUGIN} metrics; use labels`)
    }
    const names = occupiedNames(descriptor)
    const rival = names
      .map((name) => this.#byOccupiedName.get(name))
      .find((occupant) => occupant !== undefined)
    if (rival !== undefined) {
      throw invalid(
        `${fullName} collides with the ${rival.type} ${rival.fullName} of plugin "${rival.plugin}"`,
      )
    }
    for (const name of names) this.#byOccupiedName.set(name, descriptor)
    const metric = Object.freeze({ ...descriptor, read })
    this.#all.push(metric)
    return metric
  }

  /** Registers a metric whose series are kept in a table here, which is any metric without a `collect` function. */
  #addStored(owner: MetricsOwner, descriptor: MetricDescriptor) {
    const table = new SeriesTable(descriptor, warnOnceWhenFull(owner, descriptor))
    // A metric without labels has a single series, so create it now with the value 0. If it first appeared with the
    // value 1, Prometheus's `rate()` would have no earlier value to compare with, and would miss that increase.
    if (descriptor.labels.length === 0) table.get(undefined)
    const remove = (labels?: unknown): void => {
      if (!this.#isRecording) return
      try {
        table.remove(labels)
      } catch (error) {
        this.#failed(descriptor, error)
      }
    }
    return { metric: this.#add(descriptor, () => table.all), table, remove }
  }

  /** Registers a gauge with a `collect` function. Each read calls that function to fill a new table. */
  #addCollected(owner: MetricsOwner, descriptor: MetricDescriptor, collect: Collect): void {
    const onFull = warnOnceWhenFull(owner, descriptor)
    this.#add(descriptor, () => {
      if (!this.#isReady || owner.signal.aborted) return []
      const table = new SeriesTable(descriptor, onFull)
      let series: Series[] = []
      const run = (set: Recorder): unknown => {
        try {
          const returned = collect(set)
          series = table.all
          return returned
        } catch (error) {
          // It is not the plugin's failure if the node has freed its data to load a snapshot.
          if (ConcordError.is(error) && error.code === 'NOT_READY') return undefined
          throw error
        }
      }
      // `guarded` wraps `run`, and reports it if `collect` throws, is slow or returns a promise. After a throw,
      // `series` is still empty. The wrapper calls `run` once for each item of a list, here only the function `set`.
      // Its second argument is a start time, where NaN means now.
      guarded(
        owner.name,
        hookOf(descriptor),
        run,
        this.#guard,
      )([this.#recorder(descriptor, table, setValue)], NaN)
      return series
    })
  }

  /**
   * Creates a function such as a counter's `add`, which checks a value, finds its series and calls `update`.
   *
   * That function reports a bad value or label instead of throwing. The checks run only while recording is on. If they
   * threw, a plugin's mistake could fail writes in production, but go unnoticed wherever metrics are not exported.
   */
  #recorder(metric: MetricDescriptor, table: SeriesTable, update: Update): Recorder {
    const isSigned = metric.type === 'gauge'
    const record: Recorder = (value, labels) => {
      try {
        if (!Number.isFinite(value) || (value < 0 && !isSigned)) {
          throw invalidArgument('value', value, isSigned ? 'a finite number' : 'a finite number from 0')
        }
        const series = table.get(labels)
        if (series !== undefined) update(series, value)
      } catch (error) {
        this.#failed(metric, error)
      }
    }
    // This wrapper is small enough for V8 to inline. While recording is off, the caller then does not even allocate the
    // object with its labels.
    return (value, labels) => {
      if (this.#isRecording) record(value, labels)
    }
  }

  /**
   * Counts a value in its bucket of a histogram, and adds it to the sum. `series.counts` has one extra item at its end,
   * for values above the highest bound.
   */
  #observe(metric: DeclaredMetric, series: Series, value: number): void {
    const { buckets } = metric
    let at = 0
    while (at < buckets.length && value > buckets[at]!) at++
    series.counts[at]!++
    this.#count(metric, series, value)
  }

  /** Adds to a counter or to a histogram's sum, and tells the listeners. During setup, queues the value for them. */
  #count(metric: DeclaredMetric, series: Series, value: number): void {
    series.value += value
    const early = this.#earlyRecords
    if (early === undefined) this.#notify(metric, value, series.labels)
    else if (early.length < MAX_EARLY_RECORDS) early.push([metric, value, series.labels])
  }

  #listen({ name, signal }: MetricsOwner, onRecord: MetricListener): void {
    this.#listeners.push((metric, value, labels) => {
      if (!signal.aborted)
        resultOrReport(name, 'metrics.subscribe', this.#guard, () => onRecord(metric, value, labels))
    })
  }

  #notify(metric: DeclaredMetric, value: number, labels: Series['labels']): void {
    for (const listener of this.#listeners) listener(metric, value, labels)
  }

  #failed(metric: MetricDescriptor, error: unknown): void {
    this.#guard.failed(metric.plugin, hookOf(metric), error)
  }
}

/** The name under which a failure of this metric is reported. */
const hookOf = ({ name }: MetricDescriptor): string => `metric ${name}`

function warnOnceWhenFull(
  { log }: MetricsOwner,
  { fullName, maxSeries, type }: MetricDescriptor,
): () => void {
  let hasWarned = false
  return () => {
    if (hasWarned) return
    hasWarned = true
    const fate = type === 'gauge' ? 'omitted' : 'added up under overflow="true"'
    log.warn(
      { metric: fullName, maxSeries },
      `the metric ${fullName} has reached its maxSeries of ${maxSeries}; further label values are ${fate}`,
    )
  }
}
