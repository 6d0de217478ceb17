/** `ctx.metrics` as types: the metrics that a plugin declares, and what an exporter reads of them. */

/**
 * The values of a metric's labels. They are exported as text: cut off after 256 characters, and with control characters
 * other than the line feed written as `\u001b`.
 */
export type MetricLabels<Label extends string> = { readonly [Name in Label]: string | number | boolean }

/** The last argument of a metric's methods: the values of all its labels, or nothing if it has none. */
export type LabelArguments<Label extends string> = [Label] extends [never]
  ? []
  : [labels: MetricLabels<Label>]

/** The declaration of a metric. `name`, `unit` and labels consist of lower case words and digits, joined by `_`. */
export interface MetricOptions<Label extends string = never> {
  /**
   * At most 64 characters. Exported as `concord_<plugin>_<name>_<unit>` to Prometheus, with `_total` for a counter, and as
   * `concord.<plugin>.<name>` to OpenTelemetry. A name that ends with its unit or `_total` does not get it twice.
   */
  readonly name: string
  /** What is measured: one line of at most 512 characters. */
  readonly help: string
  /** A base unit in the plural, such as `seconds` or `bytes`. Default: none. */
  readonly unit?: string | undefined
  /** At most 8 names; not `le`, `quantile` or `overflow`. Default: none. */
  readonly labels?: readonly Label[] | undefined
  /**
   * The maximum number of combinations of label values, 1 to 10,000. Further ones are logged once; counters and histograms
   * add them up in one series with the label `overflow="true"`, and gauges omit them. Default 1000.
   */
  readonly maxSeries?: number | undefined
}

/** The declaration of a gauge whose values are read when an exporter asks for them. */
export interface CollectedGaugeOptions<Label extends string = never> extends MetricOptions<Label> {
  /**
   * Calls `set` for each series that exists now. Synchronous, and called only from the end of all `onReady` functions until
   * the plugin closes. If it throws, that is reported as a failure of the plugin, and the gauge has no series this time.
   */
  readonly collect: (set: (value: number, ...labels: LabelArguments<NoInfer<Label>>) => void) => void
}

/** The declaration of a histogram. */
export interface HistogramOptions<Label extends string = never> extends MetricOptions<Label> {
  /** 1 to 32 inclusive upper bounds, finite and increasing. Default: 0.0005 to 10, which suits seconds. */
  readonly buckets?: readonly number[] | undefined
}

/** A total that only grows while the node runs. */
export interface Counter<Label extends string = never> {
  /** @param amount finite, and 0 or more. */
  add(amount: number, ...labels: LabelArguments<Label>): void
  /** Forgets a series, which then no longer counts towards `maxSeries`. */
  remove(...labels: LabelArguments<Label>): void
}

/** A value that goes up and down. */
export interface Gauge<Label extends string = never> {
  /** @param value finite. */
  set(value: number, ...labels: LabelArguments<Label>): void
  /** @param amount finite; may be negative. A new series starts at 0. */
  add(amount: number, ...labels: LabelArguments<Label>): void
  /** Forgets a series, which then no longer counts towards `maxSeries`. */
  remove(...labels: LabelArguments<Label>): void
}

/** The distribution of durations or sizes. */
export interface Histogram<Label extends string = never> {
  /** @param value finite, and 0 or more. */
  record(value: number, ...labels: LabelArguments<Label>): void
  /** Forgets a series, which then no longer counts towards `maxSeries`. */
  remove(...labels: LabelArguments<Label>): void
}

/**
 * The metrics of a plugin on this node. Declare them during `setup`, at most 100; an invalid declaration throws
 * `PLUGIN_INVALID`. Recording never throws: an invalid value is dropped, and reported as a failure of the plugin. Without an
 * exporter, recording returns at once and `collect` is never called.
 */
export interface PluginMetrics {
  /** Declares a counter. */
  counter<const Label extends string = never>(options: MetricOptions<Label>): Counter<Label>
  /** Declares a gauge that `collect` reads. */
  gauge<const Label extends string = never>(options: CollectedGaugeOptions<Label>): void
  /** Declares a gauge that the plugin sets. */
  gauge<const Label extends string = never>(options: MetricOptions<Label>): Gauge<Label>
  /** Declares a histogram. */
  histogram<const Label extends string = never>(options: HistogramOptions<Label>): Histogram<Label>
  /**
   * For exporters, only during `setup`: turns on the recording of the metrics of all plugins. Returns their list, which is
   * complete from `onReady` on.
   *
   * @param onRecord gets what is added to counters and recorded in histograms. Values from `setup`, at most 10,000, follow when all plugins are set up.
   */
  subscribe(onRecord?: MetricListener): readonly DeclaredMetric[]
}

/** Gets an amount for a counter or a value for a histogram, with the labels of its series. */
export type MetricListener = (metric: DeclaredMetric, value: number, labels: MetricSeries['labels']) => void

/** The checked declaration of a metric. */
export interface MetricDescriptor {
  /** The plugin that declared it. */
  readonly plugin: string
  /** The method that declared it. */
  readonly type: 'counter' | 'gauge' | 'histogram'
  /** As declared, without the suffixes for the unit and `_total`. */
  readonly name: string
  /** By the conventions of OpenMetrics, and unique on this node: `concord_quotas_refusals_total`. */
  readonly fullName: string
  /** As declared. */
  readonly help: string
  /** As declared. */
  readonly unit: string | undefined
  /** The names of its labels. */
  readonly labels: readonly string[]
  /** The upper bounds of a histogram; otherwise empty. */
  readonly buckets: readonly number[]
  /** As declared, or the default. */
  readonly maxSeries: number
}

/** A metric of any plugin, for exporters. */
export interface DeclaredMetric extends MetricDescriptor {
  /** Its series now. Never throws. The values in them continue to change. */
  read(): readonly MetricSeries[]
}

/** The state of one combination of label values. */
export interface MetricSeries {
  /** All labels of the metric; or only `overflow: 'true'`. */
  readonly labels: Readonly<Record<string, string>>
  /** Of a histogram: the sum of its values. */
  readonly value: number
  /** Of a histogram: the number of values in each bucket, not cumulative, then of those above the last bound. Otherwise empty. */
  readonly counts: readonly number[]
}
