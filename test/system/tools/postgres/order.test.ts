// The order of calls that are not awaited, in a process on PostgreSQL.
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import type { OperationCall } from '../../../../engine/plugin.ts'
import { type Config, open } from '../../../../runtime/index.ts'
import { call, declared, pluginOf } from '../../../engine/plugin-host/surfaces.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'

const server = await startPostgres()
after(() => server.close())

test('calls that overlap keep their order, and others pass them', async (t) => {
  const gate = Promise.withResolvers<void>()
  const double = declared({
    effect: 'write',
    access: 'store',
    touches: () => [{ key: 'u/a' }],
    async run({ store }: OperationCall) {
      const { n } = (await store.get<{ n: number }>('u/a'))!
      await gate.promise
      return store.put('u/a', { n: 2 * n })
    },
  })
  const db = await open({
    log: { level: 'silent' },
    timeoutMs: 60_000,
    storage: { postgres: { url: server.url, schema: 'call_order' } },
    use: [pluginOf({ double })],
    plugins: { sample: true, query: true, 'event-stream': true },
  } as Config)
  atEnd(t, () => db.close())
  await db.indexes.create({ name: 'n', prefix: 'u/', path: 'n', unique: true })
  await db.put('u/a', { n: 1 })

  const overlapping = Promise.all([
    call(db, 'double'),
    db.putIf('u/a', { n: 3 }, { expected: { n: 2 } }),
    assert.rejects(db.put('u/b', { n: 3 }), { code: 'NOT_UNIQUE' }),
    db.deleteWhere({ prefix: 'u/a' }),
    db.put('u/c', { n: 1 }),
  ])
  await Promise.all([db.put('u/other', { n: 9 }), db.publish('c', 1)])
  gate.resolve()
  const [, { ok }, , { deleted }] = await overlapping
  assert.deepEqual([ok, deleted], [true, 1])

  await Promise.all([db.put('s/earlier', 1), db.deleteWhere({ glob: 's/*' }), db.put('s/later', 1)])
  assert.deepEqual(await db.getMany(['s/earlier', 's/later']), [undefined, 1])
})
