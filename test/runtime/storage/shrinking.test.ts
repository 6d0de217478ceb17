// Deletions add little to the log, so its size alone would never make the snapshot due that frees their space.

import assert from 'node:assert/strict'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const MiB = 1024 * 1024

function bytesIn(dir: string): number {
  const names = readdirSync(dir, { recursive: true, encoding: 'utf8' })
  return names.reduce(
    (sum, name) => sum + (statSync(join(dir, name), { throwIfNoEntry: false })?.size ?? 0),
    0,
  )
}

test('the directory shrinks after most data is deleted, without a call for a snapshot', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, { storage: { dir, segmentBytes: MiB }, snapshot: { keepBytes: 0 } })
  const keys = Array.from({ length: 36 }, (_, at) => `k${at}`)
  for (const key of keys) await db.put(key, Buffer.alloc(500_000, key))
  await db.cluster.snapshot()
  assert.ok(bytesIn(dir) > 17 * MiB)
  await db.deleteMany(keys)
  await until('snapshot and ballast have shrunk', () => bytesIn(dir) < 8 * MiB)
})
