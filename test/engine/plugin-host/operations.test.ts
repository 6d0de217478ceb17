// An operation is declared once, and is the same on every surface: in the process, through `connect()` by
// directory and by URL, over HTTP and as a verb of the command line. All surfaces refuse the same input.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Concord, ConcordError } from '../../../runtime/index.ts'
import { GUARD_IN_BODY } from '../../../engine/plugin-host/operations/operation-guard.ts'
import { orders } from '../../support/fixtures/operations/orders.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { rejection } from '../../support/outcome.ts'
import { type Surfaces, all, call, surfaces } from './surfaces.ts'

const module = new URL('../../support/fixtures/operations/orders.ts', import.meta.url)
const definition = orders as unknown as AnyDefinition

const storesOf = ({ db, byDirectory, byUrl }: Surfaces): unknown[] => [db, byDirectory, byUrl]

test('an operation on every surface', async (t) => {
  const at = await surfaces(t, module, definition)
  const { db, api, concord } = at

  await t.test('takes the same input and gives the same result', async () => {
    const input = {
      item: 'tea',
      size: 'large',
      keepFor: 90,
      labels: ['a', 'b'],
      isGift: true,
      note: { at: new Date(0), none: null },
    }
    const placed = { ...input, count: 1 }
    const json = { ...placed, note: { at: { $date: '1970-01-01T00:00:00.000Z' }, none: null } }
    let revision = 0
    for (const store of storesOf(at)) {
      assert.deepEqual(await call(store, 'orders.place', input), { placed, revision: ++revision })
      assert.deepEqual(await call(store, 'orders.find', { item: 'tea' }), placed)
    }
    const posted = await api.call('POST', '/api/v1/orders/place', { body: { ...input, note: json.note } })
    assert.deepEqual(posted.body, { status: 'ok', data: { placed: json, revision: ++revision } })
    const got = await api.call('GET', '/api/v1/orders/find?item=tea')
    assert.deepEqual(got.body, { status: 'ok', data: json })
    const flags = ['--size', 'large', '--keep-for', '90s', '--labels', 'a,b', '--is-gift']
    const typed = await concord(['orders', 'place', 'tea', ...flags, '--note', JSON.stringify(json.note)])
    assert.deepEqual([typed.code, typed.stderr], [0, ''])
    assert.deepEqual(JSON.parse(typed.stdout), { placed: json, revision: ++revision })
    assert.deepEqual(JSON.parse((await concord(['orders', 'find', 'tea'])).stdout), json)
    assert.deepEqual(await db.get('orders/tea'), placed)
  })

  await t.test('accepts null as a value, but not for a field that is left out', async () => {
    const input = { item: 'null', note: null }
    for (const store of storesOf(at)) {
      const { placed } = (await call(store, 'orders.place', input)) as { readonly placed: object }
      assert.deepEqual(placed, { ...input, count: 1 })
      const error = await rejection(call(store, 'orders.place', { item: 'null', count: null }))
      assert.match(error.message, /^orders\.place: count: found null, expected a whole number from 1 to 10$/)
    }
    const { body } = await api.call('POST', '/api/v1/orders/place', { body: input })
    assert.equal(body.data.placed.note, null)
    const typed = await concord(['orders', 'place', 'null', '--note', 'null'])
    assert.equal(JSON.parse(typed.stdout).placed.note, null)
  })

  await t.test('accepts durations, and flags that are on by default, from a command line', async () => {
    const wait = async (...args: string[]) => JSON.parse((await concord(['wait', ...args])).stdout) as object
    assert.deepEqual(await wait('5m'), { until: 300, isSure: true })
    assert.deepEqual(await wait('1.5', '--is-sure', 'false'), { until: 1.5, isSure: false })
    const wrong = await concord(['wait', 'soon'])
    assert.deepEqual([wrong.code, /until: found .*, expected seconds/.test(wrong.stderr)], [2, true])
  })

  await t.test('refuses missing, wrong and misspelt fields, and names them', async () => {
    const wrong: readonly [object, RegExp, readonly string[]][] = [
      [{}, /item/, []],
      [{ item: '' }, /item/, ['']],
      [{ item: 'tea', count: 11 }, /count/, ['tea', '--count', '11']],
      [{ item: 'tea', count: 1.5 }, /count/, ['tea', '--count', '1.5']],
      [{ item: 'tea', size: 'huge' }, /size.*small, large/, ['tea', '--size', 'huge']],
      [{ item: 'tea', keepFor: 0 }, /keep-?for/i, ['tea', '--keep-for', '0']],
      [{ item: 'tea', cuont: 1 }, /cuont/, ['tea', '--cuont', '1']],
    ]
    for (const [input, named, args] of wrong) {
      for (const store of storesOf(at)) {
        const error = (await rejection(call(store, 'orders.place', input))) as ConcordError
        assert.deepEqual([error.code, error.outcome], ['INVALID_ARGUMENT', 'not-applied'])
        assert.match(error.message, named)
      }
      const answer = await api.call('POST', '/api/v1/orders/place', { body: input })
      assert.equal(answer.status, 400)
      assert.match(answer.body.error.message, named)
      const typed = await concord(['orders', 'place', ...args])
      assert.equal(typed.code, 2, typed.stderr)
      assert.match(typed.stderr, named)
    }
    for (const store of storesOf(at)) {
      for (const input of ['tea', ['tea'], null]) {
        const error = await rejection(call(store, 'orders.place', input))
        assert.match(error.message, /^orders\.place: found .*, expected an object$/)
      }
      const hidden = JSON.parse('{ "__proto__": { "item": "tea" } }') as object
      assert.match((await rejection(call(store, 'orders.place', hidden))).message, /found "__proto__"/)
    }
    assert.equal((await api.call('GET', '/api/v1/orders/find?itme=tea')).status, 400)
    assert.equal(await db.get('orders/tea').then((order) => (order as { count: number }).count), 1)
  })

  await t.test('is in the API document, with the schema that validates its input', () => {
    const { paths } = api.document as unknown as Record<string, Record<string, Record<string, never>>>
    const place = paths!['/api/v1/orders/place']!['post'] as unknown as {
      readonly summary: string
      readonly parameters: readonly { readonly name: string }[]
      readonly requestBody: { readonly content: { 'application/json': { schema: object } } }
    }
    assert.equal(place.summary, 'Place an order')
    assert.deepEqual(
      place.parameters.map(({ name }) => name),
      ['timeout_ms', 'consistency', 'forward', 'Idempotency-Key'],
    )
    assert.deepEqual(place.requestBody.content['application/json'].schema, {
      type: 'object',
      additionalProperties: false,
      properties: {
        item: { type: 'string', minLength: 1, description: 'What is wanted.' },
        count: { type: 'integer', minimum: 1, maximum: 10, default: 1 },
        size: { type: 'string', enum: ['small', 'large'] },
        keepFor: { type: ['number', 'null'], exclusiveMinimum: 0, maximum: 3_155_760_000 },
        labels: { type: 'array', items: { type: 'string' } },
        isGift: { type: 'boolean' },
        note: {},
        guard: GUARD_IN_BODY,
      },
      required: ['item'],
    })
    const list = paths!['/api/v1/orders/list']!['get'] as unknown as {
      readonly responses: Record<string, { readonly content: object }>
    }
    assert.deepEqual(Object.keys(list.responses['200']!.content), ['application/x-ndjson'])
  })

  await t.test('with a request id, a second call changes nothing', async () => {
    const first = { revision: 0 }
    for (const store of storesOf(at)) {
      const input = { item: 'once', requestId: 'order-1' }
      const { revision } = (await call(store, 'orders.place', input)) as { readonly revision: number }
      first.revision ||= revision
      assert.equal(revision, first.revision)
      const error = (await rejection(call(store, 'peek', { key: 'k', requestId: 'x' }))) as ConcordError
      assert.deepEqual([error.code, error.details?.['option']], ['INVALID_OPTION', 'requestId'])
    }
    const sent = { body: { item: 'once' }, headers: { 'idempotency-key': 'order-1' } }
    const { body } = await api.call('POST', '/api/v1/orders/place', sent)
    assert.equal(body.data.revision, first.revision)
    const typed = await concord(['orders', 'place', 'once', '--request-id', 'order-1'])
    assert.equal(JSON.parse(typed.stdout).revision, first.revision)
    assert.equal((await concord(['peek', 'k', '--request-id', 'x'])).code, 2)
  })
})

test('with auth on, an operation needs the same permission on every surface', async (t) => {
  const plugins = { auth: { embedded: 'token' } }
  let admin = ''
  const first = async (store: Concord) => (admin = (await store.plugin('auth').bootstrap()).token)
  const { db, api, byDirectory, byUrl, concord } = await surfaces(t, module, definition, plugins, first)
  const tokenFor = async (name: string, permission: 'read' | 'write', prefix: string) =>
    (await db.tokens.create({ name, grants: [{ prefix, permissions: [permission] }], token: admin })).token
  const reader = await tokenFor('reader', 'read', 'orders/')
  const writer = await tokenFor('writer', 'write', 'orders/tea')
  await db.with({ token: admin }).put('orders/tea', 'hot')

  /** The result of a call on every surface: a single code if all surfaces agree. */
  async function outcome(name: string, input: Record<string, string>, token = ''): Promise<string> {
    const codes = new Set<string>()
    for (const store of [db, byDirectory, byUrl] as Concord[]) {
      const called = call(store.with({ token }), name, input)
      codes.add(
        await called.then(
          () => 'OK',
          (error: ConcordError) => error.code,
        ),
      )
    }
    const isWrite = name === 'orders.place'
    const path = `/api/v1/${name.replace('.', '/')}`
    const headers: Record<string, string> = token === '' ? {} : { authorization: `Bearer ${token}` }
    const answer = isWrite
      ? await api.call('POST', path, { body: input, headers })
      : await api.call('GET', `${path}?${new URLSearchParams(input).toString()}`, { headers })
    codes.add(answer.body.error?.code ?? 'OK')
    assert.equal(answer.status, { OK: 200, UNAUTHORIZED: 401, FORBIDDEN: 403 }[[...codes][0]!])
    const typed = await concord([...name.split('.'), ...Object.values(input)], {
      // The command refuses an empty variable. Undefined removes the admin's token from the environment.
      env: { CONCORD_TOKEN: token === '' ? (undefined as never) : token },
    })
    codes.add(typed.code === 0 ? 'OK' : typed.stderr.split(':', 1)[0]!)
    assert.equal(typed.code, codes.has('OK') ? 0 : 4, typed.stderr)
    return [...codes].join(', ')
  }

  await t.test('from a list', async () => {
    assert.equal(await outcome('orders.find', { item: 'tea' }), 'UNAUTHORIZED')
    assert.equal(await outcome('orders.find', { item: 'tea' }, writer), 'FORBIDDEN')
    assert.equal(await outcome('orders.find', { item: 'tea' }, reader), 'OK')
  })

  await t.test('from a function of the input', async () => {
    assert.equal(await outcome('orders.place', { item: 'tea' }), 'UNAUTHORIZED')
    assert.equal(await outcome('orders.place', { item: 'tea' }, reader), 'FORBIDDEN')
    assert.equal(await outcome('orders.place', { item: 'milk' }, writer), 'FORBIDDEN')
    assert.equal(await outcome('orders.place', { item: 'tea' }, writer), 'OK')
  })

  await t.test('from its calls of the store', async () => {
    assert.equal(await outcome('peek', { key: 'orders/tea' }), 'UNAUTHORIZED')
    assert.equal(await outcome('peek', { key: 'secrets/1' }, reader), 'FORBIDDEN')
    assert.equal(await outcome('peek', { key: 'orders/tea' }, reader), 'OK')
  })

  await t.test('a public operation needs no token', async () => {
    assert.equal(await outcome('about', {}), 'OK')
  })

  await t.test('before the first record of a stream', async () => {
    const list = (store: unknown) => call(store, 'orders.list') as unknown as AsyncIterable<unknown>
    for (const store of [db, byDirectory, byUrl] as Concord[]) {
      const refused = (await rejection(all(list(store.with({ token: '' }))))) as ConcordError
      assert.equal(refused.code, 'UNAUTHORIZED')
      assert.equal((await all(list(store.with({ token: reader })))).length, 1)
    }
    assert.equal((await api.call('GET', '/api/v1/orders/list')).status, 401)
    const headers = { authorization: `Bearer ${writer}` }
    assert.equal((await api.call('GET', '/api/v1/orders/list', { headers })).status, 403)
    const typed = await concord(['orders', 'list'], { env: { CONCORD_TOKEN: writer } })
    assert.deepEqual([typed.code, typed.stdout], [4, ''])
  })
})
