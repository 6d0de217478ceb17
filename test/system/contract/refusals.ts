/** The calls that are refused beside a plugin that transforms values. The other tests leave these calls out. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fails } from '../../support/outcome.ts'
import type { Subject, Surface } from './surfaces.ts'

/** @param names what the message must name besides the plugin. */
export async function assertRefused(call: Promise<unknown>, ...names: readonly string[]): Promise<void> {
  const { code, outcome, details, message } = await fails(call)
  assert.deepEqual(
    [code, outcome, details?.['plugin']],
    ['UNSUPPORTED', 'not-applied', 'encryption'],
    message,
  )
  for (const name of ['encryption', ...names]) assert.ok(message.includes(name), `${message}: lacks ${name}`)
}

/** The calls of a table that are not refused on this subject. */
export const unrefused = <Call>(
  { isEncrypted }: Subject,
  calls: Readonly<Record<string, Call>>,
): Record<string, Call> =>
  Object.fromEntries(Object.entries(calls).filter(([name]) => !isEncrypted || name !== 'increment'))

export function refusalTests(subject: Subject, { api }: Surface): void {
  const key = 'refused/k'

  test('every kind of increment is refused, and changes nothing', async () => {
    const { db, direct } = subject
    const { revision } = await direct.put(key, 1)
    await assertRefused(db.txn({ compare: [], success: [{ op: 'increment', key }] }), key, 'increment')
    if (api === 'full') {
      await assertRefused(db.increment(key), key, 'increment')
      await assertRefused(db.increment('refused/absent'), 'refused/absent', 'increment')
      await assertRefused(
        db.txn((tx) => tx.increment(key)),
        key,
        'increment',
      )
    }
    const entry = await direct.getEntry(key)
    assert.deepEqual([entry?.value, entry?.revision], [1, revision])
  })

  test('an index is refused over encrypted values, and so is a write below an index', async () => {
    const { db, direct } = subject
    await direct.put('refused/old/1', { id: 1 })
    const old = { name: 'old', prefix: 'refused/old/', path: 'id' }
    await assertRefused((api === 'full' ? db : direct).indexes.create(old), '"old"')
    await direct.indexes.create({ name: 'new', prefix: 'refused/new/', path: 'id', unique: true })
    await assertRefused(db.put('refused/new/1', { id: 1 }), 'refused/new/1', '"new"')
    await direct.indexes.drop({ name: 'new' })
    assert.equal(await db.count({ prefix: 'refused/', where: { path: 'id', eq: 1 } }), 1)
  })
}
