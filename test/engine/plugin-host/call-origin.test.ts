// What hooks are told about the maker of a call, and the options that `access` and `touches` get.

import assert from 'node:assert/strict'
import { describe, test, type TestContext } from 'node:test'
import {
  type CallRequest,
  type Context,
  definePlugin,
  type OperationCall,
  optionsSchema,
} from '../../../engine/plugin.ts'
import { type Config, connect } from '../../../runtime/index.ts'
import { apiOf } from '../../support/http-api.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { call, declared, pluginOf } from './surfaces.ts'

/** Starts a node on which the plugin `sample` notes what its hooks see of calls for the key `k`. */
async function observedNode(t: TestContext, hasAuth: boolean) {
  const origins = new Set<string>()
  const reportedCallers = new Set<string>()
  const contexts = new Map<string, Context>()
  const note = ({ caller, plugin, access }: CallRequest): void => {
    if (access.some(({ key }) => key === 'k')) origins.add(`${caller} ${plugin}`)
  }
  const operations = {
    save: declared({
      effect: 'write',
      access: [{ permission: 'write', key: 'k' }],
      run: ({ store }: OperationCall) => store.put('k', 1),
    }),
  }
  const setup = (ctx: Context): void => {
    contexts.set(ctx.name, ctx)
    ctx.hooks.authorize.tap(note)
    ctx.hooks.write.tap(note)
    ctx.hooks.read.tap((_, request) => note(request))
    ctx.telemetry.on(
      'call.finished',
      ({ caller, keys }) => void (keys === 'k' && reportedCallers.add(caller)),
    )
    ctx.routes.add({
      method: 'POST',
      path: '/by-hand',
      tag: 'Sample',
      permission: 'store',
      summary: 'Write a key',
      responses: { 200: { description: 'The result.', schema: { type: 'object' } } },
      handle: ({ store }) => store.with({ timeoutMs: 9000 }).put('k', 1),
    })
  }
  const other = pluginOf({}, 'other', { setup: (ctx: Context) => void contexts.set(ctx.name, ctx) })
  const node = await memoryNode(t, {
    use: [pluginOf(operations, 'sample', { setup }), other],
    plugins: { sample: true, other: true, auth: hasAuth, http: { port: 0 } },
  } as Config)
  const token = hasAuth ? (await node.plugin('auth').bootstrap()).token : undefined
  const originsOf = async (work: () => Promise<unknown>): Promise<string[]> => {
    origins.clear()
    reportedCallers.clear()
    await work()
    return [...origins]
  }
  return { node, token, contexts, originsOf, reportedCallers }
}

for (const hasAuth of [false, true]) {
  describe(`with auth ${hasAuth ? 'on' : 'off'}`, () => {
    test('hooks see the calls of routes as those of a client', async (t) => {
      const { node, token, originsOf, reportedCallers } = await observedNode(t, hasAuth)
      const api = apiOf(node)
      const headers = token === undefined ? {} : { authorization: `Bearer ${token}` }
      const requests: [method: string, path: string, body?: object][] = [
        ['PUT', '/kv/k', { value: 1 }],
        ['GET', '/kv/k'],
        ['GET', '/kv/k?consistency=eventual'],
        ['POST', '/save'],
        ['POST', '/by-hand'],
        ['DELETE', '/kv/k'],
      ]
      for (const [method, path, body] of requests) {
        const origins = await originsOf(async () => {
          const { status, text } = await api.call(method, `/api/v1${path}`, { body, headers })
          assert.equal(status, 200, text)
        })
        assert.deepEqual(origins, ['client undefined'], `${method} ${path}`)
        // The audit log's `via` and the metrics follow this event.
        assert.deepEqual([...reportedCallers], ['plugin'])
      }
    })

    test('only the calls of ctx.store carry the name of a plugin', async (t) => {
      const { node, token, contexts, originsOf } = await observedNode(t, hasAuth)
      const client = await connect(node.plugin('http').url!, { token })
      atEnd(t, () => client.close())
      const ctx = contexts.get('sample')!
      const stores = [
        [ctx.store, 'plugin sample'],
        [contexts.get('other')!.store, 'plugin other'],
        [ctx.applicationStore.with({ token }), 'application undefined'],
        [ctx.routes.store.with({ token }), 'client undefined'],
        [node.with({ token }), 'application undefined'],
        [client, 'client undefined'],
      ] as const
      for (const [store, expected] of stores) {
        const origins = await originsOf(async () => {
          await store.put('k', 1)
          await store.get('k')
          await store.txn(async (tx) => tx.put('k', (await tx.get<number>('k'))! + 1))
          await call(store, 'save')
        })
        assert.deepEqual(origins, [expected])
        for (const forged of [{ plugin: 'sample' }, { origin: { caller: 'plugin', plugin: 'sample' } }])
          await assert.rejects(store.put('k', 1, forged as never), { code: 'INVALID_OPTION' })
      }
    })
  })
}

test('access and touches get the options of the plugin, with their defaults', async (t) => {
  const touched: unknown[] = []
  const notes = definePlugin({
    name: 'notes',
    version: '1.0.0',
    apiVersion: 1,
    options: optionsSchema({
      type: 'object',
      properties: { prefix: { type: 'string', default: 'notes/' }, most: { type: 'integer', default: 3 } },
    }),
    setup() {},
    operations: (operation) => ({
      note: operation({
        summary: 'Take a note',
        input: { name: { type: 'string' } },
        effect: 'write',
        access: ({ name }, { prefix }) => [{ permission: 'write', key: prefix + name }],
        touches({ name }, options) {
          touched.push({ ...options })
          return [{ key: options.prefix + name }]
        },
        run: () => true,
      }),
    }),
  })
  const node = await memoryNode(t, {
    use: [notes],
    plugins: { notes: { prefix: 'a/' }, auth: true },
  } as Config)
  const noteWithGrant = async (prefix: string): Promise<unknown> => {
    const grants = [{ prefix, permissions: ['write' as const] }]
    const { token } = await node.plugin('auth').createToken({ name: 'ada', grants })
    return call(node, 'note', { name: 'x', token })
  }
  assert.equal(await noteWithGrant('a/'), true)
  assert.deepEqual(touched, [{ prefix: 'a/', most: 3 }])
  await assert.rejects(noteWithGrant('notes/'), { code: 'FORBIDDEN' })
})
