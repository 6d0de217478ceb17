// The backup of the last voter that closes.
import assert from 'node:assert/strict'
import { readdir, rename } from 'node:fs/promises'
import { extname, join } from 'node:path'
import { test } from 'node:test'

import type { Concord } from '../../../runtime/index.ts'
import { type TestNode, testCluster } from '../../../runtime/testing/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { memoryPlace } from './memory-place.ts'

/** Simulated time runs on while files are read, so only the test's own time limit counts. */
const LONG = { timeoutMs: 2 ** 31 - 1 }

test('an orderly stop of all instances loses no acknowledged write', async (t) => {
  const place = memoryPlace()
  const plugins = { autopilot: true, backup: { place: () => place } }
  const cluster = await testCluster({
    nodes: 0,
    discovery: true,
    config: { plugins, pluginTimeoutMs: 60_000 },
  })
  t.after(() => cluster.close())
  const start = async (name: string): Promise<TestNode> => {
    const node = await cluster.start(name)
    await node.db.ready(LONG)
    return node
  }
  const nodes = await Promise.all(['a', 'b', 'c'].map(start))
  const written: string[] = []
  const ended = Promise.allSettled(
    nodes.map(async ({ db, name }) => {
      for (let at = 0; ; at++) {
        await db.put(`${name}/${at}`, at)
        written.push(`${name}/${at}`)
      }
    }),
  )
  await cluster.until(() => written.length > 5)
  await Promise.all(nodes.map(({ name }) => cluster.stop(name)))
  await ended
  assert.deepEqual([...place.files.keys()].map(extname), ['.backup', '.ended'])
  for (const { name } of nodes) cluster.remove(name)
  const [next] = await Promise.all(['d', 'e', 'f'].map(start))
  const lost = written.filter((key) => next!.db.local.get(key) === undefined)
  assert.deepEqual(lost, [])
})

test('without a schedule, a start deletes old last backups and partial files, and no backup made on request', async (t) => {
  const dir = await temporary(t)
  const plugins = { autopilot: true, backup: { dir, keepCount: 1, keepDays: 0 } }
  const cluster = await localCluster(t, ['a'], { plugins, timeoutMs: 60_000, pluginTimeoutMs: 60_000 })
  const files = async (): Promise<string[]> =>
    (await readdir(dir)).filter((name) => !name.startsWith('concord_end_')).toSorted()
  /** Runs a cluster on an empty disk. Resolves with the name of its last backup. */
  const run = async (name: string, meanwhile?: (db: Concord) => Promise<unknown>): Promise<string> => {
    const db = await cluster.start('a', { cluster: { name } })
    await db.increment('runs')
    await meanwhile?.(db)
    await db.close()
    cluster.wipe('a')
    return (await files()).at(-1)!
  }
  const asPartial = async (name: string): Promise<string> => {
    await rename(join(dir, name), join(dir, `${name}.concord.part`))
    return `${name}.concord.part`
  }
  const foreign = await asPartial(await run('other'))
  let requested = ''
  const oldest = await run('test', async (db) => (requested = (await db.backup.create()).name))
  const newest = await run('test')
  const partial = await asPartial(
    await run('test', () => until('retention', async () => !(await files()).includes(oldest))),
  )
  const last = await run('test', () => until('its removal', async () => !(await files()).includes(partial)))
  assert.deepEqual(await files(), [foreign, requested, newest, last])
})
