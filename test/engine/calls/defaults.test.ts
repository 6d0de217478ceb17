/** The defaults lose no acknowledged data. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'

test('H84: by default a write is on disk before it is acknowledged, in a directory beside the config', async (t) => {
  const cwd = await temporary(t)
  const { storage } = await resolveConfig({}, { baseDir: cwd })
  assert.ok(storage !== 'memory' && 'dir' in storage)
  assert.deepEqual([storage.fsync, storage.dir], ['always', join(cwd, 'data')])
  const status = await (await fileNode(t, cwd)).status()
  assert.deepEqual([status.storage.fsync, status.unsafe], ['always', []])
})

test('H84: unsafe storage has to be configured explicitly, and the status reports it as unsafe', async (t) => {
  const memory = await memoryNode(t)
  assert.match((await memory.status()).unsafe.join(), /memory.*all data is lost when the process ends/)
  for (const fsync of ['interval', 'never'] as const) {
    const dir = await temporary(t)
    const node = await fileNode(t, dir, { storage: { dir: join(dir, 'data'), fsync } })
    assert.match((await node.status()).unsafe.join(), new RegExp(`"${fsync}".*not of the machine`))
  }
})
