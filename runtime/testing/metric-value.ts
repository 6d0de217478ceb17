/** Reads the metrics of plugins in tests, without an exporter. */
import { invalidArgument } from '../../core/base/arguments.ts'
import { didYouMean } from '../../core/base/hints.ts'
import type { DeclaredMetric, MetricLabels } from '../../engine/plugin.ts'

/**
 * Returns the current value of a plugin's metric for the given labels. For a histogram, it returns how many
 * values were recorded. The result is undefined if the metric has no series with exactly these labels.
 *
 * @param name as in Prometheus: `concord_quotas_refusals_total`.
 * @throws `INVALID_ARGUMENT` - no plugin has declared a metric of that name.
 */
export type MetricValue = (name: string, labels?: MetricLabels<string>) => number | undefined

export const metricValueIn =
  (metrics: readonly DeclaredMetric[]): MetricValue =>
  (name, labels = {}) => {
    const metric = metrics.find(({ fullName }) => fullName === name)
    if (metric === undefined) {
      const metricNames = metrics.map(({ fullName }) => fullName)
      const expected = `a metric of a plugin (${metricNames.length === 0 ? 'there is none' : metricNames.join(', ')})`
      throw invalidArgument('name', name, expected, { hint: didYouMean(name, metricNames) })
    }
    const wanted = Object.entries(labels)
    const series = metric
      .read()
      .find(
        (candidate) =>
          Object.keys(candidate.labels).length === wanted.length &&
          wanted.every(([label, value]) => candidate.labels[label] === String(value)),
      )
    return metric.type === 'histogram' ? series?.counts.reduce((sum, count) => sum + count) : series?.value
  }
