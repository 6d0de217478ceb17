/** Checks the queries of the dashboard and of the rules against the metrics that a node exports. */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { test, type TestContext } from 'node:test'
import { fileURLToPath } from 'node:url'
import { families } from '../../../plugins/prometheus/families.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { generate } from '../../../scripts/generate-dashboard.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from '../../plugins/backup/memory-place.ts'

holdTimeDuringRealWork()

const root = fileURLToPath(new URL('../../..', import.meta.url))
const read = (path: string): string => readFileSync(`${root}${path}`, 'utf8')

interface Target {
  readonly expr: string
  readonly interval: string
  readonly legendFormat: string
  readonly datasource: object
}
interface Panel {
  readonly type: string
  readonly title: string
  readonly datasource?: object
  readonly options?: { readonly textMode?: string }
  readonly fieldConfig?: { readonly defaults: { readonly thresholds: { readonly steps: readonly object[] } } }
  readonly targets?: readonly Target[]
}

const file = 'docs/deploy/grafana/dashboard.json'
const dashboard = JSON.parse(read(file)) as {
  readonly id: unknown
  readonly uid: string
  readonly title: string
  readonly templating: { readonly list: readonly { readonly name: string; readonly type: string }[] }
  readonly panels: readonly Panel[]
}
const panels = dashboard.panels.filter(({ type }) => type !== 'row')
const targets = panels.flatMap((panel) => panel.targets!)

/** The files with rules, without comments. */
const rules = globSync('docs/deploy/prometheus/*.yml', { cwd: root }).map((path) =>
  read(path).replaceAll(/^ *#.*$/gm, ''),
)
const queries = [...targets.map(({ expr }) => expr), ...rules]

test('the dashboard is the current output of its script', () => {
  assert.equal(read(file), generate(), `${file} is not current: npm run dashboard`)
})

test('the range that shows "never" has both ends, because Grafana 10 and 11 treat null as 0', () => {
  const ranges = [...read(file).matchAll(/"from": (\w+),\s+"to": (\w+)/g)]
  assert.ok(ranges.length > 0)
  for (const [range, from, to] of ranges) assert.ok(Number(from) < Number(to), range)
})

test('the dashboard has the rows, and the panels of the original', () => {
  const titles = dashboard.panels.map(({ title }) => title)
  assert.deepEqual(
    dashboard.panels.filter(({ type }) => type === 'row').map(({ title }) => title),
    ['Is it up', 'Is it fast', 'Is it keeping up', 'Is it growing', 'Who is using it', 'Can we recover'],
  )
  for (const title of [
    'API Operation Latency',
    'API Operations Per Second',
    'Total Keys',
    'Memory Usage',
    'Cluster Members',
    'Leader Status',
    'Raft Commit Index',
  ])
    assert.ok(titles.includes(title), title)
  assert.equal(new Set(titles).size, titles.length, 'two panels of one title')
})

test('Grafana can load the dashboard from a file and by import, because it asks for no input', () => {
  assert.equal(dashboard.id, null)
  assert.equal(dashboard.uid, 'concord-dashboard')
  assert.ok(!('__inputs' in dashboard))
  assert.equal(dashboard.templating.list.find(({ name }) => name === 'datasource')?.type, 'datasource')
  for (const { title, datasource } of panels)
    assert.deepEqual(datasource, { type: 'prometheus', uid: '${datasource}' }, title)
  for (const { expr, datasource } of targets)
    assert.deepEqual(datasource, { type: 'prometheus', uid: '${datasource}' }, expr)
})

test('a number with a label shows it, even if there is only one', () => {
  const labelled = panels.filter(
    ({ type, targets: all }) => type === 'stat' && all![0]!.legendFormat.includes('{{'),
  )
  assert.ok(labelled.some(({ title }) => title === 'Versions'))
  for (const { title, options } of labelled) assert.equal(options!.textMode, 'value_and_name', title)
})

test('the age of the last backup is red when its alert fires', () => {
  const [, hours] = /ConcordBackupStale[^]*?> (\d+) \* 3600/.exec(read('docs/deploy/prometheus/alerts.yml'))!
  const { steps } = panels.find(({ title }) => title === 'Age of the last backup')!.fieldConfig!.defaults
    .thresholds
  assert.deepEqual(steps.at(-1), { color: 'red', value: Number(hours) * 3600 })
})

test('windows hold several samples of a Prometheus that scrapes once a minute', () => {
  for (const { expr, interval } of targets) assert.equal(interval, '1m', expr)
  const seconds = { s: 1, m: 60, h: 3600, d: 86_400 }
  const windows = queries.flatMap((query) => [...query.matchAll(/\[(\d+)([smhd])\]/g)])
  assert.ok(windows.length > 15)
  for (const [window, count, unit] of windows)
    assert.ok(Number(count) * seconds[unit as keyof typeof seconds] >= 240, window)
})

/** Prometheus 3 stores `1.0` where earlier versions have `1`. */
test('no query selects a bucket or a quantile by one of these spellings', () => {
  for (const query of queries) assert.doesNotMatch(query, /\b(?:le|quantile)\s*=~?\s*["']\d+(?:\.0)?["']/)
})

/** The names and labels of the metrics that plugins declare, from a node that has run a schedule, and missed a time of it. */
async function ofPlugins(t: TestContext): Promise<(readonly [string, Set<string>])[]> {
  const plugins = {
    coordination: true,
    cache: true,
    autopilot: true,
    backup: { place: memoryPlace, afterChangeMs: 1000 },
    prometheus: { listen: false },
  }
  const cluster = await testCluster({ nodes: 1, config: { plugins } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  // The first scrape starts to load the records of schedules.
  await db.plugin('prometheus').text()
  const open = () => db.schedule('job', '* * * * * *', () => undefined)
  await cluster.settle((await open()).close())
  await cluster.advance(2000)
  await open()
  await cluster.advance(2000)
  for (let n = 0; n < 2; n++) await cluster.settle(db.cache('pages').getOrSet('home', () => n))
  const text = await db.plugin('prometheus').text()
  return [
    ...text.matchAll(
      /^(concord_(?:cache|coordination|autopilot|backup_(?:closing|forked|unsaved))\w*)(\S*)/gm,
    ),
  ].map(([, name, labels]) => [name!, new Set(labels!.match(/\w+(?==")/g))])
}

test('every metric in a query is exported, with the labels that the query uses', async (t) => {
  const exported = new Map([
    ...Object.values(families).flatMap((list) =>
      list.map(({ name, labels = [] }) => [name, new Set<string>(labels)] as const),
    ),
    ...(await ofPlugins(t)),
  ])
  const ofTargets = new Set(['cluster', 'namespace', 'job', 'instance', 'le', 'quantile'])
  const recorded = new Set(
    rules.flatMap((text) => [...text.matchAll(/record: (\S+?)[,\s]/g)].map(([, name]) => name)),
  )
  let count = 0
  for (const query of queries) {
    for (const [, name = '', matchers = ''] of query.matchAll(
      /(?<![\w:])((?:concord|process|nodejs)_\w+)(?!\w*:)(?:\{([^}]*)\})?/g,
    )) {
      const labels = exported.get(name) ?? exported.get(name.replace(/_(?:bucket|count|sum)$/, ''))
      if (labels === undefined && recorded.has(name)) continue
      assert.ok(labels !== undefined, `no metric is called ${name}`)
      for (const [, label = ''] of matchers.matchAll(/(\w+)\s*(?:=|!)/g))
        assert.ok(labels.has(label) || ofTargets.has(label), `${name} has no label ${label}`)
      count++
    }
  }
  assert.ok(count > 80)
})
