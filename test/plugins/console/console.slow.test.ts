/** The node's half of the console: its files, and the figures that members report. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { gzipSync } from 'node:zlib'
import { definePlugin } from '../../../engine/plugin.ts'
import { consoleUrlOf } from '../../../plugins/console/app/cluster/console-url.ts'
import { alarmOf, quorumOf } from '../../../plugins/console/app/cluster/health.ts'
import { seriesOf } from '../../../plugins/console/app/cluster/series.ts'
import { CallHistory } from '../../../plugins/console/call-history.ts'
import { type ConsoleReport, INTERVAL_MS, INTERVALS } from '../../../plugins/console/report.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { api } from '../../support/http-api.ts'

test('the page is public, small, and under a strict policy', async (t) => {
  const { db, url, call } = await api(t, {}, { plugins: { console: true, auth: true } })
  assert.equal(db.plugin('console').url, `${url}/console`)
  for (const path of ['/console', '/console/', '/console?from=chat']) {
    const page = await call('GET', path)
    const policy = page.headers.get('content-security-policy')!
    assert.match(policy, /^default-src 'none'; script-src 'self';.* frame-ancestors 'none'/)
    assert.doesNotMatch(policy, /unsafe|\*|data:/)
    const files = [...page.text.matchAll(/(?:href|src)="(.+?)"/g)].map(
      ([, file]) => new URL(file!, url + path),
    )
    const answers = await Promise.all(files.map(({ pathname }) => call('GET', pathname)))
    assert.deepEqual(
      answers.map(({ status }) => status),
      [200, 200, 200],
    )
    const size = [page, ...answers].reduce((sum, { text }) => sum + gzipSync(text).length, 0)
    assert.ok(size <= 100_000, `${size} bytes gzipped`)
  }
  const script = await call('GET', '/console/app.js')
  assert.equal(script.headers.get('content-encoding'), 'gzip')
  assert.match(script.text, /\/\*! preact\n[^]*Permission is hereby granted[^]*\/\*! uplot\n/)
  const plain = await call('GET', '/console/app.js', { headers: { 'accept-encoding': 'gzip;q=0' } })
  assert.deepEqual([plain.headers.get('content-encoding'), plain.text], [null, script.text])
  const headers = { 'if-none-match': script.headers.get('etag')! }
  assert.equal((await fetch(`${url}/console/app.js`, { headers })).status, 304)
  assert.match((await call('GET', '/console/other.js')).body.error.message, /file: /)
})

test('while the plugin is off, its path names the line of config', async (t) => {
  const { call } = await api(t)
  const { status, body } = await call('GET', '/console')
  assert.deepEqual([status, body.error.code], [404, 'PLUGIN_NOT_ENABLED'])
  assert.match(body.error.message, /plugins: \{ "console": true \}$/)
})

test('each node has the reports of all members, and a failing report is left out', async (t) => {
  let report: () => object = () => ({ fine: true })
  const other = definePlugin({
    name: 'other',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ctx.reportsToMembers(() => report()),
  })
  const plugins = { console: true, http: { listen: false }, other: true }
  const cluster = await testCluster({ config: { use: [other], plugins } })
  t.after(() => cluster.close())
  await cluster.node('n2').db.put('a', 1)
  await cluster.node('n3').db.get('a')
  const reports = async () =>
    (await cluster.node('n1').db.cluster.status()).map(({ state }) => state!.reports!)
  assert.deepEqual(
    (await reports()).map((one) =>
      (one['console'] as ConsoleReport).calls.map((sample) => sample.slice(1, 4)),
    ),
    [[], [[0, 1, 0]], [[1, 0, 0]]],
  )
  assert.deepEqual((await reports())[2]!['other'], { fine: true })
  for (report of [() => ({ text: 'x'.repeat(8192) }), () => [], () => assert.fail('broken')])
    assert.deepEqual((await reports()).map(Object.keys), [['console'], ['console'], ['console']])
})

function history() {
  const time = { nowMs: 0, wallOffsetMs: 1000 * INTERVAL_MS }
  const calls = new CallHistory({
    monotonicMs: () => time.nowMs,
    wallMs: () => time.nowMs + time.wallOffsetMs,
  })
  const add = (call: Partial<Parameters<CallHistory['add']>[0]> = {}): void => {
    const get = { operation: 'get', effect: 'read', code: 'OK', durationMs: 1 } as const
    calls.add({ ...get, endedMs: time.nowMs, within: undefined, records: undefined, ...call })
  }
  return { time, calls, add }
}

test('a sample has counts and percentiles, without polling and the duration of streams', () => {
  const { time, calls, add } = history()
  for (let durationMs = 1; durationMs <= 100; durationMs++) add({ durationMs })
  add({ operation: 'cluster.status' })
  add({ within: 'locks.list' })
  time.nowMs += INTERVAL_MS
  add({ operation: 'watch', code: 'ABORT_ERR', records: 3, durationMs: 60_000 })
  time.nowMs += 2 * INTERVAL_MS
  add({ effect: 'write', code: 'NO_LEADER', durationMs: 0 })
  const [first, ...others] = calls.samples()
  assert.deepEqual(first!.slice(0, 4), [1000, 100, 0, 0])
  assert.ok(Math.abs(first![4]! / 50 - 1) < 0.06 && Math.abs(first![5]! / 99 - 1) < 0.06, String(first))
  assert.deepEqual(others, [
    [1001, 1, 0, 0, null, null],
    [1003, 0, 1, 1, 0.001, 0.001],
  ])
})

test('samples are kept for five minutes, also when the wall clock is set back', () => {
  const { time, calls, add } = history()
  for (let at = 0; at < 3 * INTERVALS; at++) {
    time.nowMs += INTERVAL_MS
    if (at === 2 * INTERVALS + 30) time.wallOffsetMs -= 10 * INTERVAL_MS
    add()
    const intervals = calls.samples().map(([interval]) => interval)
    assert.deepEqual(
      intervals,
      [...new Set(intervals)].sort((a, b) => a - b),
    )
  }
  assert.equal(calls.samples().length, INTERVALS)
  time.nowMs += INTERVALS * INTERVAL_MS
  assert.deepEqual(calls.samples(), [])
})

test('the charts add up the rates of the members, and take the highest latency', () => {
  const atMs = 1001 * INTERVAL_MS + 2000
  const series = seriesOf([
    {
      atMs,
      disk: null,
      calls: [
        [1000, 50, 5, 0, 1, 9],
        [1001, 20, 0, 2, 1, 2],
      ],
    },
    { atMs, disk: null, calls: [[1000, 25, 0, 0, 3, 4]] },
    // A member that is down does not hold the charts back.
    { atMs: atMs - 60_000, disk: null, calls: [] },
  ])
  assert.deepEqual(Object.fromEntries(Object.entries(series).map(([name, all]) => [name, all.slice(-3)])), {
    times: [4995, 5000, 5005],
    reads: [0, 15, 10],
    writes: [0, 1, 0],
    failed: [0, 0, 1],
    medianMs: [null, 3, 1],
    p99Ms: [null, 9, 2],
  })
})

test('the alarm counts only voters, and a single one raises none', () => {
  /** A letter per member: a voter or learner that responds (v, l), is silent (V, L), or has stopped (s). */
  const titleOf = (letters: string, leader: string | null = 'n0/a'): string | undefined => {
    const members = letters.split('').map((letter, at) => ({
      id: `n${at}/a`,
      name: `n${at}`,
      role: /l/i.test(letter) ? 'learner' : 'voter',
      state: /[VL]/.test(letter) ? null : { role: letter === 's' ? 'stopped' : 'follower' },
    }))
    return alarmOf({ node: 'n0', waitsFor: null, cluster: { leader }, storage: { kind: 'file' } }, members)
      ?.title
  }
  for (const letters of ['', 'v', 'vL', 'vvv', 'vvvL', 'vvvvV'])
    assert.equal(titleOf(letters), undefined, letters)
  for (const letters of ['vv', 'vvV', 'vvs', 'vvVl', 'vvvV', 'vvvVV'])
    assert.equal(titleOf(letters), 'The cluster tolerates no further failure.', letters)
  for (const letters of ['vV', 'vVVll', 'vvVV']) assert.equal(titleOf(letters, null), 'No quorum.', letters)
  for (const letters of ['', 'vvv', 'vvV']) assert.equal(titleOf(letters, null), 'No leader.', letters)
})

test('while the voters change, the smaller margin of the old and the new ones counts', () => {
  const voterSets = [
    ['a', 'b', 'c', 'd', 'e'],
    ['a', 'b', 'c'],
  ]
  const spareWithout = (...silent: string[]): number => {
    const stateOf = (id: string) =>
      id === 'a' ? { role: 'leader', reports: { console: { voterSets } } } : { role: 'follower' }
    const memberOf = (id: string) => ({
      id,
      name: id,
      role: 'voter',
      state: silent.includes(id) ? null : stateOf(id),
    })
    return quorumOf(voterSets[0]!.map(memberOf)).spare
  }
  assert.deepEqual(
    [spareWithout(), spareWithout('b'), spareWithout('b', 'c'), spareWithout('d', 'e')],
    [1, 0, -1, 0],
  )
})

test('a member is linked only at a URL that leads to it', () => {
  const urlsOf = (pageUrl: string, ...urls: (string | undefined)[]): (string | undefined)[] => {
    const members = urls.map((http, at) => ({
      address: `n${at}.example:7000`,
      state: { urls: { ...(http && { http }) }, reports: { console: {} } },
    }))
    return members.map((member) => consoleUrlOf(member, members, pageUrl))
  }
  const [remote, local] = ['https://n0.example/console', 'http://localhost:4000/console']
  assert.deepEqual(urlsOf(remote, 'http://0.0.0.0:4000', 'http://[::]:4000', 'https://a.example/store/'), [
    'http://n0.example:4000/console',
    'http://n1.example:4000/console',
    'https://a.example/store/console',
  ])
  assert.deepEqual(urlsOf(local, 'http://127.0.0.1:4001'), ['http://127.0.0.1:4001/console'])
  const balancer = 'https://store.example'
  for (const urls of [[undefined], ['file:///console'], ['http://127.0.0.1:4001'], [balancer, balancer]])
    assert.deepEqual(urlsOf(remote, ...urls).filter(Boolean), [], String(urls))
})
