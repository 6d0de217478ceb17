// A node that was removed while it was away joins again behind the same `db`; one that was removed in contact stops.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PATIENT, nextRestart, sceneOf } from './scene.ts'

test('after a rejoin a watch has each change once, a mirror is current, and a lock has ended', async (t) => {
  const { cluster, stays, db, name, removed } = await sceneOf(t)
  const watch = db.watch({ prefix: 'k/' })
  const unread = db.watch({ prefix: 'k/' })
  const mirror = await db.mirror({ prefix: 'k/' })
  const lock = await db.lock('job', { ttl: 600 })
  const take = async (batches: typeof watch, count: number): Promise<string[]> => {
    const keys: string[] = []
    while (keys.length < count) keys.push(...(await batches.next()).value!.changes.map(({ key }) => key))
    return keys
  }
  await stays.put('k/1', 1)
  assert.deepEqual(await take(watch, 1), ['k/1'])
  const restart = nextRestart(db)
  cluster.partition([name])
  await removed()
  await stays.put('k/2', 2)
  const reading = take(watch, 2)
  cluster.heal()
  await cluster.settle(restart)
  await db.put('k/3', 3, PATIENT)

  assert.deepEqual(await reading, ['k/2', 'k/3'])
  assert.deepEqual(await take(unread, 3), ['k/1', 'k/2', 'k/3'])
  await cluster.until(() => mirror.size === 3)
  assert.equal(lock.signal.aborted, true)
})

test('a node that is removed in contact stops, and does not rejoin at its next start', async (t) => {
  const { cluster, stays, db, name } = await sceneOf(t)
  await stays.cluster.removeMember(name)
  const stopped = await cluster.settle(db.closed)
  assert.match(stopped.error!.message, /its data has no further use/)

  cluster.crash(name)
  const again = await cluster.start(name).then(
    async (node) => (await cluster.settle(node.db.closed)).error,
    (error: Error) => error,
  )
  assert.match(again!.message, /its data has no further use/)
  assert.ok((await stays.cluster.members()).every((member) => member.name !== name))
})
