// A weak reference would keep a stream in memory until a full garbage collection, so a short stream gets none.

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
