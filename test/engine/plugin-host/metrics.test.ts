// `ctx.metrics`: declarations, bounds, and what exporters and the test kits read.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { type DeclaredMetric, type PluginMetrics, definePlugin } from '../../../engine/plugin.ts'
import { pluginConformance, testCluster } from '../../../runtime/testing/index.ts'
import { hostFixture, hostOf, plugin } from './host-fixture.ts'

const help = 'Help.'

/** A ready host with a plugin that declares metrics, and an exporter that is set up after it. */
async function exported<T>(declare: (metrics: PluginMetrics) => T) {
  const fixture = hostFixture()
  const records: unknown[] = []
  let all!: readonly DeclaredMetric[]
  let declared!: T
  const exporter = plugin('exporter', (ctx) => {
    all = ctx.metrics.subscribe(({ name }, value, labels) => records.push([name, value, labels]))
  })
  const host = hostOf([plugin('my-shop', (ctx) => void (declared = declare(ctx.metrics))), exporter], fixture)
  await host.setup()
  await host.ready()
  const read = (at = 0) => all[at]!.read().map(({ labels, value }) => [labels, value])
  return { host, all, declared, records, read, lines: fixture.lines }
}

describe('declarations', () => {
  test('full names have the plugin, the unit and _total once', async () => {
    const { all } = await exported((metrics) => {
      metrics.counter({ name: 'sent', unit: 'bytes', help })
      metrics.counter({ name: 'read_bytes_total', unit: 'bytes', help })
      metrics.gauge({ name: 'key_count', help })
    })
    assert.deepEqual(
      all.map(({ name, fullName }) => [name, fullName]),
      [
        ['sent', 'concord_my_shop_sent_bytes_total'],
        ['read', 'concord_my_shop_read_bytes_total'],
        ['key_count', 'concord_my_shop_key_count'],
      ],
    )
  })

  test('an invalid field is named', async () => {
    const invalid: [object, RegExp][] = [
      [{ name: 'a b' }, /plugin "my-shop": ctx.metrics.histogram: name: found .*a b.*expected at most 64/],
      [{ name: 'a_total' }, /name: .*marks a counter/],
      [{ help: 'two\nlines' }, /help: .*one line/],
      [{ unit: 'By' }, /unit: /],
      [{ labels: 'tenant' }, /labels: /],
      [{ labels: ['__name__'] }, /labels\[0\]: /],
      [{ labels: ['a', 'le'] }, /labels\[1\]: .*none of/],
      [{ labels: ['a', 'a'] }, /labels\[1\]: .*once/],
      [{ label: ['a'] }, /Did you mean "labels"/],
      [{ buckets: [2, 2] }, /buckets\[1\]: .*above 2/],
      [{ buckets: [Infinity] }, /buckets\[0\]: /],
      [{ maxSeries: 10_001 }, /maxSeries: /],
    ]
    for (const [fields, message] of invalid) {
      const declaring = exported((metrics) => metrics.histogram({ name: 'a', help, ...fields }))
      await assert.rejects(declaring, { code: 'PLUGIN_INVALID', message })
    }
  })

  test('names that collide in an export are refused, also between plugins', async () => {
    const host = hostOf([
      plugin('a', (ctx) => ctx.metrics.histogram({ name: 'b_size', help })),
      plugin('a-b', (ctx) => ctx.metrics.gauge({ name: 'size_count', help })),
    ])
    await assert.rejects(host.setup(), /concord_a_b_size_count collides with the histogram concord_a_b_size/)
  })

  test('a plugin declares at most 100 metrics, and only during setup', async () => {
    const { declared } = await exported((metrics) => {
      for (let n = 0; n < 100; n++) metrics.counter({ name: `m${n}`, help })
      assert.throws(() => metrics.counter({ name: 'more', help }), /at most 100 metrics/)
      return metrics
    })
    assert.throws(() => declared.gauge({ name: 'late', help }), /ctx.metrics.gauge was called too late/)
  })
})

describe('recording', () => {
  test('an exporter that is set up later gets the values from setup', async () => {
    const { declared, records, all } = await exported((metrics) => {
      const sizes = metrics.histogram({ name: 'size', help, buckets: [1, 10] })
      sizes.record(1)
      return sizes
    })
    declared.record(11)
    assert.deepEqual(all[0]!.read(), [{ labels: {}, value: 12, counts: [1, 0, 1] }])
    assert.deepEqual(records, [
      ['size', 1, {}],
      ['size', 11, {}],
    ])
  })

  test('without an exporter the labels are not even read', async () => {
    const host = hostOf([plugin('a', (ctx) => ctx.metrics.counter({ name: 'b', help, labels: ['c'] }))])
    await host.setup()
    const counter = host.service('a') as { add(amount: number, labels: object): void }
    counter.add(1, new Proxy({}, { get: () => assert.fail('read') }))
    assert.deepEqual([host.metrics.all[0]!.read(), host.failures.size], [[], 0])
  })

  test('an invalid value is reported and dropped, and does not throw', async () => {
    const { declared, read, host, lines } = await exported((metrics) =>
      metrics.counter({ name: 'sales', help, labels: ['shop'] }),
    )
    // @ts-expect-error the label is misspelled
    declared.add(1, { shoq: 'a' })
    // @ts-expect-error the labels are missing
    declared.remove()
    for (const amount of [-1, NaN, Infinity]) declared.add(amount, { shop: 'a' })
    assert.deepEqual([read(), host.failures.get('my-shop')], [[], 5])
    assert.match(JSON.stringify(lines), /metric sales.*labels.shop: found undefined/)
  })

  test('series beyond maxSeries overflow with one warning, until one is removed', async () => {
    const options = { help, labels: ['id'], maxSeries: 1 } as const
    const { declared, read, lines } = await exported((metrics) => ({
      counter: metrics.counter({ name: 'a', ...options }),
      gauge: metrics.gauge({ name: 'b', ...options }),
    }))
    for (const id of [1, 2, 3, 1]) {
      declared.counter.add(1, { id })
      declared.gauge.add(-1, { id })
    }
    assert.deepEqual(read(0), [
      [{ id: '1' }, 2],
      [{ overflow: 'true' }, 2],
    ])
    assert.deepEqual(read(1), [[{ id: '1' }, -2]])
    assert.equal(lines.filter(({ msg }) => /reached its maxSeries/.test(String(msg))).length, 2)
    declared.gauge.remove({ id: 1 })
    declared.gauge.set(7, { id: 3 })
    assert.deepEqual(read(1), [[{ id: '3' }, 7]])
  })

  test('label values share a series only if they are exported alike', async () => {
    const { declared, read } = await exported((metrics) =>
      metrics.counter({ name: 'a', help, labels: ['x', 'y'] }),
    )
    const long = 'l'.repeat(256)
    for (const x of ['\ud800', '\ud801', `${long}1`, `${long}2`, 'a\0b']) declared.add(1, { x, y: 'c' })
    declared.add(1, { x: 'a', y: 'b\0c' })
    assert.deepEqual(read(), [
      [{ x: '\ufffd', y: 'c' }, 2],
      [{ x: long, y: 'c' }, 2],
      [{ x: 'a\\u0000b', y: 'c' }, 1],
      [{ x: 'a', y: 'b\\u0000c' }, 1],
    ])
  })

  test('collect runs only between ready and close, and a failure omits its series', async () => {
    let isBroken = false
    const collect = (set: (value: number) => void): void => {
      set(3)
      if (isBroken) throw new Error('broken')
    }
    const host = hostOf([
      plugin('a', (ctx) => {
        ctx.metrics.subscribe()
        ctx.metrics.gauge({ name: 'b', help, collect })
      }),
    ])
    const values = () => host.metrics.all[0]!.read().map(({ value }) => value)
    await host.setup()
    assert.deepEqual(values(), [])
    await host.ready()
    assert.deepEqual(values(), [3])
    isBroken = true
    assert.deepEqual(values(), [])
    await host.close()
    assert.deepEqual([values(), host.failures.get('a')], [[], 1])
  })
})

describe('the test kits', () => {
  const shop = (collect: () => void) =>
    definePlugin({
      name: 'shop',
      version: '1.0.0',
      apiVersion: 1,
      setup(ctx) {
        ctx.metrics.gauge({ name: 'stock', help, collect })
        return ctx.metrics.counter({ name: 'sales', help, labels: ['item'] })
      },
    })

  test('testCluster reads the metrics of each node', async (t) => {
    const used = shop(() => {})
    const cluster = await testCluster({
      nodes: 2,
      config: { use: [used], plugins: { shop: true } as object },
    })
    t.after(() => cluster.close())
    cluster.node('n1').db.plugin(used).add(2, { item: 'tea' })
    const values = cluster.nodes.map(({ metric }) => metric('concord_shop_sales_total', { item: 'tea' }))
    assert.deepEqual(values, [2, undefined])
    assert.throws(() => cluster.node('n1').metric('concord_shop_sales'), /concord_shop_sales_total/)
  })

  test('pluginConformance reads them, and finds a collect that throws', async () => {
    const values: unknown[] = []
    // Only once: logging the failure can be slow on a busy machine, and the kit reports a second delay.
    const failures = [new Error('no stock')]
    const findings = await pluginConformance(
      shop(() => {
        if (failures.length > 0) throw failures.pop()!
      }),
      {
        exercise: (sales, _db, { metric }) => {
          sales.add(2, { item: 'tea' })
          values.push(metric('concord_shop_sales_total', { item: 'tea' }))
        },
      },
    )
    assert.deepEqual(values, [2, 2, 2])
    assert.deepEqual(findings, [{ rule: 'window', message: 'metric stock: no stock' }])
  })
})
