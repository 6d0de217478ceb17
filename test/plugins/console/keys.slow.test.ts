/** The node's half of the Keys view: folders, the search, the caller's rights, and the save of an edit. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { definePlugin, toJson, type Value } from '../../../engine/plugin.ts'
import type { Grant } from '../../../plugins/auth/policy.ts'
import type { NameList } from '../../../plugins/console/keys-api.ts'
import { api } from '../../support/http-api.ts'

type Query = Readonly<Record<string, string | number>>

const byBytes = (a: string, b: string): number => Buffer.compare(Buffer.from(a), Buffer.from(b))

test('the routes of the Keys view', async (t) => {
  const seen = { values: 0, keys: 0 }
  const counter = definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    setup({ hooks }) {
      hooks.read.tap((value) => (seen.values++, value))
      hooks.authorize.tap((request) => {
        const { visible } = request
        if (request.operation === 'entries')
          request.visible = (key) => (seen.keys++, visible?.(key) !== false)
      })
    },
  })
  const plugins = { console: true, auth: { embedded: 'trusted' }, counter: true } as const
  const { db, call } = await api(t, {}, { use: [counter], plugins })
  const tokenWith = async (...grants: Grant[]): Promise<string> =>
    (await db.tokens.create({ name: 'a', grants })).token
  const reader = (...prefixes: string[]): Promise<string> =>
    tokenWith(...prefixes.map((prefix): Grant => ({ prefix, permissions: ['read'] })))
  const editor = await tokenWith({ prefix: '*', permissions: ['read', 'write'] })
  const ask = (method: string, path: string, token: string, body?: object) =>
    call(method, `/api/v1/console/${path}`, { headers: { 'x-api-key': token }, body })
  const list = (query: Query, token = editor) =>
    ask('GET', `keys?${new URLSearchParams(query as Record<string, string>).toString()}`, token)
  const putAll = (keys: readonly string[]) => db.putMany(keys.map((key) => ({ key, value: 1 })))

  /** Follows `next` to the end. A folder is in brackets. */
  async function names(query: Query, token?: string): Promise<string[]> {
    const all: string[] = []
    for (let start = {}; ;) {
      const { items, next } = (await list({ ...query, ...start }, token)).body.data as NameList
      all.push(...items.map(({ name, isFolder }) => (isFolder ? `[${name}]` : name)))
      if (next === null) return all
      start = { after: next }
    }
  }

  await t.test('pages and steps of any size list exactly the readable names', async () => {
    const text = (maxLength: number) =>
      fc.string({ unit: fc.constantFrom('a', 'A', '/', ':', '0', ';', '.', '\uffff', '😀'), maxLength })
    const keys = [
      ...new Set((await fc.sample(text(4), { seed: 1, numRuns: 150 })).map((key) => `m${key}`)),
    ].sort(byBytes)
    await putAll(keys)
    const grants = fc.array(text(2), { minLength: 1, maxLength: 4 })
    const check = async (granted: string[], limit: number): Promise<void> => {
      const token = await reader(...granted.map((prefix) => `m${prefix}`))
      for (const prefix of ['m', `m${granted[0]!}`]) {
        const readable = keys.filter(
          (key) => key.startsWith(prefix) && granted.some((one) => key.startsWith(`m${one}`)),
        )
        const level = readable.map((key) => {
          const folder = /^.*?[/:]/.exec(key.slice(prefix.length))
          return folder === null ? key : `[${prefix}${folder[0]}]`
        })
        assert.deepEqual(await names({ prefix, limit }, token), [...new Set(level)])
        assert.deepEqual(
          await names({ prefix, limit, search: 'a', examine: 20 }, token),
          readable.filter((key) => /a/i.test(key)),
        )
      }
    }
    await fc.assert(fc.property(grants, fc.integer({ min: 1, max: 8 }), check), { seed: 1, numRuns: 12 })
    await db.deleteMany(keys)
  })

  await putAll(Array.from({ length: 500 }, (_, at) => `cache/${at}`))
  await putAll(['session:1', 'tenants/a/New-Checkout', 'tenants/b/new-checkout', 'top', 'Ü(.*)'])

  await t.test('a listing reads one key for each folder, and no value', async () => {
    Object.assign(seen, { values: 0, keys: 0 })
    assert.deepEqual(await names({}), ['[cache/]', '[session:]', '[tenants/]', 'top', 'Ü(.*)'])
    assert.deepEqual(seen, { values: 0, keys: 5 })
  })

  await t.test('a search is for plain text in any case, in bounded steps, and reads no value', async () => {
    seen.values = 0
    assert.deepEqual(await names({ search: 'w-CHECK' }), ['tenants/a/New-Checkout', 'tenants/b/new-checkout'])
    for (const search of ['ü', '.*', '(']) assert.deepEqual(await names({ search }), ['Ü(.*)'])
    const { body } = await list({ search: 'checkout', examine: 3 })
    assert.deepEqual(body.data, { items: [], next: 'cache/10', examined: 3 })
    assert.equal(seen.values, 0)
    assert.match((await list({ search: 'a'.repeat(1025) })).body.error.message, /search.*at most 1024/)
  })

  await t.test('a narrow token begins at its prefixes, and learns nothing of other keys', async () => {
    const token = await reader('tenants/b/', 'empty/')
    seen.keys = 0
    assert.deepEqual(await names({}, token), ['[tenants/]'])
    assert.deepEqual(await names({ prefix: 'tenants/' }, token), ['[tenants/b/]'])
    const { body } = await list({ search: 'cache', examine: 1 }, token)
    assert.deepEqual(body.data, { items: [], next: 'tenants/b/new-checkout', examined: 1 })
    assert.equal(seen.keys, 3)
    assert.equal((await list({ prefix: 'cache/' }, token)).status, 403)
  })

  await t.test('a token gets its own prefixes, also those of its roles', async () => {
    const grants: Grant[] = [{ prefix: 'app/', permissions: ['write'] }]
    const { token } = await db.tokens.create({ name: 'a', roles: ['viewer'], grants })
    assert.deepEqual((await ask('GET', 'rights', token)).body.data, {
      read: [''],
      write: ['app/'],
      delete: [],
    })
    assert.equal((await call('GET', '/api/v1/console/rights')).status, 401)
  })

  const save = (value: unknown, ifRevision: number | null, ttl: unknown = 'keep', token = editor) =>
    ask('POST', 'save', token, { key: 'edited', value: toJson(value), ifRevision, ttl })

  await t.test('a save is conditional, needs the permission, and keeps the time of expiry', async () => {
    const { revision } = (await save(1, 0, 3600)).body.data
    assert.deepEqual((await save(2, 0)).body.data, { ok: false })
    assert.equal((await save(2, revision, 'keep', await reader('*'))).status, 403)
    const second = (await save(3, revision)).body.data
    assert.deepEqual((await save(4, revision)).body.data, { ok: false })
    const { value, ttl } = (await db.getEntry('edited'))!
    assert.ok(value === 3 && ttl! > 3000 && ttl! <= 3600)
    await save(5, second.revision, null)
    assert.equal(await db.ttl('edited'), null)
    await save(6, null, null)
    assert.equal(await db.get('edited'), 6)
  })

  await t.test('bytes keep their type when they change or move', async () => {
    const [buffer, array] = [(byte: number) => Buffer.of(byte), (byte: number) => Uint8Array.of(byte)]
    const nested = (byte: number) => ({
      at: new Date(byte),
      list: [buffer(byte), array(byte), null],
      map: new Map([[buffer(byte + 1), new Set([array(byte + 2), buffer(byte + 3)])]]),
    })
    const edits: (readonly [Value, Value])[] = [
      [buffer(1), buffer(2)],
      [array(1), array(2)],
      [nested(1), nested(1)],
      [nested(1), nested(10)],
      [
        [buffer(1), array(2)],
        [array(2), buffer(1)],
      ],
      [{ old: buffer(1) }, { renamed: buffer(2), added: [buffer(3)] }],
      ['text', array(1)],
    ]
    for (const [before, after] of edits) {
      await save(after, (await db.put('edited', before)).revision)
      assert.deepEqual(await db.get('edited'), after)
    }
  })
})

test('without auth, the caller may do everything', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { console: true } })
  await db.put('a/b', 1)
  assert.deepEqual((await call('GET', '/api/v1/console/rights')).body.data, {
    read: [''],
    write: [''],
    delete: [''],
  })
  assert.deepEqual((await call('GET', '/api/v1/console/keys')).body.data.items, [
    { name: 'a/', isFolder: true },
  ])
})
