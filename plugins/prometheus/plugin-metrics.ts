/** Writes the metrics that plugins declare with `ctx.metrics`. */
import type { Context, DeclaredMetric } from '../../engine/plugin.ts'
import { families } from './families.ts'
import { labelled, type Page } from './page.ts'

/** The text formats add these suffixes to the name of a family. */
const stemOf = (name: string): string => name.replace(/_(?:total|bucket|sum|count)$/, '')

/** Logs and omits metrics that collide with those of the node: Prometheus would refuse the whole page. */
export function withoutCollisions(metrics: readonly DeclaredMetric[], log: Context['log']): DeclaredMetric[] {
  const nodeFamilies = Object.values(families).flat()
  const taken = new Map(nodeFamilies.map(({ name }) => [stemOf(name), name]))
  return metrics.filter((metric) => {
    const name = taken.get(stemOf(metric.fullName))
    if (name === undefined) return true
    log.error(
      `the metric ${metric.fullName} of plugin "${metric.plugin}" is not exported, because Concord uses the name ${name}; rename it`,
    )
    return false
  })
}

/** Yields between series, where the event loop may run other work. */
export function* writePluginMetrics(page: Page, metrics: readonly DeclaredMetric[]): Generator<void> {
  for (const metric of metrics) {
    const { fullName, type, help, buckets } = metric
    page.family({ name: fullName, type, help })
    for (const { labels, value, counts } of metric.read()) {
      const text = labelled(Object.keys(labels), Object.values(labels))
      if (type === 'histogram') page.sizes({ bounds: buckets, counts, sum: value }, text)
      else page.add(value, text)
      yield
    }
  }
}
