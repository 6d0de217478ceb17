/**
 * The metrics of all plugins of one node. Values are recorded during setup, because an exporter may be set up last; after
 * that only if there is one.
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
const MAX_EARLY_RECORDS = 10_000

const setValue: Update = (series, value) => void (series.value = value)
const addValue: Update = (series, amount) => void (series.value += amount)

export class MetricRegistry {
  readonly #all: DeclaredMetric[] = []
  readonly #guard: ObserverGuard
  readonly #byOccupiedName = new Map<string, MetricDescriptor>()
  readonly #listeners: MetricListener[] = []
  /** Values from setup, for listeners that subscribe later. Undefined after setup. */
  #earlyRecords: Parameters<MetricListener>[] | undefined = []
  #hasReader: boolean
  #isRecording = true
  #isReady = false

  /** @param hasReader record even if no plugin subscribes. */
  constructor(guard: ObserverGuard, hasReader: boolean) {
    this.#guard = guard
    this.#hasReader = hasReader
  }

  get all(): readonly DeclaredMetric[] {
    return this.#all
  }

  /** Called when all plugins are set up. */
  seal(): void {
    this.#isRecording = this.#hasReader
    const records = this.#earlyRecords ?? []
    this.#earlyRecords = undefined
    for (const record of records) this.#notify(...record)
  }

  /** Called when all plugins are ready: `collect` may use what they have prepared. */
  ready(): void {
    this.#isReady = true
  }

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

  #add(descriptor: MetricDescriptor, read: DeclaredMetric['read']): DeclaredMetric {
    const { plugin, type, fullName } = descriptor
    const invalid = (why: string): ConcordError =>
      new ConcordError('PLUGIN_INVALID', `plugin "${plugin}": ctx.metrics.${type}: ${why}`, {
        details: { plugin, metric: fullName },
      })
    if (this.#all.filter((metric) => metric.plugin === plugin).length >= MAX_METRICS_PER_PLUGIN) {
      throw invalid(`a plugin can have at most ${MAX_METRICS_PER_PLUGIN} metrics; use labels`)
    }
    const names = occupiedNames(descriptor)
    const other = names.map((name) => this.#byOccupiedName.get(name)).find((found) => found !== undefined)
    if (other !== undefined) {
      throw invalid(
        `${fullName} collides with the ${other.type} ${other.fullName} of plugin "${other.plugin}"`,
      )
    }
    for (const name of names) this.#byOccupiedName.set(name, descriptor)
    const metric = Object.freeze({ ...descriptor, read })
    this.#all.push(metric)
    return metric
  }

  #addStored(owner: MetricsOwner, descriptor: MetricDescriptor) {
    const table = new SeriesTable(descriptor, warnOnceWhenFull(owner, descriptor))
    // `rate()` misses the first increase of a series that did not exist before it.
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

  #addCollected(owner: MetricsOwner, descriptor: MetricDescriptor, collect: Collect): void {
    const onFull = warnOnceWhenFull(owner, descriptor)
    this.#add(descriptor, () => {
      if (!this.#isReady || owner.signal.aborted) return []
      const table = new SeriesTable(descriptor, onFull)
      let series: Series[] = []
      const run = (set: Recorder): unknown => {
        const returned = collect(set)
        series = table.all
        return returned
      }
      guarded(
        owner.name,
        hookOf(descriptor),
        run,
        this.#guard,
      )([this.#recorder(descriptor, table, setValue)], NaN)
      return series
    })
  }

  /** The result never throws: a mistake must not refuse writes only in the deployments that export metrics. */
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
    // Small enough to be inlined, so that the caller does not even allocate its labels while recording is off.
    return (value, labels) => {
      if (this.#isRecording) record(value, labels)
    }
  }

  #observe(metric: DeclaredMetric, series: Series, value: number): void {
    const { buckets } = metric
    let at = 0
    while (at < buckets.length && value > buckets[at]!) at++
    series.counts[at]!++
    this.#count(metric, series, value)
  }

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
