// A node with the plugin, and its current page.

import type { TestContext } from 'node:test'
import { type Concord, type Config, open } from '../../../runtime/index.ts'
import type { PrometheusOptions } from '../../../plugins/prometheus/options.ts'
import { type Metric, read } from './page.ts'
import { atEnd } from '../../support/node.ts'
import { TIMEOUT_BY_CLOCK } from '../../support/deadlines.ts'

export interface Scraped {
  readonly db: Concord
  scrape(names?: PrometheusOptions['names']): Promise<Map<string, Metric>>
}

export async function scraped(
  t: TestContext,
  options: PrometheusOptions = {},
  config: Config = {},
): Promise<Scraped> {
  const { plugins, ...rest } = config
  const db = await open({
    storage: 'memory',
    log: { level: 'silent' },
    ...TIMEOUT_BY_CLOCK,
    ...rest,
    plugins: { prometheus: { listen: false, ...options }, ...plugins },
  })
  atEnd(t, () => db.close())
  return { db, scrape: async (names) => read(await db.plugin('prometheus').text({ names })) }
}
