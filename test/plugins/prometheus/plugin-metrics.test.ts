// The metrics of other plugins are on the page, in both formats.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { scraped } from './node.ts'
import { read, valueOf } from './page.ts'

const ITEM = 'a"} 1\n\\ ü'
const HELP = 'Sales in "C:\\new".'

const shop = definePlugin({
  name: 'shop',
  version: '1.0.0',
  apiVersion: 1,
  setup({ metrics }) {
    metrics.counter({ name: 'sales', help: HELP, labels: ['item'] }).add(2, { item: ITEM })
    metrics.gauge({ name: 'stock', unit: 'bytes', help: 'Stock.', collect: (set) => set(7) })
    metrics.histogram({ name: 'price', help: 'Prices.', buckets: [1, 1e21] }).record(5)
  },
})

for (const format of ['text', 'openmetrics'] as const) {
  test(`counters, gauges and histograms of a plugin in the format ${format}`, async (t) => {
    const { db } = await scraped(
      t,
      { listen: true, port: 0 },
      { use: [shop], plugins: { shop: true } as object },
    )
    const accept = format === 'text' ? 'text/plain' : 'application/openmetrics-text'
    const page = read(
      await (await fetch(db.plugin('prometheus').url!, { headers: { accept } })).text(),
      format,
    )
    assert.equal(valueOf(page, 'concord_shop_sales_total', { item: ITEM }), 2)
    const help = format === 'text' ? String.raw`Sales in "C:\\new".` : String.raw`Sales in \"C:\\new\".`
    assert.equal(page.get('concord_shop_sales_total')!.help, help)
    assert.equal(valueOf(page, 'concord_shop_stock_bytes'), 7)
    assert.deepEqual(
      page.get('concord_shop_price')!.samples.map(({ labels, value }) => [labels['le'], value]),
      [
        [format === 'text' ? '1' : '1.0', 0],
        ['1e+21', 1],
        ['+Inf', 1],
        [undefined, 5],
        [undefined, 1],
      ],
    )
  })
}

test("a plugin's metric with a name of the node is omitted", async (t) => {
  const raft = definePlugin({
    name: 'raft',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ metrics }) => metrics.gauge({ name: 'term', help: 'Another term.' }).set(99),
  })
  const { scrape } = await scraped(t, {}, { use: [raft], plugins: { raft: true } as object })
  assert.equal(valueOf(await scrape(), 'concord_raft_term'), 1)
})
