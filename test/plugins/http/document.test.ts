// The OpenAPI document is generated from the routes, and correct: every example in it is executed.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { definePlugin, operation as declare, type Route } from '../../../engine/plugin.ts'
import { bulkRoutes } from '../../../plugins/http/routes/bulk-routes.ts'
import { clusterRoutes } from '../../../plugins/http/routes/cluster-routes.ts'
import { docsRoutes } from '../../../plugins/http/openapi/docs-routes.ts'
import { kvRoutes } from '../../../plugins/http/routes/kv-routes.ts'
import { listRoute } from '../../../plugins/http/routes/list-route.ts'
import { pathOf } from '../../../plugins/http/openapi/openapi.ts'
import { probeRoutes } from '../../../plugins/http/routes/probe-routes.ts'
import { txnRoute } from '../../../plugins/http/routes/txn-route.ts'
import { connectRoute } from '../../../plugins/http/server/upgrade.ts'
import { type Api, api, type Sent } from '../../support/http-api.ts'

const vitals = { status: () => Promise.resolve(undefined), isDraining: false }
const routes: readonly Route[] = [
  ...kvRoutes,
  listRoute,
  ...bulkRoutes,
  txnRoute,
  ...clusterRoutes,
  connectRoute,
  ...probeRoutes(vitals, () => 0),
  ...docsRoutes(() => '{}', true),
]

async function execute({ call }: Api, route: Route): Promise<void> {
  for (const { summary, params = {}, query = {}, headers = {}, body, status = 200 } of route.examples ?? []) {
    const path = pathOf(route).replaceAll(/\{(\w+)\}/g, (_, name: string) =>
      encodeURIComponent(params[name]!),
    )
    const search = new URLSearchParams(
      Object.entries(query).map(([name, value]): [string, string] => [name, String(value)]),
    )
    const sent: Sent = { headers, ...(body !== undefined && { body }) }
    const answer = await call(route.method, search.size === 0 ? path : `${path}?${search.toString()}`, sent)
    assert.equal(answer.status, status, `${route.method} ${path}, "${summary}": ${answer.text}`)
  }
}

describe('the OpenAPI document', () => {
  test('describes every route, with its permission', async (t) => {
    const { document } = await api(t)
    assert.equal(document.openapi, '3.1.0')
    const said = Object.entries(document.paths).flatMap(([path, item]) =>
      Object.entries(item).map(
        ([method, { 'x-permission': may }]) => `${method.toUpperCase()} ${path} ${may}`,
      ),
    )
    const served = routes.map((route) => `${route.method} ${pathOf(route)} ${route.permission}`)
    assert.deepEqual(said.sort(), served.sort())
  })

  test('has examples, and each of them returns what it says', async (t) => {
    const node = await api(t)
    const writesFirst = [...routes].sort((a, b) => place(a) - place(b))
    for (const route of writesFirst) await execute(node, route)
    const shown = routes.filter(({ examples = [] }) => examples.length > 0)
    assert.ok(shown.length > 20, `${shown.length} routes have examples`)
  })

  test('is served at both paths, and its own responses conform to it', async (t) => {
    const { call, document, url } = await api(t)
    for (const path of ['/api/v1/openapi.json', '/openapi.json']) {
      const { servers, ...body } = (await call('GET', path)).body
      assert.deepEqual({ servers: [{ url: '/' }], ...body }, document)
      // Relative to the document, so that it is right below any path.
      for (const below of [url, `${url}/store`])
        assert.equal(new URL(servers[0].url, below + path).href, `${below}/`)
    }
  })

  test('has a unique operation id for each route', async (t) => {
    const { document } = await api(t)
    const ids = Object.values(document.paths).flatMap((item) =>
      Object.values(item).map((operation) => (operation as unknown as { operationId: string }).operationId),
    )
    assert.equal(new Set(ids).size, ids.length)
  })
})

/** Orders routes so that data exists before it is read, and is removed last. */
const place = ({ method }: Route): number => ['PUT', 'POST', 'GET', 'PATCH', 'DELETE'].indexOf(method)

describe('a plugin that offers routes', () => {
  const shelf = definePlugin({
    name: 'shelf',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.routes.add({
        method: 'GET',
        path: '/shelf/:id',
        tag: 'Shelf',
        permission: 'public',
        summary: 'A book',
        params: {
          type: 'object',
          properties: { id: { type: 'string', pattern: '^[0-9]+$' } },
          required: ['id'],
        },
        responses: { 200: { description: 'The book.', schema: { type: 'object' } } },
        handle: ({ params }) => ({ book: params['id'] }),
      })
    },
  })
  const config = { use: [shelf], plugins: { shelf: true } } as never

  test('has them served, validated by their schemas, and described', async (t) => {
    const { call, document } = await api(t, {}, config)
    assert.deepEqual((await call('GET', '/api/v1/shelf/7')).body, { status: 'ok', data: { book: '7' } })
    assert.equal((await call('GET', '/api/v1/shelf/x')).status, 400)
    assert.ok(document.paths['/api/v1/shelf/{id}'])
  })

  test('by operations without a declared result responds as documented', async (t) => {
    const declared = { summary: 'for a test', access: 'public', effect: 'write', touches: () => [] } as const
    const till = definePlugin({
      name: 'till',
      version: '1.0.0',
      apiVersion: 1,
      operations: {
        'till.sum': declare({ ...declared, run: () => ({ sum: 7 }) }),
        'till.open': declare({ ...declared, run: () => undefined }),
      },
      setup() {},
    })
    const { call } = await api(t, {}, { use: [till], plugins: { till: true } } as never)
    assert.equal((await call('POST', '/api/v1/till/sum')).text, '{"status":"ok","data":{"sum":7}}')
    assert.equal((await call('POST', '/api/v1/till/open')).text, '{"status":"ok"}')
  })

  test('and is off has none, and neither has the document', async (t) => {
    const { call, document } = await api(t)
    assert.equal((await call('GET', '/api/v1/shelf/7')).status, 404)
    assert.equal(document.paths['/api/v1/shelf/{id}'], undefined)
  })

  test('without a permission does not start', async (t) => {
    const open = definePlugin({
      name: 'open-door',
      version: '1.0.0',
      apiVersion: 1,
      setup(ctx) {
        ctx.routes.add({
          method: 'GET',
          path: '/x',
          tag: 'x',
          summary: 'x',
          responses: {},
          handle: () => 1,
        } as never)
      },
    })
    const started = api(t, {}, { use: [open], plugins: { 'open-door': true } } as never)
    await assert.rejects(started, {
      code: 'PLUGIN_INVALID',
      message: /route GET \/x: permission: found undefined, expected/,
    })
  })

  test('for an unknown operation does not start', async (t) => {
    const shop = definePlugin({
      name: 'shop',
      version: '1.0.0',
      apiVersion: 1,
      setup(ctx) {
        ctx.routes.add({ ...listRoute, path: '/shop', operation: 'shop.list' })
      },
    })
    const started = api(t, {}, { use: [shop], plugins: { shop: true } } as never)
    await assert.rejects(started, {
      code: 'PLUGIN_INVALID',
      message: /route GET \/shop: operation: found "shop.list", expected the name of one of its operations/,
    })
  })

  test('with the method and path of another route does not start', async (t) => {
    const twice = definePlugin({
      name: 'twice',
      version: '1.0.0',
      apiVersion: 1,
      setup(ctx) {
        ctx.routes.add({ ...listRoute, handle: () => 'mine' })
      },
    })
    const started = api(t, {}, { use: [twice], plugins: { twice: true } } as never)
    await assert.rejects(started, {
      code: 'PLUGIN_INVALID',
      message: /route GET \/kv exists already, in plugin "http"/,
    })
  })
})
