// Subscriptions and watches in an application that keeps its event loop busy.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { passesOf } from '../../support/busy-loop.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, memoryNode } from '../../support/node.ts'

const ON = { 'event-stream': true } as const
const count = (length: number): number[] => Array.from({ length }, (_, at) => at)

test('messages arrive although subscriptions are added faster than a stream opens', async (t) => {
  const clock = stopSystemClock(t)
  const node = await memoryNode(t, { plugins: { ...ON, http: { port: 0 } } })
  const client = await connect(node.plugin('http').url!)
  atEnd(t, () => client.close())
  const { revision: after } = await node.put('start', true)
  const rooms = count(50)
  for (const room of rooms) await node.publish(`room/${room}`, room)
  await node.publish('news', 'hello')

  let addedRooms = 0
  const news = Promise.withResolvers<number>()
  await client.subscribe('news', () => news.resolve(addedRooms), { after })
  const received: number[] = []
  const allRooms = Promise.withResolvers<void>()
  const receive = (room: number): void => {
    if (received.push(room) === rooms.length) allRooms.resolve()
  }
  const addRoom = (): void => {
    if (addedRooms === rooms.length) return
    client.subscribe(`room/${addedRooms++}`, receive, { after }).catch(allRooms.reject)
  }
  await passesOf(() => Promise.all([news.promise, allRooms.promise]), clock, 20, addRoom)
  assert.ok((await news.promise) < rooms.length, 'the news has waited for the last subscription')
  assert.deepEqual(received, rooms)
})

test('a subscriber gets a share of each pass to catch up', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins: ON })
  const { revision: after } = await db.put('start', true)
  const messages = count(3000)
  const text = 'x'.repeat(500)
  await Promise.all(messages.map((number) => db.publish('news', { number, text })))
  const caughtUp = Promise.withResolvers<void>()
  const handle = ({ number }: { number: number }): void => {
    clock.tick(0.05)
    if (number === messages.at(-1)) caughtUp.resolve()
  }
  await db.subscribe('news', handle, { after })
  // The handler needs 150 ms, of which a pass allows 50.
  const passes = await passesOf(() => caughtUp.promise, clock, 200)
  assert.ok(passes >= 3 && passes <= 7, `${passes} passes`)
})

test('a node on a thread sends its application a megabyte of changes without being asked again', async (t) => {
  const db = await memoryNode(t, { plugins: ON, thread: true })
  const watch = db.watch({ prefix: 'key' })
  await watch.next()
  const firstBatch = watch.next()
  const writes = count(100)
  for (const _ of writes) await db.put('key', 'x'.repeat(10_000))
  await firstBatch
  await db.status()
  let hasYielded = false
  const nextPass = setImmediate(() => (hasYielded = true))
  for (const _ of writes.slice(1)) assert.equal((await watch.next()).value?.changes.length, 1)
  clearImmediate(nextPass)
  assert.equal(hasYielded, false)
})

test('many watches get a share of each pass to catch up, and no more', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins: ON })
  const { revision: after } = await db.put('start', true)
  const writes = await Promise.all(count(500).map((value) => db.put('key', value)))
  const readAll = async (): Promise<void> => {
    for await (const { revision } of db.watch({ prefix: 'key', after })) {
      clock.tick(0.004)
      if (revision === writes.at(-1)!.revision) return
    }
  }
  // The 30,000 batches take 120 ms, of which a pass allows 50.
  const passes = await passesOf(() => Promise.all(count(60).map(readAll)), clock, 200)
  assert.ok(passes >= 3 && passes <= 5, `${passes} passes`)
})
