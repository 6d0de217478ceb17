// Which series a node exports: all of them from the first page on, with the value 0, and no others later,
// whatever is called.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { families } from '../../../plugins/prometheus/families.ts'
import { rejection } from '../../support/outcome.ts'

import { scraped } from './node.ts'
import { keyOf, read, seriesIn, valueOf } from './page.ts'

/** These need a backup plugin, or certificates. */
const LATER = new Set([
  'concord_backup_last_success_timestamp_seconds',
  'concord_backup_first_due_timestamp_seconds',
  'concord_backup_verified',
  'concord_node_restarts_total',
  'concord_tls_not_after_timestamp_seconds',
])

/** These change when a node starts, the stalls only on a busy machine. */
const MOVE_AT_START = new Set([
  'concord_event_loop_delay_seconds',
  'concord_event_loop_stalls_total',
  'concord_raft_apply_duration_seconds',
  'concord_raft_leader_changes_total',
  'concord_raft_proposals_total',
  'concord_raft_read_index_duration_seconds',
  'concord_wal_bytes_total',
  'concord_wal_fsync_duration_seconds',
])

test('the first scrape has all documented families, counters at 0', async (t) => {
  const { scrape } = await scraped(t)
  const metrics = await scrape()
  const known = [...families.current, ...families.seed, ...families.process]
  assert.deepEqual(new Set(metrics.keys()), new Set(known.map(({ name }) => name)))
  for (const { name, type, help, labels = [] } of known) {
    const metric = metrics.get(name)!
    assert.deepEqual([metric.type, metric.help], [type, help])
    assert.equal(metric.samples.length > 0, !LATER.has(name), name)
    for (const sample of metric.samples) {
      const own = Object.keys(sample.labels).filter((label) => label !== 'le' && label !== 'quantile')
      assert.ok(
        own.every((label) => labels.includes(label)),
        `${sample.name}: ${own.join()}`,
      )
    }
  }
  for (const { name, type } of [...families.current, ...families.seed]) {
    if (type === 'gauge' || MOVE_AT_START.has(name)) continue
    for (const sample of metrics.get(name)!.samples) {
      const isEmpty = sample.labels['quantile'] !== undefined && Number.isNaN(sample.value)
      assert.ok(sample.value === 0 || isEmpty, `${keyOf(sample)}: ${sample.value}`)
    }
  }
  assert.equal(valueOf(metrics, 'concord_request_errors_total', { code: 'STORAGE_FULL', type: 'server' }), 0)
})

test('traffic adds no series and leaks no data', async (t) => {
  const canary = 'c4n4ry'
  const plugins = { auth: true, 'event-stream': true, query: true } as const
  const { db: strange, scrape } = await scraped(t, {}, { plugins })
  const before = seriesIn(await scrape())
  const { token } = await strange.plugin('auth').bootstrap()
  const db = strange.with({ token })
  const made = await db.tokens.create({ name: canary })
  for (let at = 0; at < 300; at++) {
    await db.put(`${canary}/${at}`, { [canary]: canary }, { ttl: at + 1 })
    await db.get(`${canary}-${at}`)
  }
  const refused = [
    db.put(canary.repeat(1000), canary),
    db.get('k', { consistency: canary as never }),
    db.get('k', { [canary]: 1 } as never),
    strange.with({ token: canary }).get(canary),
    db.with({ token: made.token }).put(canary, canary),
    db.txn(() => Promise.reject(new Error(canary))),
    db.cluster.removeMember(canary),
    db.query({ where: { path: canary, is: canary } } as never).next(),
  ]
  await Promise.all(refused.map(rejection))
  const watch = db.watch({ prefix: canary, after: 0 })
  await watch.next()
  await watch.return?.()
  await db.deleteMany([`${canary}/1`, `${canary}/2`])

  assert.deepEqual(seriesIn(await scrape()), before)
  const page = await strange.plugin('prometheus').text()
  assert.doesNotMatch(page, new RegExp(canary))
  assert.doesNotMatch(page, /sk_concord/)
})

test('two nodes in one process count separately', async (t) => {
  const one = await scraped(t)
  const other = await scraped(t, {}, { node: { id: 'n2' } })
  await one.db.put('a', 1)
  const counted = { operation: 'put', outcome: 'ok' }
  assert.equal(valueOf(await one.scrape(), 'concord_request_duration_seconds_count', counted), 1)
  const metrics = await other.scrape()
  assert.equal(valueOf(metrics, 'concord_request_duration_seconds_count', counted), 0)
  assert.equal(valueOf(metrics, 'concord_build_info', { node_id: 'n2' }), 1)
})

test('if the package is loaded twice, each copy counts the calls of its own nodes', async (t) => {
  const copies = [await import('../../../runtime/index.ts'), await import('concord-kv')]
  const nodes = await Promise.all(
    copies.map(({ open }) =>
      open({ storage: 'memory', log: { level: 'silent' }, plugins: { prometheus: { listen: false } } }),
    ),
  )
  t.after(() => Promise.all(nodes.map((db) => db.close())))
  const [one, other] = nodes
  assert.notEqual(copies[0]!.open, copies[1]!.open)
  for (let at = 0; at < 3; at++) await one!.put('a', at)
  await other!.put('a', 1)
  const counts = nodes.map(async (db) =>
    valueOf(read(await db.plugin('prometheus').text()), 'concord_request_duration_seconds_count', {
      operation: 'put',
      outcome: 'ok',
    }),
  )
  assert.deepEqual(await Promise.all(counts), [3, 1])
})

test('options select name sets and exclude process metrics', async (t) => {
  const { db, scrape } = await scraped(t, { names: 'current', process: false })
  const names = (set: keyof typeof families): Set<string> => new Set(families[set].map(({ name }) => name))
  assert.deepEqual(new Set((await scrape()).keys()), names('current'))
  assert.deepEqual(new Set((await scrape('seed')).keys()), names('seed'))
  assert.equal((await scrape('both')).size, families.current.length + families.seed.length)
  const error = await rejection(db.plugin('prometheus').text({ names: 'old' as never }))
  assert.match(error.message, /names: found "old", expected one of both, current, seed/)
})
