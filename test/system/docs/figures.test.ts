/** The measured figures that pages repeat are those of performance.md, and publishing a run renews those of its suites. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BY_SOCKET, ON_POSTGRES, SETUPS, THROUGHPUT } from '../../../bench/publish/comparisons.ts'
import { withRun } from '../../../bench/publish/publish.ts'
import { type Pages, PERFORMANCE, readPages, withQuotes } from '../../../bench/publish/quotes.ts'
import type { Run } from '../../../bench/report.ts'
import type { SuiteResult } from '../../../bench/suite.ts'

const CHART = 'docs/internals/performance.svg'
const pages = readPages()

function linesOnlyIn(some: Pages, others: Pages, path: string): string[] {
  const known = new Set(others.get(path)!.split('\n'))
  return some
    .get(path)!
    .split('\n')
    .filter((line) => !known.has(line))
}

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
    concord: '0.1.0',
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
    peers: suiteOf(
      THROUGHPUT.map(([, id]) => id),
      100,
    ),
    postgres: suiteOf(
      ON_POSTGRES.map(([, id]) => id),
      200,
    ),
    setups: suiteOf(
      SETUPS.flatMap((name) => [1, 256].map((callers) => `${name}: put, ${callers} callers`)),
      500,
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
    http: empty,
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

test('publishing a run renews the repeated figures and the targets', () => {
  const published = withRun(pages, run)
  assert.deepEqual(quotesIn(published.get('docs/choosing.md')!), {
    'put-1': '500',
    'put-256': '501',
    'socket-1': '502',
    'socket-256': '503',
    'voters-1': '504',
    'voters-256': '505',
    'postgres-1': '506',
    'postgres-256': '507',
    'memory-1m': '301',
    'memory-10m': '3,020',
    'restart-1m': '1.5',
    'mirrors-1': '401',
    'mirrors-200': '402',
  })
  assert.deepEqual(quotesIn(published.get('README.md')!), { 'memory-1m': '301' })
  assert.match(published.get('bench/README.md')!, /^\| P13: .* \| 1\.5 \(1 to 2\) \| 2030-01-02 \|$/m)
  assert.match(published.get(CHART)!, /Run of 2030-01-02/)
})

test('a run of some suites renews only their figures, with its date', () => {
  const get = {
    id: 'CPU time: HTTP GET: concord / fastify',
    of: '',
    against: '',
    ratio: 1.6,
    low: 1,
    high: 2,
  }
  const facts = { ...mirrors, '200 mirrors: single writes, per second': 502 }
  const suites = { http: { ...empty, ratios: [get] }, mirrors: { ...empty, facts } }
  const later = { ...run, startedAt: '2031-01-01T00:00:00Z', suites }
  const before = withRun(pages, run)
  const after = withRun(before, later)
  const added = (path: string): string[] => linesOnlyIn(after, before, path)
  assert.deepEqual(added('bench/README.md'), [
    '| P16: CPU time of an HTTP GET / bare fastify | at most 1.55 | **1.6** (1 to 2) | 2031-01-01 |',
  ])
  const [described, ...figures] = added(PERFORMANCE)
  assert.match(described!, /^A later run of `http`, `mirrors`: 2031-01-01, 5 rounds; a CPU/)
  assert.deepEqual(figures, [
    '| single writes, per second | 401 | 502 |',
    'Measured on 2031-01-01.',
    '| CPU time of an HTTP GET, relative to bare fastify | 1.6 | 2031-01-01 |',
  ])
  assert.deepEqual(quotesIn(after.get('docs/choosing.md')!), {
    ...quotesIn(before.get('docs/choosing.md')!),
    'mirrors-200': '502',
  })
  assert.match(after.get(PERFORMANCE)!, /^The whole run: /m)
  assert.equal(after.get(CHART), before.get(CHART))
  assert.deepEqual(withRun(after, later), after)
})

test('every published result belongs to a current target', () => {
  const republished = withRun(pages, { ...run, suites: {} })
  for (const path of ['bench/README.md', PERFORMANCE])
    assert.deepEqual(linesOnlyIn(pages, republished, path), [], path)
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
