// Metrics from other plugins and parts of the node: backups, certificates, the audit log, snapshots and
// failures.

import assert from 'node:assert/strict'
import { appendFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin, type PluginTelemetry } from '../../../engine/plugin.ts'
import { addresses } from '../../support/local-cluster.ts'
import { temporary } from '../../support/node.ts'
import { createAuthority } from '../../support/certificates.ts'
import { scraped } from './node.ts'
import { valueOf } from './page.ts'

test('the last successful backup of each target, failed backups and lost audit entries are exported', async (t) => {
  let telemetry!: PluginTelemetry
  const backups = definePlugin({
    name: 'saver',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => void (telemetry = ctx.telemetry),
  })
  const { scrape } = await scraped(t, {}, { use: [backups], plugins: { saver: true } as never })
  const run = telemetry.event('backup.finished')
  run.emit({ target: 's3', result: 'ok', endedAtMs: 5_000_000 })
  run.emit({ target: 's3', result: 'error', endedAtMs: 6_000_000 })
  run.emit({ target: 's3', result: 'ok', endedAtMs: 4_000_000 }) // reported late
  run.emit({ target: 'disk', result: 'ok', endedAtMs: Date.now() + 86_400_000 }) // by a wall clock that was wrong
  run.emit({ target: 'disk', result: 'ok', endedAtMs: 7_000_000 })
  telemetry.event('backup.verified').emit({ target: 's3', isValid: true })
  telemetry.event('backup.verified').emit({ target: 'disk', isValid: false })
  telemetry.event('audit.dropped').emit({ entries: 3 })
  telemetry.event('audit.space').emit({ isLow: true })
  telemetry.event('audit.blocked').emit({ isBlocked: true })
  const metrics = await scrape()
  assert.equal(valueOf(metrics, 'concord_audit_dropped_total'), 3)
  assert.equal(valueOf(metrics, 'concord_audit_space_low'), 1)
  assert.equal(valueOf(metrics, 'concord_audit_blocked'), 1)
  assert.equal(valueOf(metrics, 'concord_backup_last_success_timestamp_seconds', { target: 's3' }), 5000)
  assert.equal(valueOf(metrics, 'concord_backup_last_success_timestamp_seconds', { target: 'disk' }), 7000)
  assert.equal(valueOf(metrics, 'concord_backup_failures_total'), 1)
  assert.equal(valueOf(metrics, 'concord_backup_verified', { target: 's3' }), 1)
  assert.equal(valueOf(metrics, 'concord_backup_verified', { target: 'disk' }), 0)
  assert.equal(valueOf(metrics, 'concord_plugin_failures_total', { plugin: 'saver' }), 0)
})

test('the first scheduled backup is exported, and a verified one as intact or damaged', async (t) => {
  const dir = await temporary(t)
  const { db, scrape } = await scraped(
    t,
    {},
    { storage: { dir }, plugins: { backup: { schedule: '0 0 1 1 *', dir: join(dir, 'backups') } } },
  )
  const due = valueOf(await scrape(), 'concord_backup_first_due_timestamp_seconds', {
    target: join(dir, 'backups'),
  })
  assert.match(new Date(due * 1000).toISOString(), /-01-01T00:00:00/)
  const { name } = await db.backup.create()
  const verified = async (): Promise<number> => {
    await db.backup.verify({ name })
    return valueOf(await scrape(), 'concord_backup_verified', { target: join(dir, 'backups') })
  }
  assert.equal(await verified(), 1)
  appendFileSync(join(dir, 'backups', name), 'x')
  assert.equal(await verified(), 0)
})

test('the expiry of the certificates for peers and for the HTTP API is exported', async (t) => {
  const dir = await temporary(t)
  const authority = createAuthority('ca')
  const { cert, key } = authority.issue('n1', ['server', 'client'])
  const files = { ca: join(dir, 'ca.pem'), cert: join(dir, 'n1.pem'), key: join(dir, 'n1.key') }
  writeFileSync(files.ca, authority.cert)
  writeFileSync(files.cert, cert)
  writeFileSync(files.key, key, { mode: 0o600 })
  const { scrape } = await scraped(
    t,
    {},
    {
      cluster: { name: 'app', members: await addresses(['n1']), tls: files },
      plugins: { http: { port: 0, tls: { cert: files.cert, key: files.key } } },
    },
  )
  const metrics = await scrape()
  for (const use of ['peers', 'http']) {
    const end = valueOf(metrics, 'concord_tls_not_after_timestamp_seconds', { cert: use })
    assert.ok(end * 1000 > Date.now(), use)
  }
})

test('a node with files exports metrics of its disk, snapshots and log', async (t) => {
  const dir = await temporary(t)
  const { db, scrape } = await scraped(t, {}, { storage: { dir: join(dir, 'data') } })
  for (let at = 0; at < 10; at++) await db.put('a', 'x'.repeat(1000))
  await db.cluster.snapshot()
  const metrics = await scrape()
  const positive = [
    'concord_wal_bytes_total',
    'concord_wal_fsync_duration_seconds_count',
    'concord_raft_commit_duration_seconds_count',
    'concord_raft_apply_duration_seconds_count',
    'concord_disk_size_bytes',
    'concord_disk_free_bytes',
    'concord_snapshot_created_bytes',
    'concord_snapshot_last_created_timestamp_seconds',
    'concord_store_memory_bytes',
  ]
  for (const name of positive) assert.ok(valueOf(metrics, name) > 0, name)
  assert.ok(valueOf(metrics, 'concord_store_disk_bytes', { kind: 'log' }) > 10_000)
  assert.equal(valueOf(metrics, 'concord_storage_full'), 0)
})
