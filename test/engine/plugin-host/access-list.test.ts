/** The permissions that a plugin demands: a malformed demand admits no caller, and `read` on a route means all keys. */
import assert from 'node:assert/strict'
import { PassThrough } from 'node:stream'
import { type TestContext, test } from 'node:test'
import type { Access, Context, OperationCall, PluginCommand } from '../../../engine/plugin.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { type Concord, type Config, connect } from '../../../runtime/index.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { apiOf } from '../../support/http-api.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'
import { all, call, declared, nodeWith, pluginOf } from './surfaces.ts'

const MALFORMED_LISTS: readonly (readonly [unknown[], RegExp])[] = [
  [['admin'], /\[0\]: found "admin"/],
  [[{ permission: 'read', key: 'a/1' }, undefined], /\[1\]: found undefined/],
  [[{ key: 'b/1' }], /\[0\]\.permission: found undefined/],
  [[{ permission: 'raed' }], /\[0\]\.permission: found "raed", expected read, write, delete, admin/],
  [[{ permission: 'token' }], /\[0\]\.permission: found "token"/],
  [[{ permission: 'read', keys: ['b/1'] }], /unknown field .*\[0\]\.keys/],
  [[{ permission: 'read', key: 7 }], /\[0\]\.key: found 7/],
  [[{ permission: 'read', prefix: null }], /\[0\]\.prefix: found null/],
  [[{ permission: 'read', key: 'a/1', prefix: 'b/' }], /\[0\]\.prefix: found "b\/".*not both/],
]
const MALFORMED: readonly (readonly [unknown, RegExp])[] = [
  [undefined, /found undefined, expected a list/],
  [{ permission: 'admin' }, /found an object, expected a list/],
  [Promise.resolve([{ permission: 'admin' }]), /found a promise.*cannot be async/],
  ...MALFORMED_LISTS,
]

interface Started {
  readonly db: Concord
  readonly ctx: Context
  /** A token that may read only the keys below `a/`. */
  readonly token: string
}

/** A node with access control, and a plugin with these operations and commands and the route `GET /report`. */
async function start(
  t: TestContext,
  operations: Readonly<Record<string, object>>,
  commands: readonly PluginCommand[] = [],
): Promise<Started> {
  let ctx!: Context
  const setup = (given: Context): void => {
    ctx = given
    ctx.routes.add({
      method: 'GET',
      path: '/report',
      permission: 'read',
      summary: 'Report on all keys',
      tag: 'Sample',
      responses: { 200: { description: 'The report.' } },
      handle: () => undefined,
    })
  }
  const use = [pluginOf(operations, 'sample', { setup, commands })]
  const plugins = { sample: true, auth: { embedded: 'trusted' }, http: { port: 0 } }
  const db = await memoryNode(t, { use, plugins } as Config)
  const grants = [{ prefix: 'a/', permissions: ['read' as const] }]
  return { db, ctx, token: (await db.tokens.create({ name: 'narrow', grants })).token }
}

/** Runs a plugin's command as the node does for the command line. */
function runCommand(db: Concord, name: string, token: string): Promise<unknown> {
  const node = (db as OpenNode)[CONTROL].forClients
  const { signal } = new AbortController()
  return node.runCommand(name, { store: node.with({ token }), token, arguments: {}, options: {}, signal })
}

test('a malformed demand refuses the call, wherever a plugin states it', async (t) => {
  let demand: unknown
  const access = (): Access[] => demand as Access[]
  const { db, ctx, token } = await start(
    t,
    {
      look: declared({ access, run: () => 'secret' }),
      follow: declared({
        access,
        stream: true,
        async *run() {
          yield 'secret'
        },
      }),
    },
    [
      {
        name: 'sample ask',
        summary: 'Ask for permissions',
        permission: 'public',
        run: (asked) => asked.authorize(access()).then(() => 'secret'),
      },
    ],
  )
  const client = await connect(db.plugin('http').url!, { token })
  atEnd(t, () => client.close())
  const ways = [
    () => call(db.with({ token }), 'look'),
    () => call(client, 'look'),
    () => all(call(client, 'follow') as unknown as AsyncIterable<unknown>),
    () => ctx.authorize('ask', access(), token),
    () => runCommand(db, 'sample ask', token),
  ]
  for (const [malformed, message] of MALFORMED) {
    demand = malformed
    for (const way of ways) await fails(way(), 'PLUGIN_INVALID', message)
  }
  for (demand of [
    [],
    [{ permission: 'read', key: 'a/1', prefix: undefined }],
    [{ permission: 'read', key: undefined, prefix: 'a/' }],
  ])
    for (const way of ways) await way()
  const { token: viewer } = await db.tokens.create({ name: 'viewer', roles: ['viewer'] })
  for (const keys of [{}, { key: 'b/1' }, { key: undefined }, { prefix: undefined }]) {
    demand = [{ permission: 'read', ...keys }]
    for (const way of ways) await fails(way(), 'FORBIDDEN')
    assert.equal(await call(db.with({ token: viewer }), 'look'), 'secret')
  }
})

test("a command with the permission 'store' needs a valid token", async (t) => {
  const command = { name: 'sample show', summary: 'Show', permission: 'store', run: () => 'secret' } as const
  const { db, token } = await start(t, {}, [command])
  assert.equal(await runCommand(db, 'sample show', token), 'secret')
  await fails(runCommand(db, 'sample show', ''), 'UNAUTHORIZED')
})

test("the stream of a command with the permission 'store' ends when the token is revoked", async (t) => {
  const run = () => new PassThrough({ objectMode: true })
  const { db, token } = await start(t, {}, [
    { name: 'sample tail', summary: 'Tail', permission: 'store', run },
  ])
  const records = (await runCommand(db, 'sample tail', token)) as AsyncIterable<unknown>
  const ended = fails(all(records), 'UNAUTHORIZED')
  await db.plugin('auth').revokeToken(token)
  await ended
})

test('an async access function is refused without access control too, even if it rejects', async (t) => {
  const db = await nodeWith(t, { look: declared({ access: () => Promise.reject(new Error('too late')) }) })
  await fails(
    call(db, 'look'),
    'PLUGIN_INVALID',
    /^plugin "sample": operations\.look\.access: found a promise/,
  )
})

test('a malformed static list refuses the plugin', () => {
  for (const [access, message] of MALFORMED_LISTS)
    assert.throws(() => pluginOf({ look: declared({ access }) }), { code: 'PLUGIN_INVALID', message })
})

test('call.mayRead and call.afterReadHooks need a key or a prefix', async (t) => {
  let given: unknown
  const { db, token } = await start(t, {
    ask: declared({ access: 'store', run: (asked: OperationCall) => asked.mayRead(given as never) }),
    show: declared({ access: 'store', run: (asked: OperationCall) => asked.afterReadHooks(given as never) }),
  })
  const ask = (keys: unknown, name = 'ask'): Promise<unknown> => {
    given = keys
    return call(db.with({ token }), name)
  }
  for (const keys of [
    undefined,
    'b/1',
    {},
    { key: undefined },
    { keys: ['b/1'] },
    { key: 'a/1', prefix: 'b/' },
  ])
    await fails(ask(keys), 'PLUGIN_INVALID', /call\.mayRead/)
  await fails(ask({ revision: 1, value: 'secret' }, 'show'), 'PLUGIN_INVALID', /key: found undefined/)
  assert.equal(await ask({ key: 'a/1', value: 1, revision: 1 }), true)
  assert.equal(await ask({ prefix: 'a/' }), true)
  assert.equal(await ask({ key: 'b/1' }), false)
  assert.equal(await ask({ prefix: '' }), false)
})

test('ctx.authorize demands a whole prefix, also under the name "entries"', async (t) => {
  const { ctx, token } = await start(t, {})
  await fails(ctx.authorize('entries', [{ permission: 'read', prefix: '' }], token), 'FORBIDDEN')
  await ctx.authorize('entries', [{ permission: 'read', prefix: 'a/' }], token)
})

test('a route or command with the permission read needs it on all keys, but the status does not', async (t) => {
  const report = {
    name: 'sample report',
    summary: 'Report',
    permission: 'read',
    run: () => 'secret',
  } as const
  const { db, token } = await start(t, {}, [report])
  const { token: viewer } = await db.tokens.create({ name: 'viewer', roles: ['viewer'] })
  const api = apiOf(db)
  const statusOf = async (path: string, by: string): Promise<number> =>
    (await api.call('GET', `/api/v1${path}`, { headers: { authorization: `Bearer ${by}` } })).status
  assert.deepEqual([await statusOf('/report', token), await statusOf('/report', viewer)], [403, 200])
  await fails(runCommand(db, 'sample report', token), 'FORBIDDEN', /may not read all keys/)
  assert.equal(await runCommand(db, 'sample report', viewer), 'secret')
  assert.equal(await statusOf('/status', token), 200)
})
