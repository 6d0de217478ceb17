/** `history`, `revert` and `compactHistory` give the same results on every surface. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Subject } from './surfaces.ts'

export function historyTests(subject: Subject): void {
  test('history has the values and the actor, and revert writes a value back', async () => {
    const { db, direct } = subject
    const key = 'history/ü %2F'
    const value = { at: new Date(5), big: 2n ** 70n, map: new Map([[1, 'x'.repeat(4000)]]), $date: 'text' }
    const { revision } = await direct.put(key, value, { ttl: 3600 })
    const bad = await direct.put(key, null)

    const first = await db.history({ key, limit: 1 })
    assert.deepEqual([first.current, first.changes.map((change) => change.value)], [bad.revision, [null]])
    const { changes, next } = await db.history({ key, before: first.next! })
    const [{ time, actor, ...change } = assert.fail()] = changes
    assert.deepEqual([change, next], [{ type: 'put', revision, version: 1, value, ttl: 3600 }, null])
    assert.match(actor!, /^token:/)
    assert.equal(typeof time, 'number')

    const refused = await db.revert({ key, revision, ifRevision: revision })
    assert.deepEqual(!refused.ok && [refused.reason, refused.current?.value], ['changed', null])
    const done = await db.revert({ key, revision, requestId: 'history/revert' })
    assert.deepEqual(await db.revert({ key, revision, requestId: 'history/revert' }), done)
    const entry = (await direct.getEntry(key))!
    assert.deepEqual([done, entry.value, entry.version], [{ ok: true, revision: entry.revision }, value, 3])
    await assert.rejects(db.revert({ key, revision: 2 ** 40 }), { code: 'INVALID_ARGUMENT' })
  })

  test('compactHistory deletes the values that were replaced up to a revision', async () => {
    const { db, direct } = subject
    const key = 'history/secret'
    const stored = await direct.put(key, 'hunter2')
    const { revision } = await direct.put(key, 'see the vault')
    assert.deepEqual(await db.compactHistory({ revision }), { revision, unreached: [] })
    const { changes, oldest, earliest } = await db.history({ key })
    assert.deepEqual([changes, oldest, earliest], [[], revision, { revision, value: 'see the vault' }])
    await assert.rejects(db.revert({ key, revision: stored.revision }), { code: 'COMPACTED' })
    await assert.rejects(db.compactHistory({ revision: 2 ** 50 }), { code: 'INVALID_ARGUMENT' })
  })
}
