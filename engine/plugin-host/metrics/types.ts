/** `ctx.metrics` as types: the metrics that a plugin declares, and what an exporter reads of them. */

/**
 * The values of a metric's labels. They are exported as text, and cut off after 256 characters. Control
 * characters other than the line feed are written as escapes, such as `\u001b`.
 */
export type MetricLabels<Label extends string> = { readonly [Name in Label]: string | number | boolean }

/** The last argument of a metric's methods: the values of all its labels, or nothing if it has none. */
export type LabelArguments<Label extends string> = [Label] extends [never]
  ? []
  : [labels: MetricLabels<Label>]

/**
 * Declares a metric. Its `name`, its `unit` and the names of its labels consist of lower-case words and
 * digits, joined by `_`.
 */
export interface MetricOptions<Label extends string = never> {
  /**
   * The name of the metric, at most 64 characters. Prometheus gets it as `concord_<plugin>_<name>_<unit>`,
   * followed by `_total` for a counter. OpenTelemetry gets it as `concord.<plugin>.<name>`. If the name
   * already ends with its unit or with `_total`, that ending is not added again.
   */
  readonly name: string
  /** What is measured: one line of at most 512 characters. */
  readonly help: string
  /** A base unit in the plural, such as `seconds` or `bytes`. Default: none. */
  readonly unit?: string | undefined
  /**
   * The names of the metric's labels, at most 8. You cannot use `le`, `quantile` or `overflow`. Default:
   * none.
   */
  readonly labels?: readonly Label[] | undefined
  /**
   * Limits how many series the metric can have. A series is one combination of label values. The limit can be
   * 1 to 10,000, and is 1000 by default.
   *
   * When further combinations appear, Concord logs that once. A counter or histogram adds them all up in one
   * series with the label `overflow="true"`. A gauge leaves them out.
   */
  readonly maxSeries?: number | undefined
}

/** The declaration of a gauge whose values are read when an exporter asks for them. */
export interface CollectedGaugeOptions<Label extends string = never> extends MetricOptions<Label> {
  /**
   * Reports the current values when an exporter asks for them. It must call `set` synchronously for each
   * series that exists now. Concord calls it only after all `onReady` functions have run, and until the
   * plugin closes.
   *
   * If it throws, the error is reported in the event `plugin.failed`, and the gauge has no series that time.
   */
  readonly collect: (set: (value: number, ...labels: LabelArguments<NoInfer<Label>>) => void) => void
}

/** The declaration of a histogram. */
export interface HistogramOptions<Label extends string = never> extends MetricOptions<Label> {
  /**
   * The inclusive upper bounds of the buckets, as 1 to 32 finite numbers in increasing order. The default
   * buckets range from 0.0005 to 10, which suits durations in seconds.
   */
  readonly buckets?: readonly number[] | undefined
}

/** A total that only grows while the node runs. */
export interface Counter<Label extends string = never> {
  /** Adds to the counter. The amount must be finite, and 0 or more. */
  add(amount: number, ...labels: LabelArguments<Label>): void
  /** Forgets a series, which then no longer counts towards `maxSeries`. */
  remove(...labels: LabelArguments<Label>): void
}

/** A value that goes up and down. */
export interface Gauge<Label extends string = never> {
  /** Sets the gauge. The value must be finite. */
  set(value: number, ...labels: LabelArguments<Label>): void
  /** Adds to the gauge. The amount must be finite, and may be negative. A new series starts at 0. */
  add(amount: number, ...labels: LabelArguments<Label>): void
  /** Forgets a series, which then no longer counts towards `maxSeries`. */
  remove(...labels: LabelArguments<Label>): void
}

/** The distribution of durations or sizes. */
export interface Histogram<Label extends string = never> {
  /** Records one value, which must be finite, and 0 or more. */
  record(value: number, ...labels: LabelArguments<Label>): void
  /** Forgets a series, which then no longer counts towards `maxSeries`. */
  remove(...labels: LabelArguments<Label>): void
}

/**
 * Declares the metrics of a plugin on this node. You can declare at most 100 metrics, and only during
 * `setup`. An invalid declaration throws `PLUGIN_INVALID`.
 *
 * Recording a value never throws. An invalid value is dropped, and reported in the event `plugin.failed`. If
 * no exporter is on, recording returns at once and `collect` is never called.
 *
 * Metrics start at 0 whenever the node starts. Keep secrets out of labels, because metrics can be scraped without a
 * token.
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
   * Turns on the recording of all plugins' metrics, and returns the list of those metrics. It is meant for
   * exporters, which must call it during `setup`. The list is complete from `onReady` on.
   *
   * @param onRecord is called with each amount that is added to a counter, and each value that is recorded in
   *   a histogram. Up to 10,000 values that plugins record during `setup` are delivered once all plugins are
   *   set up.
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
  /**
   * The exported name, such as `concord_quotas_refusals_total`. It follows the conventions of OpenMetrics,
   * and is unique on this node.
   */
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
  /**
   * Returns the metric's current series, and never throws. The series are live objects, so their values keep
   * changing.
   */
  read(): readonly MetricSeries[]
}

/** The state of one combination of label values. */
export interface MetricSeries {
  /**
   * The values of all the metric's labels. The series for combinations beyond `maxSeries` has only
   * `overflow: 'true'`.
   */
  readonly labels: Readonly<Record<string, string>>
  /** The current value. For a histogram, it is the sum of all recorded values. */
  readonly value: number
  /**
   * For a histogram, the number of values in each bucket. The counts are not cumulative, and an extra last
   * item counts the values above the highest bound. For other metrics the list is empty.
   */
  readonly counts: readonly number[]
}
