// `call.asPlugin` writes as the plugin in the name of the operation's caller, and a plugin's own store takes no token.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { ConcordError, type Context, type OperationCall } from '../../../engine/plugin.ts'
import { type Config, type Store, connect } from '../../../runtime/index.ts'
import { apiOf } from '../../support/http-api.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { call, declared, pluginOf } from './surfaces.ts'

const key = 'prod/limit'
const ADMIN_OF_KEY = [{ permission: 'admin', key }] as const
const TOKEN_REFUSED = { code: 'INVALID_OPTION', message: /call\.store.*call\.asPlugin/ }

type Run = (given: OperationCall) => Promise<unknown>
const put: Run = ({ asPlugin }) => asPlugin.put(key, 1)

/** Starts a node on which only the plugin `sample` may write `key`. Its operations call `run`. */
async function protectedNode(t: TestContext, run: Run, auth: object | boolean = true) {
  const control = { beforeWrite: async (): Promise<unknown> => undefined }
  let ctx!: Context
  const setup = (given: Context): void => {
    ctx = given
    ctx.hooks.authorize.tap((request) => {
      if (request.caller === 'plugin') return
      request.decidedBy = { plugin: ctx.name, key: 'frozen' }
      if (ctx.space.local.get('frozen') === true) throw new ConcordError('FORBIDDEN', 'approvals are frozen')
    })
    ctx.hooks.write.tap(async ({ plugin, writes }) => {
      if (!writes.some((write) => write.key === key)) return
      if (plugin !== ctx.name) throw new ConcordError('RULE_BROKEN', 'needs an approval')
      await control.beforeWrite()
    })
  }
  const operations = {
    approve: declared({ effect: 'write', access: ADMIN_OF_KEY, run }),
    approveAtOnce: declared({ effect: 'write', access: ADMIN_OF_KEY, isStoreOnly: true, run }),
    approveForMembers: declared({ effect: 'write', access: 'store', run }),
    approveForAll: declared({ effect: 'write', access: 'public', run }),
  }
  const node = await fileNode(t, await temporary(t), {
    use: [pluginOf(operations, 'sample', { setup })],
    plugins: { sample: true, auth, http: { port: 0 }, 'event-stream': true, 'audit-log': true },
  } as Config)
  const newToken = (...permissions: ('admin' | 'read' | 'write')[]) =>
    node.plugin('auth').createToken({ name: 'ada', grants: [{ prefix: 'prod/', permissions }] })
  return { node, ctx, control, newToken }
}

test('the history and the audit log name the caller, on every way in', async (t) => {
  const { node, newToken } = await protectedNode(t, put)
  const root = node.with({ token: (await node.plugin('auth').bootstrap()).token })
  const url = node.plugin('http').url!
  const ways: ((token: string) => Promise<unknown>)[] = [
    (token) => call(node, 'approve', { token }),
    (token) => call(node.with({ token }), 'approveAtOnce'),
    (token) => call(node, 'approveForMembers', { token }),
    (token) => call(node, 'approveForAll', { token }),
    (token) => apiOf(node).call('POST', '/api/v1/approve', { headers: { authorization: `Bearer ${token}` } }),
    async (token) => {
      const client = await connect(url, { token })
      atEnd(t, () => client.close())
      return call(client, 'approve')
    },
  ]
  const authors: string[] = []
  for (const approve of ways) {
    const { id, token } = await newToken('admin')
    await approve(token)
    authors.push(`token:${id}`)
  }
  const { changes } = await root.history({ key })
  const entries = await root.audit.query({ key }).toArray()
  assert.deepEqual(new Set(changes.map(({ actor }) => actor)), new Set(authors))
  assert.deepEqual(new Set(entries.map(({ user }) => user)), new Set(authors))
})

test('derived stores and transactions are the plugin too, but call.store is the caller', async (t) => {
  const { node, newToken } = await protectedNode(t, async ({ asPlugin, store }) => {
    await assert.rejects(store.put(key, 0), { code: 'RULE_BROKEN' })
    await asPlugin.with({ timeoutMs: 60_000 }).put(key, 1)
    await asPlugin.txn(async (tx) => tx.put(key, (await tx.get<number>(key))! + 1))
  })
  const { id, token } = await newToken('admin', 'read', 'write')
  const db = node.with({ token })
  await call(db, 'approve')
  assert.equal(await db.get(key), 2)
  const { changes } = await db.history({ key })
  assert.deepEqual(
    changes.map(({ actor }) => actor),
    [`token:${id}`, `token:${id}`],
  )
})

for (const operation of ['approve', 'approveAtOnce', 'approveForMembers']) {
  test(`${operation}: a write is not applied if the token is revoked on its way`, async (t) => {
    const { node, ctx, control, newToken } = await protectedNode(t, put)
    await node.plugin('auth').bootstrap()
    const { id, token } = await newToken('admin')
    control.beforeWrite = () => node.plugin('auth').revokeToken(id)
    await assert.rejects(call(node, operation, { token }), { code: 'UNAUTHORIZED' })
    assert.equal(await ctx.store.get(key), undefined)
  })
}

test("a write is not applied if a second plugin's hook refuses the caller on its way", async (t) => {
  const { node, ctx, control, newToken } = await protectedNode(t, put)
  const { token } = await newToken('admin')
  await ctx.space.put('frozen', false)
  control.beforeWrite = () => ctx.space.put('frozen', true)
  await assert.rejects(call(node, 'approve', { token }), { code: 'FORBIDDEN' })
  assert.equal(await ctx.store.get(key), undefined)
})

test("a write obeys the caller's guard, which the caller must be allowed to read", async (t) => {
  const { node, newToken } = await protectedNode(t, put)
  const { token } = await newToken('admin', 'read')
  for (const operation of ['approve', 'approveForAll']) {
    const guardedBy = (guardKey: string) =>
      call(node, operation, { token, guard: { key: guardKey, createRevision: 1 } })
    await assert.rejects(guardedBy('prod/lock'), { code: 'GUARD_FAILED' })
    await assert.rejects(guardedBy('secret'), { code: 'FORBIDDEN' })
  }
})

for (const auth of [{ embedded: 'trusted' }, false]) {
  test(`a plugin's own stores refuse a token with auth ${auth === false ? 'off' : 'on'}`, async (t) => {
    const refusesTokens = async (store: Store): Promise<void> => {
      for (const token of ['sk_concord_any', undefined]) {
        assert.throws(() => store.with({ token }), TOKEN_REFUSED)
        await assert.rejects(store.put(key, 0, { token }), TOKEN_REFUSED)
        await assert.rejects(store.entries({ token }).toArray(), TOKEN_REFUSED)
        await assert.rejects(
          store.txn((tx) => tx.put(key, 0), { token }),
          TOKEN_REFUSED,
        )
        await assert.rejects(store.publish('news', 0, { token }), TOKEN_REFUSED)
        await assert.rejects(call(store, 'approve', { token }), TOKEN_REFUSED)
      }
    }
    const run: Run = (given) => refusesTokens(given.asPlugin).then(() => put(given))
    const { node, ctx } = await protectedNode(t, run, auth)
    await refusesTokens(ctx.store)
    await assert.rejects(ctx.space.put('note', 1, { token: 'sk_concord_any' }), TOKEN_REFUSED)
    await assert.rejects(ctx.space.get('note', { token: undefined }), TOKEN_REFUSED)
    await call(node, 'approve')
    assert.equal(await node.get(key), 1)
  })
}
