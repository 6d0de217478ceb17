/** The measured figures that pages repeat are those of performance.md, and publishing a run replaces them all. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { BY_SOCKET, ON_POSTGRES, THROUGHPUT } from '../../../bench/publish/comparisons.ts'
import { withCopies, withRun, withSuite } from '../../../bench/publish/publish.ts'
import { type Pages, PERFORMANCE, readPages, ROOT, withQuotes } from '../../../bench/publish/quotes.ts'
import { SUITE_TABLES } from '../../../bench/publish/tables.ts'
import type { Run } from '../../../bench/report.ts'
import { resultOf } from '../../../bench/single/rounds.ts'
import type { SuiteResult } from '../../../bench/suite.ts'

const CHART = 'docs/internals/performance.svg'
const pages = readPages()

const sectionOf = (name: string): RegExp =>
  new RegExp(`(?<=<!-- bench: ${name} -->).*?(?=<!-- /bench -->)`, 's')

/** The pages with this text in the section of every suite. */
function pagesWith(text: string): Pages {
  let page = pages.get(PERFORMANCE)!.replace(sectionOf('run'), 'The run: earlier.')
  for (const name of Object.keys(SUITE_TABLES)) page = page.replace(sectionOf(name), text)
  return new Map(pages).set(PERFORMANCE, page)
}

const earlier = pagesWith('| a table |')

const quotesIn = (page: string): Record<string, string> =>
  Object.fromEntries(
    [...page.matchAll(/<!--figure:([\w-]+)-->([^<]*)/g)].map(([, name, text]) => [name!, text!]),
  )

/** Its cases have the rates `first`, `first + 1`, and so on. */
const suiteOf = (ids: readonly string[], first: number): SuiteResult => ({
  measured: ids.map((id, at) => ({
    id,
    callers: 1,
    conditions: { durable: 'fsync', valueBytes: 100 },
    operationsPerSecond: { median: first + at, low: 0, high: 1000 },
    rounds: [],
    cpuMicros: [],
  })),
  ratios: [],
})

const empty = suiteOf([], 0)
const restart = { id: 'restart, s', of: '', against: '', ratio: 1.5, low: 1, high: 2, absolute: true }
const sizes = {
  '1,000,000 keys: process, MiB': 301,
  '10,000,000 keys: process, MiB': 3020,
}
const mirrors = {
  '1 mirrors: single writes, per second': 401,
  '200 mirrors: single writes, per second': 402,
}
const run: Run = {
  format: 1,
  startedAt: '2030-01-02T03:04:05Z',
  environment: {
    concord: '1.2.3',
    commit: 'abcd1234',
    node: 'v24',
    v8: '13',
    platform: 'linux',
    cpu: 'a CPU',
    cores: 2,
    memoryGiB: 1,
    directory: '/tmp',
    filesystem: 'ext4',
    loadAverage: [0],
    versions: {},
  },
  settings: { quick: false, full: false, plan: { rounds: 5, roundMs: 500 }, processes: 1 },
  suites: {
    peers: suiteOf([...THROUGHPUT.map(([, id]) => id), `Redis: ${THROUGHPUT[1]![1]}`], 100),
    postgres: suiteOf(
      ON_POSTGRES.map(([, id]) => id),
      200,
    ),
    growth: { ...empty, facts: sizes },
    recovery: { ...empty, ratios: [restart] },
    busy: empty,
    client: suiteOf(
      BY_SOCKET.map(([, id]) => id),
      109,
    ),
    mirrors: { ...empty, facts: mirrors },
    scenarios: empty,
    messages: resultOf('a message, 64 in flight', [[{ 'CPU time, µs': 30 }, { 'CPU time, µs': 10 }]]),
    overhead: empty,
  },
}

test('every page repeats the figures of performance.md', () => {
  const stale = [...withQuotes(pages)].filter(([path, text]) => text !== pages.get(path))
  assert.deepEqual(
    stale.map(([path]) => path),
    [],
    'run "npm run bench -- quote"',
  )
})

test('publishing a run renews the repeated figures and the chart', () => {
  const published = withRun(earlier, run)
  assert.deepEqual(quotesIn(published.get('docs/choosing.md')!), {
    'put-1': '100',
    'put-256': '101',
    'socket-1': '109',
    'socket-256-first': '110',
    'socket-256': '111',
    'voters-1': '106',
    'voters-256': '107',
    'postgres-1': '200',
    'postgres-64': '201',
    'memory-1m': '301',
    'memory-10m': '3,020',
    'restart-1m': '1.5',
    'mirrors-1': '401',
    'mirrors-200': '402',
  })
  assert.deepEqual(quotesIn(published.get('README.md')!), { 'memory-1m': '301' })
  assert.match(published.get(CHART)!, />101<\/text>/)
})

test('the chart shows the figures of performance.md', () => {
  assert.equal(
    readFileSync(ROOT + CHART, 'utf8'),
    withCopies(pages).get(CHART),
    'run "npm run bench -- quote"',
  )
})

test('performance.md gets the figures of the run, and names it once', () => {
  const page = withRun(earlier, run).get(PERFORMANCE)!
  assert.deepEqual(page.match(/commit \w{8}|\d{4}-\d\d-\d\d/g), ['commit abcd1234', '2030-01-02'])
  assert.match(page, /^\| a message, 64 in flight: CPU time, µs \| 30 \| 10 \| 3 \|$/m)
  assert.doesNotMatch(page, /^\| CPU time of an HTTP GET/m)
})

test('a suite that the run lacks or has skipped keeps its table, and names the run of that table', () => {
  const page = withRun(withRun(earlier, run), run).get(PERFORMANCE)!
  for (const name of ['single', 'overhead'])
    assert.equal(sectionOf(name).exec(page)![0].trim(), '| a table |\n\nThe run: earlier.')
})

test('a run that would leave a section without a table is refused', () => {
  assert.throws(
    () => withRun(pagesWith('No figures.'), run),
    /the run lacks scenarios, and .* no earlier table/,
  )
})

test('publishing one suite changes only its section, which names the run', () => {
  const section = sectionOf('messages')
  const page = withSuite(pages, run, 'messages').get(PERFORMANCE)!
  assert.match(section.exec(page)![0], /\| 30 \| 10 \| 3 \|\s+The run: commit abcd1234/)
  assert.equal(page.replace(section, ''), pages.get(PERFORMANCE)!.replace(section, ''))
  assert.throws(() => withSuite(pages, run, 'overhead'), /the run lacks overhead/)
  assert.throws(() => withSuite(pages, run, 'ops'), /--only: found ops, expected one of peers/)
})

test('the table of requests has each figure with its ratio', () => {
  const requests = resultOf('one node, 1 connection', [
    [
      { rate: 30, 'latency, µs': 10 },
      { rate: 20, 'latency, µs': 40 },
    ],
  ])
  const page = withSuite(pages, { ...run, suites: { requests } }, 'requests').get(PERFORMANCE)!
  assert.deepEqual(
    sectionOf('requests')
      .exec(page)![0]
      .match(/^\| .*/gm),
    ['|  | rate | latency, µs |', '| one node, 1 connection | 30 (1.50) | 10 (0.25) |'],
  )
})

test('a run without the suites of the chart and of the repeated figures is refused', () => {
  const { growth: _, ...suites } = run.suites
  assert.throws(() => withRun(earlier, { ...run, suites }), /the run lacks growth: expected/)
})

test('a figure that cannot be filled is refused', () => {
  const quoting = (path: string, text: string) => () => withQuotes(new Map(pages).set(path, text))
  assert.throws(
    quoting('a.md', 'x <!--figure:puts-->1<!--/-->'),
    /a\.md: found the figure puts, expected put-1/,
  )
  assert.throws(quoting('a.md', 'x <!--figure:put-1-->1'), /a\.md: the figure put-1 does not end/)
  assert.throws(quoting(PERFORMANCE, ''), /expected one figure in row ".*" and column ".*", found \[\]/)
})
