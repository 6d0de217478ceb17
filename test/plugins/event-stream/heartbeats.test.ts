/** What a watch sends while no selected key changes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { stopSystemClock } from '../../support/clock.ts'
import { memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

const plugins = { 'event-stream': true } as const

test('heartbeats are sent while nothing changes, and show that there is a leader', async (t) => {
  const db = await memoryNode(t, { plugins })
  const { revision } = await db.put('a', 1)
  const watch = db.watch({ heartbeatMs: 100 })
  const beats = [await watch.next(), await watch.next(), await watch.next()].map(({ value }) => value!)
  await watch.return?.()
  assert.deepEqual(
    beats.map((beat) => [beat.revision, beat.changes.length, beat.leaderlessMs]),
    [
      [revision, 0, undefined],
      [revision, 0, 0],
      [revision, 0, 0],
    ],
  )
  const error = await rejection(db.watch({ heartbeatMs: 99 }).next())
  assert.match(error.message, /heartbeatMs: found 99, expected a whole number from 100/)
})

test('every batch has the cluster time at which its changes were committed', async (t) => {
  const db = await memoryNode(t, { plugins })
  await db.put('a', 1)
  await db.put('b', 1)
  const watch = db.watch({ after: 0 })
  const times = [await watch.next(), await watch.next(), await watch.next()].map(
    ({ value }) => value!.clusterTime,
  )
  await watch.return?.()
  assert.ok(times.every((time) => Number.isFinite(time) && time >= 0))
  assert.ok(times[1]! <= times[2]! && times[2]! <= times[0]!, `found ${times.join(', ')}`)
})

test('changes right after a heartbeat arrive in order', async (t) => {
  const db = await memoryNode(t, { plugins })
  const watch = db.watch({ heartbeatMs: 100 })
  await watch.next()
  assert.equal((await watch.next()).value!.leaderlessMs, 0)
  for (const key of ['a', 'b', 'c']) await db.put(key, 1)
  const keys: string[] = []
  while (keys.length < 3) keys.push(...(await watch.next()).value!.changes.map(({ key }) => key))
  await watch.return?.()
  assert.deepEqual(keys, ['a', 'b', 'c'])
})

test('a busy watch gets its overdue heartbeat only when it has caught up', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins })
  await Promise.all(Array.from({ length: 3000 }, (_, n) => db.put('a', n)))
  let changes = 0
  for await (const batch of db.watch({ after: 0, heartbeatMs: 100 })) {
    if (batch.leaderlessMs !== undefined) break
    changes += batch.changes.length
    if (changes === 1) await clock.advance(100)
  }
  assert.equal(changes, 3000)
})
