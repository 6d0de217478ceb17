// `'store'` demands a valid token, because the plugin's code can reveal its space without a call of the store.

import assert from 'node:assert/strict'
import { PassThrough } from 'node:stream'
import { type TestContext, test } from 'node:test'
import { answer, definePlugin, operation } from '../../../engine/plugin.ts'
import { type Config, type Store, connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { all, call } from '../../engine/plugin-host/surfaces.ts'
import { atEnd, memoryNode } from '../../support/node.ts'

const READ = { summary: 'a test', access: 'store', effect: 'read' } as const

const notes = definePlugin({
  name: 'notes',
  version: '1.0.0',
  apiVersion: 1,
  operations: {
    note: operation({ ...READ, run: ({ space }) => space.get('note') }),
    localNote: operation({ ...READ, run: ({ space }) => space.local.get('note') }),
    noteOfWriter: operation({
      ...READ,
      effect: 'write',
      touches: () => [{ space: 'notes', key: 'note', isRead: true }],
      run: ({ space }) => space.get('note'),
    }),
    noteStream: operation({ ...READ, stream: true, run: ({ space }) => space.scan() }),
    decoded: operation({
      ...READ,
      run: (called) => called.afterReadHooks({ key: 'private', revision: 1, value: 'secret' }),
    }),
  },
  setup(ctx) {
    ctx.routes.add({
      method: 'GET',
      path: '/own-note',
      permission: 'store',
      summary: 'The note',
      tag: 'Notes',
      responses: { 200: { description: 'The note.' } },
      handle: () => ctx.space.get('note'),
    })
    ctx.routes.add({
      method: 'GET',
      path: '/own-feed',
      permission: 'store',
      summary: 'A stream without an end',
      tag: 'Notes',
      responses: { 200: { description: 'The notes.' } },
      handle() {
        const body = new PassThrough()
        body.write('secret')
        return answer({ raw: { type: 'text/plain', body } })
      },
    })
    return { write: () => ctx.space.put('note', 'secret') }
  },
})

const configWith = (more: object = {}): Config =>
  ({ use: [notes], plugins: { notes: true, auth: { embedded: 'trusted' }, ...more } }) as Config

test('a caller needs a valid token, but no permission', async (t) => {
  const db = await memoryNode(t, configWith({ http: { port: 0 } }))
  await db.plugin(notes).write()
  const { token } = await db.tokens.create({ name: 'none', grants: [] })
  const { id, token: revoked } = await db.tokens.create({ name: 'revoked', grants: [] })
  await db.tokens.revoke({ id })
  const url = db.plugin('http').url!
  const client = await connect(url, { token })
  atEnd(t, () => client.close())

  const callsOf = (store: Store): (() => Promise<unknown>)[] => [
    () => call(store, 'note'),
    () => call(store, 'localNote'),
    () => call(store, 'noteOfWriter'),
    () => all(call(store, 'noteStream') as unknown as AsyncIterable<unknown>),
  ]
  for (const store of [db, client]) {
    for (const read of callsOf(store.with({ token }))) assert.match(JSON.stringify(await read()), /secret/)
    for (const read of callsOf(store.with({ token: revoked })))
      await assert.rejects(read(), { code: 'UNAUTHORIZED' })
    await assert.rejects(call(store.with({ token }), 'decoded'), { code: 'FORBIDDEN' })
  }
  for (const path of ['note', 'local-note', 'note-stream', 'own-note']) {
    const statusWith = async (headers: Record<string, string>): Promise<number> => {
      const response = await fetch(`${url}/api/v1/${path}`, { headers })
      await response.arrayBuffer()
      return response.status
    }
    const callers = [{}, { 'x-api-key': revoked }, { 'x-api-key': token }]
    assert.deepEqual(await Promise.all(callers.map(statusWith)), [401, 401, 200], path)
  }
})

test("a route's own stream ends when the token is revoked", async (t) => {
  const db = await memoryNode(t, configWith({ http: { port: 0 } }))
  const { id, token } = await db.tokens.create({ name: 'none', grants: [] })
  const headers = { 'x-api-key': token }
  const response = await fetch(`${db.plugin('http').url}/api/v1/own-feed`, { headers })
  assert.equal(response.status, 200)
  await db.tokens.revoke({ id })
  await assert.rejects(response.text())
})

async function followerWithToken(t: TestContext) {
  const cluster = await testCluster({ config: configWith() })
  t.after(() => cluster.close())
  const { name, db } = await cluster.leader()
  const follower = cluster.nodes.find((node) => node.name !== name)!
  await db.plugin(notes).write()
  const { id, token } = await db.tokens.create({ name: 'none', grants: [] })
  const store = follower.db.with({ token })
  await call(store, 'note')
  return { cluster, db, follower, id, store }
}

test('the check costs a follower no round trip', async (t) => {
  const { cluster, follower, store } = await followerWithToken(t)
  cluster.partition([follower.name])
  assert.equal(await call(store, 'localNote'), 'secret')
})

test('a follower that has not seen a revocation yet reads nothing for the token', async (t) => {
  const { cluster, db, follower, id, store } = await followerWithToken(t)
  cluster.partition([follower.name])
  await db.tokens.revoke({ id })
  cluster.heal()
  const calls = [call(store, 'note'), call(store, 'noteOfWriter')]
  await Promise.all(calls.map((result) => assert.rejects(result, { code: 'UNAUTHORIZED' })))
})
