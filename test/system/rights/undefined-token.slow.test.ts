// `token: undefined` where calls without a token have all rights: the application with `embedded: 'trusted'`, and plugins.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { keyvStore } from '../../../runtime/adapters/keyv.ts'
import { type Config, type Store, open } from '../../../runtime/index.ts'
import { atEnd, memoryNode } from '../../support/node.ts'

const plugins = {
  auth: { embedded: 'trusted' },
  query: true,
  'event-stream': true,
  coordination: true,
} as const
const key = 'other/secret'

type Options = { readonly token?: undefined }

const CALLS: Readonly<Record<string, (db: Store, options: Options) => Promise<unknown>>> = {
  get: (db, options) => db.get(key, options),
  put: (db, options) => db.put(key, 1, options),
  putIf: (db, options) => db.putIf(key, 1, { condition: () => true, ...options }),
  txn: (db, options) => db.txn((tx) => tx.get(key), options),
  entries: (db, options) => db.entries({ prefix: 'other/', ...options }).toArray(),
  query: (db, options) => db.query({ prefix: 'other/', ...options }).toArray(),
  watch: (db, options) => db.watch({ prefix: 'other/', snapshot: true, ...options }).next(),
  mirror: (db, options) => db.mirror({ prefix: 'other/', ...options }),
  lock: (db, options) => db.lock('other', options),
  limit: (db, options) => db.limit('other', { limit: 1, window: 1, ...options }),
  'tokens.list': (db, options) => db.tokens.list(options),
  'cluster.snapshot': (db, options) => db.cluster.snapshot(options),
  'an adapter': (db) => keyvStore(db).get('k'),
}

async function storeOfPlugin(t: TestContext): Promise<Store> {
  const own = definePlugin({
    name: 'own',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ store }) => ({ store }),
  })
  const db = await memoryNode(t, { use: [own], plugins: { ...plugins, auth: true, own: true } } as Config)
  return db.plugin(own).store
}

const TRUSTED: Readonly<Record<string, (t: TestContext) => Promise<Store>>> = {
  'open()': (t) => memoryNode(t, { plugins }),
  'ctx.store': storeOfPlugin,
  thread: async (t) => {
    const db = await open({
      storage: 'memory',
      thread: true,
      log: { level: 'silent' },
      plugins,
    })
    atEnd(t, () => db.close())
    return db
  },
}

for (const [kind, start] of Object.entries(TRUSTED)) {
  test(`${kind}: token: undefined neither removes a token nor makes a trusted store`, async (t) => {
    const db = await start(t)
    await db.put(key, 'secret', { token: undefined })
    const grants = [{ prefix: 'own/', permissions: ['read', 'write'] }] as const
    const { token } = await db.tokens.create({ name: 'narrow', grants })
    const narrow = db.with({ token })
    const missing = db.with({ token: undefined })
    for (const [name, call] of Object.entries(CALLS)) {
      await assert.rejects(call(narrow, { token: undefined }), { code: 'FORBIDDEN' }, name)
      await assert.rejects(call(narrow.with({ token: undefined }), {}), { code: 'FORBIDDEN' }, name)
      await assert.rejects(call(missing, {}), { code: 'UNAUTHORIZED' }, name)
      await assert.rejects(call(missing.with({}), { token: undefined }), { code: 'UNAUTHORIZED' }, name)
    }
    await missing.with({ token }).put('own/a', 1)
    assert.equal(await db.with({ timeoutMs: undefined }).get(key), 'secret')
  })
}
