import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { open } from 'concord-kv'
import { pluginConformance, testCluster } from 'concord-kv/testing'
import plugin from '../src/index.ts'
import type { Options } from '../src/keys.ts'

const newSecret = () => randomBytes(32).toString('base64')
const [k1, k2] = [newSecret(), newSecret()]
const prefixes = ['secret/']
const first = { prefixes, keys: { k1 } }
const second = { prefixes, keys: { k1, k2 }, writeKey: 'k2' }

/** Without its taps, the node shows and takes stored values. */
const withoutTaps = { ...plugin, setup: () => ({}) } as unknown as typeof plugin

/** Returns a function that restarts one node with other options. */
function restarts(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), 'encryption-'))
  let db: { close(): Promise<void> } | undefined
  t.after(async () => {
    await db?.close()
    rmSync(dir, { recursive: true })
  })
  return async (encryption: Partial<Options> | false, used = plugin) => {
    await db?.close()
    return (db = await open({
      storage: { dir },
      log: { level: 'silent' },
      use: [used],
      plugins: { encryption },
    }))
  }
}

test('keeps the contract of plugins', async () => {
  const findings = await pluginConformance(plugin, {
    options: first,
    next: { options: { ...second, prefixes: [...prefixes, 'added/'] } },
    async exercise(_service, db) {
      await db.put('added/a', 1)
      await db.put('secret/a', 1)
      assert.equal(await db.get('secret/a'), 1)
    },
  })
  assert.deepEqual(findings, [])
})

test('every type of value comes back, and what the store refuses is refused', async (t) => {
  const db = await restarts(t)(first)
  const scalars = [null, false, 0, -0, NaN, '', '\ud800', 2n ** 70n, new Date(5), 'x'.repeat(200_000)]
  const values = [
    ...scalars,
    Buffer.of(1),
    Uint8Array.of(1),
    new Map([[1n, new Set([2])]]),
    { b: Uint8Array.of(), 1: [new Map([[Buffer.of(), Uint8Array.of()]]), new Set([Buffer.of(2)])] },
  ]
  for (const value of values) {
    await db.put('secret/a', value)
    assert.deepEqual(await db.get('secret/a'), value)
  }
  await assert.rejects(db.put('secret/a', new URL('file:///')), { code: 'INVALID_VALUE' })
  await assert.rejects(db.increment('secret/n'), {
    code: 'UNSUPPORTED',
    message: /"encryption".*"secret\/n"/,
  })
  assert.equal((await db.increment('public/n')).ok, true)
})

test('a retry with the same request id is applied once', async (t) => {
  const db = await restarts(t)(first)
  const put = () => db.put('secret/a', 1, { requestId: 'once' })
  assert.deepEqual(await put(), await put())
})

test('an envelope hides its value, differs each time, and is valid only under its key', async (t) => {
  const restart = restarts(t)
  let db = await restart(first)
  await db.putMany(['secret/a', 'secret/b'].map((key) => ({ key, value: 'the same text' })))

  db = await restart(first, withoutTaps)
  const a = (await db.get<Uint8Array>('secret/a'))!
  const b = (await db.get<Uint8Array>('secret/b'))!
  assert.ok(!Buffer.from(a).includes('same'))
  assert.notDeepEqual(a.subarray(0, -16), b.subarray(0, -16))
  await db.put('secret/b', a)
  await db.put('secret/short', a.subarray(0, 30))

  db = await restart(first)
  for (const key of ['secret/b', 'secret/short'])
    await assert.rejects(db.get(key), { code: 'PLUGIN_FAILED', message: /altered or belongs to another key/ })
  for (const key of ['secret/a', 'public/a']) {
    await db.put(key, a)
    assert.deepEqual(await db.get(key), a, 'a value that looks like an envelope is an ordinary value')
  }
})

test('a missing key, a changed secret and invalid options have errors without secrets', async (t) => {
  const restart = restarts(t)
  await (await restart(first)).put('secret/a', 1)
  const db = await restart({ prefixes, keys: { k2 } })
  await assert.rejects(db.get('secret/a'), {
    message: /"secret\/a" with the key "k1": .* no key with that id/,
  })
  const status = { writeKey: 'k2', keys: { k1: 1 }, plaintext: 0, unreadable: 1 }
  assert.deepEqual(await db.encryption.reencrypt(), { rewritten: 0, ...status })

  for (const [options, expected] of [
    [{ keys: { k1: k2 } }, /"k1" had another secret/],
    [{ keys: { k1: k1.slice(4) } }, /keys\.k1: expected 32 bytes/],
    [{ keys: { [k1]: '' } }, /keys\.\[secret\]: expected a value/],
    [{ keys: { [k1]: 'k1' } }, /keys: expected ids/],
    [{ keys: { k1, k2 } }, /writeKey: expected one of the ids k1, k2/],
  ] as const) {
    await assert.rejects(restart(options), ({ message }: Error) => {
      assert.match(message, expected)
      return !message.includes(k1.slice(4, 20)) && !message.includes(k2.slice(4, 20))
    })
  }
  assert.equal(await (await restart(first)).get('secret/a'), 1)
})

test('after a rollback has dropped a prefix, its ciphertext is decrypted or refused', async (t) => {
  const restart = restarts(t)
  await (await restart({ ...first, prefixes: ['added/'] })).put('added/a', 1)
  await (await restart({ ...second, prefixes: ['added/'] })).put('added/b', 2)
  const db = await restart(first)
  assert.equal(await db.get('added/a'), 1)
  await assert.rejects(db.get('added/b'), { code: 'PLUGIN_FAILED', message: /no key with that id/ })
})

test('reencrypt encrypts earlier plaintext, keeps TTLs and concurrent writes, and decrypts again', async (t) => {
  const restart = restarts(t)
  const keys = Array.from({ length: 100 }, (_, n) => `secret/${n}`)
  let db = await restart(false)
  await db.putMany(
    keys.map((key) => ({ key, value: 'old' })),
    { ttl: 3600 },
  )

  db = await restart({ ...first, prefixes: ['secret/', 'secret/1'] })
  assert.equal(await db.get('secret/0'), 'old')
  assert.deepEqual(await db.encryption.status(), { writeKey: 'k1', keys: {}, plaintext: 100, unreadable: 0 })
  const running = db.encryption.reencrypt()
  for (const key of keys.slice(0, 10)) await db.put(key, 'new')
  await running
  assert.deepEqual(await db.encryption.status(), {
    writeKey: 'k1',
    keys: { k1: 100 },
    plaintext: 0,
    unreadable: 0,
  })
  for (const [at, key] of keys.entries()) {
    const { value, ttl } = (await db.getEntry(key))!
    if (at < 10) assert.deepEqual([value, ttl], ['new', null])
    else assert.ok(value === 'old' && ttl! > 3000 && ttl! < 3600)
  }
  assert.equal((await db.encryption.reencrypt()).rewritten, 0)

  db = await restart({ decryptOnly: prefixes, keys: { k1 } })
  assert.equal((await db.encryption.reencrypt()).plaintext, 100)
  assert.equal(await (await restart(first, withoutTaps)).get('secret/99'), 'old')
})

test('in a rolling deploy, no member writes what another one cannot read', async (t) => {
  const cluster = await testCluster({ nodes: 3, config: { use: [plugin], plugins: { encryption: first } } })
  t.after(() => cluster.close())
  const next = { ...second, prefixes: [...prefixes, 'added/'] }
  const db = (name: string) => cluster.node(name).db
  await db('n1').put('secret/before', 0)

  for (const name of ['n1', 'n2']) {
    await cluster.stop(name)
    await cluster.start(name, {}, { plugins: { encryption: next } })
    await db(name).put(`secret/${name}`, name)
    assert.equal(await db('n3').get(`secret/${name}`), name)
    await assert.rejects(db(name).put('added/a', 1), { code: 'NOT_READY', message: /have not agreed/ })
  }
  await cluster.stop('n3')
  await cluster.start('n3', {}, { plugins: { encryption: next } })
  await cluster.until(async () => (await db('n1').encryption.status()).writeKey === 'k2')
  await db('n1').put('added/a', 1)
  assert.deepEqual((await db('n2').encryption.status()).keys, { k1: 3, k2: 1 })
  const done = { rewritten: 3, writeKey: 'k2', keys: { k2: 4 }, plaintext: 0, unreadable: 0 }
  assert.deepEqual(await db('n2').encryption.reencrypt(), done)
})
