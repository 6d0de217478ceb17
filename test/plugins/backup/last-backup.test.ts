// The backup of the last voter that closes.
import assert from 'node:assert/strict'
import { test } from 'node:test'

import { type TestNode, testCluster } from '../../../runtime/testing/index.ts'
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
  assert.equal(place.files.size, 1)
  for (const { name } of nodes) cluster.remove(name)
  const [next] = await Promise.all(['d', 'e', 'f'].map(start))
  const lost = written.filter((key) => next!.db.local.get(key) === undefined)
  assert.deepEqual(lost, [])
})
