// H37: the quota of a volume allows for two snapshots, so a replaced one must not stay until the next is complete.
import assert from 'node:assert/strict'
import { readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { TIMEOUT_BY_CLOCK } from '../../support/deadlines.ts'
import { localCluster, makeLeader } from '../../support/local-cluster.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const snapshotsIn = (dir: string): string[] =>
  readdirSync(join(dir, 'snapshots'))
    .filter((name) => name.endsWith('.snap'))
    .map((name) => join(dir, 'snapshots', name))

test('a start deletes the older snapshot that a crash has left', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir)
  await db.put('key', 1)
  await db.cluster.snapshot()
  const older = snapshotsIn(join(dir, 'data'))[0]!
  const bytes = readFileSync(older)
  await db.put('key', 2)
  await db.cluster.snapshot()
  await db.close()
  writeFileSync(older, bytes)
  assert.equal(await (await fileNode(t, dir)).get('key'), 2)
  assert.ok(!snapshotsIn(join(dir, 'data')).includes(older))
})

test("a follower deletes its snapshot when it has received the leader's", async (t) => {
  const cluster = await localCluster(t, ['a', 'b', 'c'], { snapshot: { keepBytes: 0 } })
  const [a, b, c] = await cluster.startAll()
  await makeLeader(a!, 'a')
  await c!.put('key', 1)
  await c!.cluster.snapshot()
  await c!.close()
  const older = snapshotsIn(join(cluster.dir, 'c'))[0]!
  await a!.put('key', 2)
  for (const db of [a!, b!]) {
    await db.get('key')
    await db.cluster.snapshot()
  }
  const returned = await cluster.start('c')
  assert.equal(await returned.get('key', TIMEOUT_BY_CLOCK), 2)
  await until('the older snapshot is gone', () => !snapshotsIn(join(cluster.dir, 'c')).includes(older))
})
