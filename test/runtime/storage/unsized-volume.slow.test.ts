// A file system that reports a size of 0, such as ramfs, is not full: its size is unknown.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { test } from 'node:test'
import { bin, cleanEnvironment } from '../../support/cli/command.ts'
import { fileNode, temporary } from '../../support/node.ts'
import type { Check } from '../cli/diagnosis.ts'
import { project } from '../config/project.ts'

const NO_SIZES = { type: 0x858458f6, bsize: 4096, blocks: 0, bfree: 0, bavail: 0, files: 0, ffree: 0 }

test('a node writes, restores and restarts there, and reports neither a size nor a quota', async (t) => {
  t.mock.method(fs.promises, 'statfs', () => Promise.resolve(NO_SIZES))
  t.mock.method(fs, 'statfsSync', () => NO_SIZES)
  syncBuiltinESMExports()
  t.after(() => {
    t.mock.restoreAll()
    syncBuiltinESMExports()
  })
  const dir = await temporary(t)
  const config = { plugins: { backup: true, 'audit-log': true, prometheus: { port: 0 } } }
  const db = await fileNode(t, dir, config)
  for (let n = 0; n < 8; n++) await db.put(`key${n}`, new Uint8Array(500_000).fill(n))
  await db.cluster.snapshot()
  const { name } = await db.backup.create()
  await db.delete('key7')
  await db.backup.restore({ name })

  assert.equal((await db.status()).memory.volumeQuotaBytes, undefined)
  const metrics = await db.plugin('prometheus').text()
  assert.match(metrics, /^concord_disk_free_bytes(?:\{.*\})? 0$/m)
  assert.match(metrics, /^concord_disk_size_bytes(?:\{.*\})? 0$/m)
  await db.close()
  const again = await fileNode(t, dir, config)
  assert.equal((await again.get<Uint8Array>('key7'))?.[0], 7)
})

test('doctor says that the sizes are unknown, and finds no lack of space', async (t) => {
  const cwd = project(t, {
    'concord.config.json': '{}',
    'no-sizes.cjs': `require('node:fs').promises.statfs = async () => (${JSON.stringify(NO_SIZES)})`,
  })
  await (await fileNode(t, cwd)).close()
  const args = ['--require', join(cwd, 'no-sizes.cjs'), bin, 'doctor']
  const { stdout } = spawnSync(process.execPath, args, { cwd, env: cleanEnvironment(), encoding: 'utf8' })
  const space = (JSON.parse(stdout) as Check[]).find(({ check }) => check === 'disk space')
  assert.equal(space?.result, 'ok')
  assert.match(space.found, /reports no sizes$/)
})
