/** Mirrors, and the lists of services that are built on them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Subject } from './surfaces.ts'
import { TIMEOUT_BY_CLOCK } from '../../support/deadlines.ts'

export function mirrorTests(subject: Subject): void {
  test('a mirror has the keys of its prefix, frozen, and shows a transaction whole', async (t) => {
    const { db, direct } = subject
    const value = { list: [{ at: new Date(0) }], big: 1n, text: 'x'.repeat(5000) }
    await direct.put('mirror/a', value)
    await direct.put('mirror/gone', null)
    const mirror = await db.mirror<unknown>({ prefix: 'mirror/', heartbeatMs: 100 })
    t.after(() => mirror.close())
    assert.deepEqual(Object.fromEntries(mirror), { 'mirror/a': value, 'mirror/gone': null })
    assert.throws(() => (mirror.get('mirror/a') as typeof value).list.pop(), TypeError)
    assert.deepEqual([mirror.has('mirror/gone'), mirror.has('mirror/b'), mirror.size], [true, false, 2])

    const seen: unknown[] = []
    mirror.on('change', (event) => seen.push(event, [...mirror.keys()]))
    const { revision } = await direct.txn({
      compare: [],
      success: [
        { op: 'put', key: 'mirror/b', value: 2 },
        { op: 'delete', key: 'mirror/gone' },
      ],
    })
    await direct.touch('mirror/b', 600)
    const outside = await direct.put('mirrored not', 1)
    await mirror.reached(outside.revision, TIMEOUT_BY_CLOCK)
    const changes = [
      { key: 'mirror/b', value: 2, previous: undefined },
      { key: 'mirror/gone', value: undefined, previous: null },
    ]
    assert.deepEqual(seen, [{ revision, changes }, ['mirror/a', 'mirror/b']])
    assert.ok(mirror.revision >= outside.revision)
  })

  test('an instance of a service is listed until it is closed', async (t) => {
    const { db } = subject
    const list = await db.services('contract')
    t.after(() => list.close())
    const registration = await db.register('contract', { address: 'a:1', meta: { zone: 'z' }, ttl: 600 })
    const { id, revision } = registration
    await list.reached(revision, TIMEOUT_BY_CLOCK)
    assert.deepEqual([...list], [[id, { id, address: 'a:1', meta: { zone: 'z' } }]])
    const removed = new Promise((resolve) => list.on('change', resolve))
    await registration.close()
    await removed
    assert.deepEqual(await db.serviceInstances.renew({ service: 'contract', id, ttl: 600 }), {
      touched: false,
    })
    assert.equal(list.size, 0)
  })
}
