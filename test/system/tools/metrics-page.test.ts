// The page of the plugin `prometheus`, checked with its consumers: promtool, and a real Prometheus with both
// formats.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { createServer, get } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { scraped } from '../../plugins/prometheus/node.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { recordTraces } from '../../plugins/prometheus/traces.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { startPrometheus } from './prometheus.ts'

/** The messages of promtool about a page, one per line; empty without problems. */
function findings(page: string): Promise<string[]> {
  return new Promise((resolve, reject) => {
    const child = execFile('promtool', ['check', 'metrics'], (error, stdout, stderr) => {
      if (error !== null && typeof error.code !== 'number') reject(error)
      else resolve(`${stdout}${stderr}`.split('\n').filter((line) => line !== ''))
    })
    child.stdin!.end(page)
  })
}

/** Makes successful and failing calls. */
async function useIt({ db }: Awaited<ReturnType<typeof scraped>>): Promise<void> {
  for (let at = 0; at < 20; at++) await db.put(`key ${at}`, at)
  await db.putMany([{ key: 'a', value: 1 }])
  await db.get('a')
  await rejection(db.put('', 1))
}

test('promtool reports no problem in the current names, also after the metrics of an application', async (t) => {
  const node = await scraped(t, { names: 'current' })
  await useIt(node)
  assert.deepEqual(await findings(await node.db.plugin('prometheus').text()), [])

  const guest = await scraped(t, { names: 'current', process: false }, { node: { id: 'n2' } })
  const own = `# HELP process_resident_memory_bytes Resident memory.
# TYPE process_resident_memory_bytes gauge
process_resident_memory_bytes 1
# HELP nodejs_heap_size_used_bytes Heap in use.
# TYPE nodejs_heap_size_used_bytes gauge
nodejs_heap_size_used_bytes 1
`
  assert.deepEqual(await findings(own + (await guest.db.plugin('prometheus').text())), [])
})

test('promtool reports two kinds of problem in the original names, and no others', async (t) => {
  const node = await scraped(t, { names: 'seed' })
  await useIt(node)
  const found = await findings(await node.db.plugin('prometheus').text())
  const others = found.filter((line) => !/_duration_milliseconds use base unit "seconds"/.test(line))
  assert.equal(found.length - others.length, 11)
  assert.deepEqual(others, [
    'concord_cluster_member_count non-histogram and non-summary metrics should not have "_count" suffix',
  ])
})

interface Exemplars {
  readonly seriesLabels: Readonly<Record<string, string>>
  readonly exemplars: readonly { readonly labels: Readonly<Record<string, string>> }[]
}

/** The latest samples, also if a later scrape has timed out and marked their series as stale. */
const latest = (selector: string): string => `last_over_time(${selector}[1h])`

/** The address of the page for a client without OpenMetrics. */
async function withoutOpenMetrics(t: TestContext, url: string): Promise<string> {
  const proxy = createServer((_, response) => {
    const request = get(url, (page) => {
      response.writeHead(page.statusCode!, page.headers)
      page.pipe(response)
    })
    // The last scrape can still be on its way when the node closes.
    request.once('error', () => response.destroy())
  })
  await new Promise<void>((resolve) => proxy.listen(0, '127.0.0.1', resolve))
  atEnd(t, () => new Promise((resolve) => proxy.close(resolve)))
  return `127.0.0.1:${(proxy.address() as AddressInfo).port}`
}

test('Prometheus reads the same metrics from the text format and from OpenMetrics', async (t) => {
  const exporter = recordTraces()
  const node = await scraped(t, { listen: true, port: 0 }, { plugins: { otel: true } })
  await useIt(node)
  const url = node.db.plugin('prometheus').url!
  const jobs = { openmetrics: new URL(url).host, text: await withoutOpenMetrics(t, url) }
  const config = {
    global: { scrape_interval: '500ms' },
    scrape_configs: Object.entries(jobs).map(([name, target]) => ({
      job_name: name,
      static_configs: [{ targets: [target] }],
    })),
  }
  const file = join(await temporary(t), 'prometheus.yml')
  await writeFile(file, JSON.stringify(config))
  const prometheus = await startPrometheus(t, file)
  await until('all targets are up', async () => (await prometheus.query('up == 1')).length === 2)

  const said = async (job: string): Promise<Set<string>> => {
    const samples = await prometheus.query(
      latest(`{job="${job}", __name__=~"concord_(request|api|txn|batch|keys).*"}`),
    )
    return new Set(
      samples.map(({ labels, value }) => {
        const { le } = labels
        // One format writes 5, the other 5.0, and this version of Prometheus does not normalize that.
        const own = { ...labels, job: '', instance: '', ...(le !== undefined && { le: Number(le) }) }
        return `${JSON.stringify(own)} ${value}`
      }),
    )
  }
  const text = await said('text')
  const openmetrics = await said('openmetrics')
  assert.ok(text.size > 500)
  assert.deepEqual(
    [...text].filter((series) => !openmetrics.has(series)),
    [],
  )
  assert.equal(openmetrics.size, text.size)
  const [put] = await prometheus.query(
    latest('concord_request_duration_seconds_count{job="openmetrics", operation="put", outcome="ok"}'),
  )
  assert.equal(put!.value, 20)

  await until('exemplars are scraped', async () => {
    const query = 'query_exemplars?query=concord_request_duration_seconds_bucket&start=0&end=9999999999'
    const found = await prometheus.ask<readonly Exemplars[]>(query)
    const traces = new Set(exporter.getFinishedSpans().map((span) => span.spanContext().traceId))
    const kept = found.flatMap(({ seriesLabels, exemplars }) => {
      assert.equal(seriesLabels['job'], 'openmetrics')
      return exemplars.map(({ labels }) => labels['trace_id']!)
    })
    return kept.length > 0 && kept.every((trace) => traces.has(trace))
  })

  const buckets = latest('concord_request_duration_seconds_bucket{operation="put", outcome="ok"}')
  const slow = await prometheus.query(`histogram_quantile(0.99, ${buckets}) > 0`)
  assert.equal(slow.length, 2)
})
