// What a stream costs its process: memory that outlasts it, and time in which the event loop cannot run.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { settled, stopSystemClock } from '../../support/clock.ts'
import { memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

test('only a stream that outlives a pass of the event loop is held weakly', async (t) => {
  stopSystemClock(t)
  const db = await memoryNode(t, { plugins: { query: true, auth: { embedded: 'trusted' } } })
  await db.putMany(['a', 'b'].map((key) => ({ key, value: 1 })))
  await settled()
  const weakRefs = t.mock.method(globalThis, 'WeakRef')
  const weakRefsTo = (stream: object): number =>
    weakRefs.mock.calls.filter((call) => call.arguments[0] === stream).length

  const short = db.query({ prefix: 'a' })
  assert.equal((await short.toArray()).length, 1)
  const long = db.query({})
  await long.next()
  await settled()
  assert.equal(weakRefsTo(short), 0)
  assert.ok(weakRefsTo(long) > 0)
})

test('a node that closes ends its streams, however young they are', async (t) => {
  const db = await memoryNode(t, { plugins: { query: true } })
  await db.putMany(['a', 'b'].map((key) => ({ key, value: 1 })))
  const [old, young] = [db.query({}), db.query({})]
  await old.next()
  await settled()
  await young.next()
  await db.close()
  for (const stream of [old, young]) assert.equal((await rejection(stream.next())).code, 'STOPPED')
})

test('a slow reader of records that are ready lets the event loop run between them', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins: { query: true, 'audit-log': true } })
  await Promise.all(Array.from({ length: 40 }, (_, at) => db.put(`k${at}`, at)))
  for (const stream of [db.query({}), db.audit.export()]) {
    let pass = 0
    const passes: number[] = []
    for await (const _ of stream) {
      passes.push(pass)
      setImmediate(() => pass++)
      // The reader works for longer than a slice of time.
      clock.nowMs += 20
    }
    assert.ok(passes.length >= 40)
    assert.equal(new Set(passes).size, passes.length)
  }
})
