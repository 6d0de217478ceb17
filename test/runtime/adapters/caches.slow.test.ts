/** The adapters for keyv and unstorage, through these libraries. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, describe, test } from 'node:test'
import { Keyv, type KeyvStorageAdapter } from 'keyv'
import { Keyv as Keyv5, type KeyvStoreAdapter } from 'keyv-5'
import { type Driver, type Storage, createStorage } from 'unstorage'
import { keyv5Store, keyvStore } from '../../../runtime/adapters/keyv.ts'
import mountedDriver, { type MountOptions, storageDriver } from '../../../runtime/adapters/unstorage.ts'
import { type Store, open } from '../../../runtime/index.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { AWKWARD_NAMES, keysOf } from './support.ts'

const HOUR_MS = 3_600_000
const VALUES = [0, '', 'text', '12', false, null, { a: [1, { b: 'c' }] }]
const RUNS = [...seeds(20)].flatMap((seed) => [undefined, 'pages'].map((cache) => ({ seed, cache })))
const byKey = (a: unknown[], b: unknown[]) => (String(a[0]) < String(b[0]) ? -1 : 1)

/** Without `db`, on the library's memory store. The calls that the tests make are the same in both versions. */
const versions: Record<string, (namespace: string, db?: Store, cache?: string) => Keyv> = {
  'keyv 6': (namespace, db, cache) =>
    new Keyv(db ? (keyvStore(db, { cache }) satisfies KeyvStorageAdapter) : new Map(), { namespace }),
  'keyv 5': (namespace, db, cache) =>
    new Keyv5(db ? (keyv5Store(db, { cache }) satisfies KeyvStoreAdapter) : new Map(), {
      namespace,
    }) as unknown as Keyv,
}

async function listed(keyv: Keyv): Promise<unknown[][]> {
  const entries: unknown[][] = []
  for await (const entry of keyv.iterator()) entries.push(entry)
  return entries.sort(byKey)
}

for (const [version, create] of Object.entries(versions)) {
  describe(version, () => {
    for (const { seed, cache } of RUNS) {
      test(`answers like the memory store, in namespaces that look nested (seed ${seed}, cache ${cache})`, async (t) => {
        const db = await memoryNode(t, { limits: { batch: 2 }, plugins: { cache: cache !== undefined } })
        await db.put('keyv', 'of the application')
        const pairs = ['a', 'a/b', 'a%2Fb', 'n'.repeat(2000)].map((name) => [
          create(name),
          create(name, db, cache),
        ])
        const random = new Stream(seed, 'keyv')
        const name = () => random.pick(['k', 'b/k', 'b:k', ...AWKWARD_NAMES])
        for (let step = 0; step < 200; step++) {
          const [key, keys] = [name(), [...new Set([name(), name(), name()])]]
          const value = random.pick([...VALUES, Buffer.from('bytes')])
          const ttl = random.pick([undefined, 0, HOUR_MS, 1e15])
          const clears = random.chance(0.2)
          const call = random.pick<(keyv: Keyv) => Promise<unknown>>([
            (keyv) => keyv.set(key, value, ttl),
            (keyv) => keyv.setMany(keys.map((each) => ({ key: each, value }))),
            (keyv) => keyv.get(key),
            (keyv) => keyv.getMany(keys),
            (keyv) => keyv.has(key),
            (keyv) => keyv.hasMany(keys),
            (keyv) => keyv.delete(key),
            (keyv) => keyv.deleteMany(keys),
            (keyv) => (clears ? keyv.clear() : listed(keyv)),
          ])
          const [expected, actual] = random.pick(pairs)
          assert.deepEqual(await call(actual!), await call(expected!), `step ${step}: ${String(call)}`)
        }
        for (const [, keyv] of pairs) await keyv!.clear()
        await pairs[0]![1]!.disconnect()
        assert.deepEqual(await keysOf(db), ['keyv'])
      })
    }

    test('a TTL in ms becomes that of the key, and nothing outlives the key', async (t) => {
      const clock = stopSystemClock(t)
      const db = await memoryNode(t)
      const keyv = create('a', db)
      await keyv.set('k', 1, HOUR_MS)
      await keyv.setMany([{ key: 'l', value: 1, ttl: 2 * HOUR_MS }])
      const hours = (await db.entries().toArray()).map(({ ttl }) => Math.round(ttl! / 3600))
      assert.deepEqual(hours, [1, 2])
      await clock.advance(3 * HOUR_MS)
      assert.deepEqual(await keysOf(db), [])
    })

    test('a failure of the store is emitted as an error', async (t) => {
      const db = await memoryNode(t)
      const keyv = create('a', db)
      const codes: unknown[] = []
      keyv.on('error', (error: { code: string }) => codes.push(error.code))
      await db.close()
      assert.equal(await keyv.set('k', 1), false)
      assert.deepEqual(codes, ['STOPPED'])
    })
  })
}

test('with keyv 6, a number such as the id of a user is a key like its digits', async (t) => {
  const db = await memoryNode(t, { plugins: { cache: true } })
  const create = versions['keyv 6']!
  const id = 42 as unknown as string
  for (const keyv of [create('a', db), create('a', db, 'pages')]) {
    assert.equal(await keyv.set(id, 'ada'), true)
    assert.deepEqual(await keyv.getMany([id, '42']), ['ada', 'ada'])
    await keyv.deleteMany([id])
    assert.equal(await keyv.has('42'), false)
  }
})

for (const library of [...Object.keys(versions), 'unstorage']) {
  function create(db: Store): {
    get(key: string): Promise<unknown>
    set(key: string, value: string): Promise<unknown>
  } {
    if (library === 'unstorage')
      return createStorage({ driver: storageDriver(db, { cache: 'pages', ttl: 3600 }) })
    const keyv = versions[library]!('a', db, 'pages')
    return { get: (key) => keyv.get(key), set: (key, value) => keyv.set(key, value, HOUR_MS) }
  }

  test(`${library} on a cache evicts, drops a value that is too large, and expires`, async (t) => {
    const clock = stopSystemClock(t)
    const db = await memoryNode(t, { limits: { memoryBytes: 4 * 1024 * 1024 }, plugins: { cache: true } })
    const pages = create(db)
    const page = 'x'.repeat(50_000)
    for (let at = 0; at < 100; at++) await pages.set(`page-${at}`, page)
    assert.equal((await pages.get('page-0')) ?? null, null)
    assert.equal(await pages.get('page-99'), page)
    await pages.set('page-99', page.repeat(30))
    assert.equal((await pages.get('page-99')) ?? null, null)
    await db.put('session', page)
    assert.deepEqual(await keysOf(db), ['session'])
    await clock.advance(HOUR_MS / 2)
    assert.equal(await pages.get('page-98'), page)
    await clock.advance(HOUR_MS)
    assert.deepEqual(await db.cache('pages').keys(), [])
  })
}

test('without the plugin, the option cache is an error and not a miss', async (t) => {
  const storage = createStorage({ driver: storageDriver(await memoryNode(t), { cache: 'pages' }) })
  await assert.rejects(storage.getItem('a'), { code: 'PLUGIN_NOT_ENABLED' })
})

test('keyv 5 refuses the adapter for keyv 6', async (t) => {
  const store = keyvStore(await memoryNode(t))
  assert.throws(() => new Keyv5({ store }), /use keyv5Store\(\) with keyv 5/)
})

test('an adapter takes the promise of a shared node', async (t) => {
  const storage = { dir: join(await temporary(t), 'data') }
  const opening = open({ shared: true, storage, log: { level: 'silent' } })
  atEnd(t, async () => (await opening).close())
  const keyv = new Keyv(keyvStore(opening))
  await keyv.set('k', 1)
  assert.deepEqual(await listed(keyv), [['k', 1]])
})

describe('unstorage', () => {
  for (const { seed, cache } of RUNS) {
    test(`answers like the memory driver, also as a mount (seed ${seed}, cache ${cache})`, async (t) => {
      const db = await memoryNode(t, { limits: { batch: 2 }, plugins: { cache: cache !== undefined } })
      await db.put('unstorage2/a', 'of the application')
      const expected = createStorage().mount('m', createStorage().getMount().driver)
      const actual = createStorage({ driver: storageDriver(db, { cache }) satisfies Driver })
      actual.mount('m', storageDriver(db, { prefix: 'mounted:', cache }))
      const random = new Stream(seed, 'unstorage')
      const bases = ['', 'a', 'a:b', 'ab', 'm', 'm:a', '#a', 'x'.repeat(2000)]
      const name = () => `${random.pick(bases)}/${random.pick(['k', ...AWKWARD_NAMES])}`
      for (let step = 0; step < 300; step++) {
        const [key, keys, base, value] = [
          name(),
          [name(), name(), name()],
          random.pick(bases),
          random.pick(VALUES),
        ]
        const clears = random.chance(0.2)
        const call = random.pick<(storage: Storage) => Promise<unknown>>([
          (storage) => storage.setItem(key, value),
          (storage) => storage.setItems(keys.map((each) => ({ key: each, value }))),
          (storage) => storage.setItemRaw(key, Buffer.from([step % 256, 255])),
          (storage) => storage.setMeta(key, { step }),
          (storage) => storage.getItem(key),
          (storage) => storage.getItems(keys),
          (storage) => storage.getItemRaw(key),
          async (storage) => storage.getMeta(key),
          (storage) => storage.hasItem(key),
          (storage) => storage.removeItem(key),
          async (storage) => (await storage.getKeys(base)).sort(),
          async (storage) =>
            clears ? storage.clear(base) : (await storage.getKeys('', { maxDepth: 1 })).sort(),
        ])
        assert.deepEqual(await call(actual), await call(expected), `step ${step}: ${String(call)}`)
      }
      await actual.clear()
      assert.deepEqual(await keysOf(db), ['unstorage2/a'])
    })
  }

  test('TTLs are in seconds, and disposing keeps the items and the store', async (t) => {
    const clock = stopSystemClock(t)
    const db = await memoryNode(t)
    const storage = createStorage({ driver: storageDriver(db, { ttl: 60 }) })
    await storage.setItem('default', 1)
    await storage.setItems([{ key: 'own', value: 1 }], { ttl: 600 })
    await storage.setItem('endless', 1, { ttl: 0 })
    await assert.rejects(storage.setItem('bad', 1, { ttl: '1h' }), { code: 'INVALID_TTL' })
    await clock.advance(100_000)
    assert.equal(Math.round((await storage.getMeta('own')).ttl!), 500)
    await storage.dispose()
    assert.deepEqual(await keysOf(db), ['unstorage/endless', 'unstorage/own'])
  })
})

describe('the default export for unstorage', () => {
  /** Like Nitro, which passes the JSON form of the whole entry of its config. */
  function mount(t: TestContext, options: MountOptions): Storage {
    const entry = JSON.stringify({ driver: 'concord-kv/adapters/unstorage', ...options })
    const storage = createStorage().mount(
      'm',
      mountedDriver(JSON.parse(entry) as MountOptions) satisfies Driver,
    )
    atEnd(t, () => storage.dispose())
    return storage
  }

  test('opens its node at the first call, tries again after a failure, and closes it on dispose', async (t) => {
    const dir = join(await temporary(t), 'data')
    const options = { open: { storage: { dir }, log: { level: 'silent' } } } as const
    const [first, second] = [mount(t, options), mount(t, options)]
    await mount(t, options).dispose()
    assert.equal(existsSync(dir), false)
    await Promise.all([first.setItem('m:a', 1), first.setItem('m:b', 2)])
    await assert.rejects(second.getItem('m:a'), { code: 'DIRECTORY_LOCKED' })
    await first.dispose()
    await assert.rejects(first.getItem('m:a'), { code: 'STOPPED' })
    assert.deepEqual(await second.getKeys(), ['m:a', 'm:b'])
  })

  test('connects before its node has started, with a narrow token from the environment', async (t) => {
    const dir = await temporary(t)
    const config = { plugins: { auth: { embedded: 'trusted' } } } as const
    const storage = mount(t, { connect: join(dir, 'data'), tokenEnv: 'TOKEN_OF_MOUNT', prefix: 'nuxt/' })
    await assert.rejects(storage.getItem('m:a'), /tokenEnv: the environment variable is not set/)
    const earlier = await fileNode(t, dir, config)
    const grants = [{ prefix: 'nuxt/', permissions: ['read', 'write', 'delete'] as const }]
    process.env['TOKEN_OF_MOUNT'] = (await earlier.plugin('auth').createToken({ name: 'app', grants })).token
    atEnd(t, async () => delete process.env['TOKEN_OF_MOUNT'])
    await earlier.close()
    const [node] = await Promise.all([fileNode(t, dir, config), storage.setItem('m:a', 1)])
    await storage.dispose()
    assert.deepEqual(await keysOf(node), ['nuxt/a'])
  })

  test('needs no token for a store that it opens as a trusted application', async (t) => {
    const storage = mount(t, { open: { storage: 'memory', plugins: { auth: { embedded: 'trusted' } } } })
    await storage.setItem('m:a', 1)
    assert.equal(await storage.getItem('m:a'), 1)
  })

  test("caches with the entry of the manual's nuxt.config.js", async (t) => {
    const page = readFileSync(new URL('../../../docs/guides/frameworks.md', import.meta.url), 'utf8')
    const [, block] = /^```js nuxt\.config\.js\n([^]*?)^```$/m.exec(page)!
    const source = `const defineNuxtConfig = (config) => config\n${block}`
    const { default: config } = (await import(`data:text/javascript,${encodeURIComponent(source)}`)) as {
      default: { nitro: { storage: { cache: MountOptions } } }
    }
    // With the page's `open: true`, the driver would read the config file of this repository.
    const storage = mount(t, {
      ...config.nitro.storage.cache,
      open: { storage: 'memory', plugins: { cache: true } },
    })
    await storage.setItem('m:page', 'html')
    assert.equal(await storage.getItem('m:page'), 'html')
    await storage.clear('m')
    assert.equal(await storage.getItem('m:page'), null)
  })

  test('refuses bad options when it is created', () => {
    for (const [options, message] of [
      [{}, /connect, open: found neither, expected one of them/],
      [{ connect: './data', open: true }, /found both/],
      [{ connect: 4000 }, /connect: found 4000, expected a data directory/],
      [{ open: './data' }, /open: found ".\/data", expected a config, or true/],
      [{ open: true, ca: 'text' }, /ca: found it beside open/],
      [{ open: true, tokenEnv: 1 }, /tokenEnv: found 1/],
      [{ open: true, timeoutMs: 0 }, /timeoutMs: found 0/],
      [{ open: true, prefix: 'a' }, /prefix: found "a"/],
      [{ open: true, cache: true }, /cache: found true, expected the name of a cache/],
      [{ conect: './data' }, /Did you mean "connect"/],
    ] as const) {
      assert.throws(() => mountedDriver(options as never), { code: 'INVALID_OPTION', message })
    }
  })
})
