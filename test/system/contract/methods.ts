/** The result of every method of the store. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { assertRefused } from './refusals.ts'
import type { Subject } from './surfaces.ts'

/** @param expected the role of a node, and the number of members. */
export function methodTests(subject: Subject, expected = { role: 'leader', members: 1 }): void {
  test('every method has its documented result', async () => {
    const { db } = subject
    let { revision } = await db.put('methods', 0)
    // Not always the next revision: the plugin `auth` records the use of tokens in between.
    const changed = async (): Promise<number> => {
      const before = revision
      revision = (await db.getEntry('a'))!.revision
      assert.ok(revision > before)
      return revision
    }
    assert.deepEqual(await db.put('a', 1, { ttl: 3600 }), { revision: await changed() })
    assert.equal(await db.get('a'), 1)
    assert.equal(await db.get('none'), undefined)
    assert.equal(await db.getEntry('none'), undefined)
    assert.equal(typeof (await db.ttl('a')), 'number')
    assert.equal(await db.ttl('none'), undefined)
    assert.deepEqual(await db.touch('a', 7200), { touched: true, revision: await changed() })
    await db.put('text', 'no number')
    if (subject.isEncrypted) await assertRefused(db.increment('a'))
    else {
      assert.deepEqual(await db.increment('a', { by: 2 }), { ok: true, value: 3, revision: await changed() })
      await assert.rejects(db.increment('text'), {
        code: 'INVALID_VALUE',
        outcome: 'not-applied',
        details: { key: 'text', reason: 'not-a-number' },
      })
    }
    assert.deepEqual(await db.putIf('a', 4, { ifRevision: revision }), {
      ok: true,
      revision: await changed(),
    })
    const refused = await db.putIf('a', 5, { ifAbsent: true })
    assert.equal(!refused.ok && refused.current?.value, 4)
    const [removed, absent] = [await db.deleteIf('a', { ifRevision: revision }), await db.delete('a')]
    assert.ok(removed.ok && removed.revision > revision && absent.revision >= removed.revision)
    assert.deepEqual(removed, { ok: true, revision: removed.revision })
    assert.deepEqual(absent, { deleted: false, revision: absent.revision })
    assert.equal(
      (
        await db.putMany([
          { key: 'm1', value: 1 },
          { key: 'm2', value: 2, ttl: 3600 },
        ])
      ).length,
      2,
    )
    assert.deepEqual(await db.getMany(['m1', 'none', 'm2']), [1, undefined, 2])
    assert.deepEqual(
      (await db.touchMany([{ key: 'm1', ttl: 3600 }])).map(({ touched }) => touched),
      [true],
    )
    assert.deepEqual(
      (await db.deleteMany(['m1', 'm1'])).map(({ deleted }) => deleted),
      [true, false],
    )
    const done = await db.txn({
      compare: [{ key: 'none', revision: 1 }],
      success: [],
      failure: [
        { op: 'get', key: 'm2' },
        { op: 'get', key: 'none' },
      ],
    })
    assert.equal(done.succeeded, false)
    const entries = done.results.map((result) => ('entry' in result ? result.entry?.value : 'no entry'))
    assert.deepEqual(entries, [2, undefined])
    assert.equal((await db.status()).role, expected.role)
    assert.equal((await db.cluster.members()).length, expected.members)
    assert.equal(typeof (await db.cluster.snapshot()).index, 'number')
    assert.deepEqual((await db.cluster.retire('nothing')).retired, false)
  })
}
