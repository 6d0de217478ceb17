/**
 * Many watches that need a snapshot at the same time: only a few read at once, and none waits for a reader
 * that has stopped.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SnapshotLimiter } from '../../../plugins/event-stream/snapshot.ts'
import { memoryNode } from '../../support/node.ts'

const settled = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

test('four snapshots are read at a time, the earliest first', async () => {
  const limiter = new SnapshotLimiter()
  const ends: (() => void)[] = []
  const order: string[] = []
  const page = (snapshot: number, name: string, limited: ReturnType<SnapshotLimiter['begin']>): void =>
    void limited(() => {
      order.push(`${snapshot} ${name}`)
      return new Promise<void>((resolve) => ends.push(resolve))
    })
  const snapshots = Array.from({ length: 7 }, () => limiter.begin())
  for (const [at, limited] of snapshots.entries()) page(at, 'first', limited)
  assert.deepEqual(order, ['0 first', '1 first', '2 first', '3 first'])
  ends[0]!()
  await settled()
  page(0, 'second', snapshots[0]!)
  ends[1]!()
  await settled()
  assert.deepEqual(order.slice(4), ['4 first', '0 second'], 'it has begun before those that wait')
  for (let i = 2; i < ends.length; i++) {
    ends[i]!()
    await settled()
  }
  assert.deepEqual(order.slice(6), ['5 first', '6 first'])
  page(6, 'second', snapshots[6]!)
  assert.equal(order.at(-1), '6 second')
})

test('snapshots that are not read completely do not delay other watches', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  for (let i = 0; i < 20; i++)
    await db.putMany(Array.from({ length: 500 }, (_, at) => ({ key: `k/${i}/${at}`, value: at })))
  const watches = Array.from({ length: 20 }, () => db.watch({ snapshot: true }))
  for (const watch of watches) for (let i = 0; i < 2; i++) await watch.next()
  const last = db.watch({ snapshot: true })
  while ((await last.next()).value?.snapshot !== 'end');
  for (const watch of [...watches, last]) await watch.return?.()
})
