/** Indexes, increments and slices see stored values. Beside a plugin that transforms values they work, or are refused by its name. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, describe, test } from 'node:test'
import { type Context, DryRun, type SliceChange, definePlugin } from '../../../engine/plugin.ts'
import { type Concord, type Config, type Store, connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { anotherCaller, atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'

type Fields = Record<string, unknown>
type Hooks = Context['hooks']
type Plugin = Extract<NonNullable<Config['use']>[number], { name: string }>

const plugin = (name: string, tap: (hooks: Hooks) => void): Plugin =>
  definePlugin({ name, version: '1.0.0', apiVersion: 1, setup: ({ hooks }) => tap(hooks) })

const configOf = (...use: Plugin[]): Config => ({
  use,
  plugins: { query: true, ...Object.fromEntries(use.map(({ name }) => [name, true])) },
})

function changePuts(hooks: Hooks, change: (value: unknown, key: string) => unknown): void {
  hooks.write.tap(({ writes }) => ({
    writes: writes.map((one) => (one.op === 'put' ? { ...one, value: change(one.value, one.key) } : one)),
  }))
}

let nonce = 0
/** Like a cipher, it stores equal values differently. */
const seal = (value: unknown): Fields => ({ sealed: JSON.stringify(value), nonce: nonce++ })
const unseal = (value: unknown): unknown => {
  const sealed = (value as Fields | null | undefined)?.['sealed']
  return typeof sealed === 'string' ? JSON.parse(sealed) : undefined
}

const sealing = plugin('sealing', (hooks) => {
  changePuts(hooks, (value, key) => (key.startsWith('plain/') ? value : seal(value)))
  hooks.read.tap(unseal)
})

/** Seals one field, in place. */
const sealingField = (field: string): Plugin =>
  plugin('sealing', (hooks) => {
    hooks.write.tap(({ writes }) => {
      for (const one of writes)
        if (one.op === 'put') (one.value as Fields)[field] = seal((one.value as Fields)[field])
    })
    hooks.read.tap((value) => void ((value as Fields)[field] = unseal((value as Fields)[field])))
  })

const EMAIL = { name: 'email', prefix: 'user/', path: 'email', unique: true }
const ADA = { email: 'ada@example.org', phone: '1' }
const BY_EMAIL = { prefix: 'user/', where: { path: 'email', eq: ADA.email } }
const OTHERS = Array.from({ length: 400 }, (_, i) => ({
  key: `user/${i}`,
  value: { email: `${i}@x`, phone: '2' },
}))

async function refused(call: Promise<unknown>, details: Fields): Promise<void> {
  const error = await fails(call, 'UNSUPPORTED', new RegExp(`plugin "${String(details['plugin'])}"`))
  assert.equal(error.outcome, 'not-applied')
  assert.deepEqual(error.details, details)
}

async function lookUp(db: Store): Promise<[matches: number, index: string | null]> {
  const { matches, index } = await db.explain(BY_EMAIL)
  assert.equal(await db.count(BY_EMAIL), matches)
  return [matches, index]
}

const missingIndexes = async (db: Concord): Promise<Fields> =>
  ((await db.status()).reports['query'] as { missingIndexes: Fields }).missingIndexes

const observing = (storedValues: unknown, prefix: string | string[] = 'user/'): Plugin =>
  definePlugin({
    name: 'observing',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version: 1,
      prefix,
      storedValues: storedValues as boolean,
      settings: () => null,
      apply: () => undefined,
      change: (_: unknown, { key }: SliceChange) => (key === 'user/root' ? 'is reserved' : undefined),
    },
    setup: () => undefined,
  })

describe('writes below an index', () => {
  test('every kind of write of a transformed value is refused, also through a client', async (t) => {
    const dir = await temporary(t)
    const db = await fileNode(t, dir, configOf(sealing))
    const client = await connect(join(dir, 'data'))
    atEnd(t, () => client.close())
    await db.indexes.create(EMAIL)
    const details = { plugin: 'sealing', key: 'user/ada', index: 'email' }
    const success = [{ op: 'put', key: 'user/ada', value: ADA }] as const
    for (const store of [db, client]) {
      await refused(store.put('user/ada', ADA), details)
      await refused(store.put('user/ada', ADA, { requestId: 'first' }), details)
      await refused(
        store.putMany([
          { key: 'other', value: 1 },
          { key: 'user/ada', value: ADA },
        ]),
        details,
      )
      await refused(store.txn({ success }), details)
      await refused(
        store.txn(async (tx) => tx.put('user/ada', ADA)),
        details,
      )
      await refused(new DryRun(store).check({ success }), details)
    }
    assert.equal(await db.count({ prefix: '' }), 0)
    await db.put('other', ADA)
    await db.indexes.drop({ name: 'email' })
    await db.put('user/ada', ADA)
    assert.deepEqual(await lookUp(db), [1, null])
  })

  test('an index on another field than the transformed one is used and enforced', async (t) => {
    const db = await memoryNode(t, configOf(sealingField('phone')))
    await db.putMany([...OTHERS, { key: 'user/ada', value: ADA }])
    await db.indexes.create(EMAIL)
    assert.deepEqual(await lookUp(db), [1, 'email'])
    await fails(db.put('user/twin', ADA), 'NOT_UNIQUE')
  })

  test('a field that is transformed in place is noticed', async (t) => {
    const db = await memoryNode(t, configOf(sealingField('email')))
    await db.indexes.create(EMAIL)
    await refused(db.put('user/ada', ADA), { plugin: 'sealing', key: 'user/ada', index: 'email' })
  })

  for (const [how, read] of [
    ['throws', () => assert.fail('no key')],
    ['decides by the caller', (value, { actor }) => (actor === 'root' ? unseal(value) : undefined)],
  ] satisfies [string, Parameters<Hooks['read']['tap']>[0]][]) {
    test(`a changed field is refused if the plugin's read tap ${how}`, async (t) => {
      const secretive = plugin('secretive', (hooks) => {
        changePuts(hooks, seal)
        hooks.read.tap(read)
      })
      const db = await memoryNode(t, configOf(secretive))
      await db.indexes.create(EMAIL)
      await refused(db.put('user/ada', ADA), { plugin: 'secretive', key: 'user/ada', index: 'email' })
    })
  }

  test('a plugin that normalises and validates leaves indexes and increments as they are', async (t) => {
    const strict = plugin('strict', (hooks) => {
      changePuts(hooks, (value) => {
        assert.equal(typeof value, 'object')
        return { ...(value as Fields), email: String((value as Fields)['email']).toLowerCase() }
      })
      hooks.read.tap((value) => structuredClone(value))
    })
    const db = await memoryNode(t, configOf(strict))
    await db.putMany(OTHERS)
    await db.indexes.create(EMAIL)
    await db.put('user/ada', { email: 'ADA@example.org' })
    assert.deepEqual(await lookUp(db), [1, 'email'])
    await fails(db.put('user/twin', ADA), 'NOT_UNIQUE')
    assert.equal((await db.increment('visits')).ok, true)
  })
})

describe('increment', () => {
  test('is refused where a read tap alone hides numbers, because its result has the sum', async (t) => {
    const masking = definePlugin({
      name: 'masking',
      version: '1.0.0',
      apiVersion: 1,
      setup: ({ hooks }) => hooks.read.tap(() => '***', { prefix: 'pay/' }),
    })
    const db = await fileNode(t, await temporary(t), { use: [masking], plugins: { masking: true } as never })
    await db.put('pay/ada', 9000)
    const details = { plugin: 'masking', key: 'pay/ada' }
    await refused(db.increment('pay/ada'), details)
    await refused(db.txn({ success: [{ op: 'increment', key: 'pay/ada' }] }), details)
    assert.partialDeepStrictEqual(await db.increment('visits'), { ok: true, value: 1 })
  })

  test('its refusal is final: HTTP answers 409, and a client tries no other node', async (t) => {
    const cluster = await localCluster(t, ['a', 'b'])
    const start = (name: string, { use, plugins }: Config): Promise<Concord> =>
      cluster.start(name, { use, plugins: { ...plugins, http: { port: 0 } } })
    const nodes = await Promise.all([start('a', configOf(sealing)), start('b', configOf())])
    await Promise.all(nodes.map((db) => db.ready()))
    const urls = nodes.map((db) => db.plugin('http').url!)
    const response = await fetch(`${urls[0]}/api/v1/txn`, {
      method: 'POST',
      headers: { connection: 'close', 'content-type': 'application/json' },
      body: JSON.stringify({ success: [{ op: 'increment', key: 'n' }] }),
    })
    assert.match(await response.text(), /transforms numbers/)
    assert.equal(response.status, 409)
    const client = await connect(urls)
    atEnd(t, () => client.close())
    await refused(client.increment('n'), { plugin: 'sealing', key: 'n' })
  })

  test('is refused where a number would be transformed, alone and in transactions', async (t) => {
    const db = await memoryNode(t, configOf(sealing))
    const details = { plugin: 'sealing', key: 'n' }
    const success = [{ op: 'increment', key: 'n' }] as const
    await refused(db.increment('n'), details)
    await refused(db.txn({ success }), details)
    await refused(
      db.txn(async (tx) => tx.increment('n')),
      details,
    )
    await refused(new DryRun(db).check({ success }), details)
    assert.equal(await db.get('n'), undefined)
    await db.increment('plain/n', { by: 2 })
    assert.equal(await db.get('plain/n'), 2)
  })

  test('is refused beside an asynchronous tap that turns numbers into numbers', async (t) => {
    const cents = plugin('cents', (hooks) => {
      hooks.write.tap(async ({ writes }) => ({
        writes: writes.map((one) =>
          one.op === 'put' && typeof one.value === 'number' ? { ...one, value: one.value * 100 } : one,
        ),
      }))
      hooks.read.tap((value) => (typeof value === 'number' ? value / 100 : undefined))
    })
    const db = await memoryNode(t, configOf(cents))
    await db.put('n', 3)
    await refused(db.increment('n'), { plugin: 'cents', key: 'n' })
    assert.equal(await db.get('n'), 3)
    await db.increment('big', { by: 2n })
    assert.equal(await db.get('big'), 2n)
  })
})

describe('a slice that sees changes', () => {
  test('refuses transformed values below its prefix', async (t) => {
    const db = await memoryNode(t, configOf(sealing, observing(undefined)))
    await refused(db.put('user/ada', ADA), { plugin: 'sealing', key: 'user/ada', slice: 'observing' })
    await db.put('other', ADA)
  })

  test('with several prefixes, concerns the keys below each and no others', async (t) => {
    const db = await memoryNode(t, configOf(sealing, observing(undefined, ['order/', 'user/'])))
    for (const key of ['order/1', 'user/ada'])
      await refused(db.put(key, ADA), { plugin: 'sealing', key, slice: 'observing' })
    await db.put('other', ADA)
    for (const prefix of [[], [1 as never]])
      assert.throws(() => observing(undefined, prefix), /slice\.prefix: .*an array of at least one/)
  })

  test('gets them if it has storedValues', async (t) => {
    const db = await memoryNode(t, configOf(sealing, observing(true)))
    await db.put('user/ada', ADA)
    await fails(db.put('user/root', ADA), 'RULE_BROKEN')
  })

  test('storedValues must be a boolean', async (t) => {
    await assert.rejects(async () => memoryNode(t, configOf(observing('yes'))), /slice\.storedValues/)
  })
})

describe('values that no write was refused for', () => {
  const unsealing = plugin('unsealing', (hooks) => hooks.read.tap(unseal))

  test('an index over them is refused before it exists', async (t) => {
    const db = await memoryNode(t, configOf(unsealing))
    await db.putMany(OTHERS)
    const { revision } = await db.put('user/ada', seal(ADA))
    await refused(db.indexes.create(EMAIL), { plugin: 'unsealing', index: 'email' })
    assert.deepEqual(await db.indexes.list(), [])
    assert.equal((await db.status()).revision, revision)
  })

  test('an index is dropped again if one arrives during its creation', async (t) => {
    let late: Promise<unknown> | undefined
    const writing = plugin('unsealing', (hooks) =>
      hooks.read.tap((value) => {
        late ??= anotherCaller(db).put('user/ada', seal(ADA))
        return unseal(value)
      }),
    )
    const db: Concord = await memoryNode(t, configOf(writing))
    await db.put('user/1', { email: 'one' })
    await refused(db.indexes.create(EMAIL), { plugin: 'unsealing', index: 'email' })
    await late
    assert.deepEqual(await db.indexes.list(), [])
  })

  test('queries read all keys as long as one exists, also after a burst of writes', async (t) => {
    const db = await memoryNode(t, configOf(unsealing))
    await db.putMany(OTHERS)
    await db.indexes.create(EMAIL)
    assert.deepEqual(await lookUp(db), [0, 'email'])
    await db.put('user/ada', seal(ADA))
    assert.deepEqual(await lookUp(db), [1, null])
    await db.put('user/ada', ADA)
    assert.deepEqual(await lookUp(db), [1, 'email'])

    await db.put('user/ada', seal(ADA))
    for (let from = 0; from < 17_000; from += 500)
      await db.putMany(Array.from({ length: 500 }, (_, i) => ({ key: `user/-${from + i}`, value: 0 })))
    assert.deepEqual(await lookUp(db), [1, null])
    await db.delete('user/ada')
    assert.deepEqual(await lookUp(db), [0, 'email'])
  })

  test('a query passes only the changed values and its candidates to the taps', async (t) => {
    const seen = new Set<string>()
    const db = await memoryNode(
      t,
      configOf(plugin('noting', (hooks) => hooks.read.tap((_, { key }) => void seen.add(key)))),
    )
    await db.putMany([...OTHERS, { key: 'user/ada', value: ADA }])
    await db.indexes.create(EMAIL)
    seen.clear()
    await db.put('user/7', { email: 'seven' })
    assert.deepEqual(await lookUp(db), [1, 'email'])
    assert.deepEqual([...seen].sort(), ['user/7', 'user/ada'])
  })

  test('a tap that transforms for some callers rules the index out only for those', async (t) => {
    const masking = plugin('masking', (hooks) =>
      hooks.read.tap((_, { caller }) => (caller === 'client' ? ADA : undefined)),
    )
    const dir = await temporary(t)
    const db = await fileNode(t, dir, configOf(masking))
    const client = await connect(join(dir, 'data'))
    atEnd(t, () => client.close())
    await db.putMany(OTHERS)
    await db.indexes.create(EMAIL)
    assert.deepEqual(await lookUp(db), [0, 'email'])
    assert.deepEqual(await lookUp(client), [OTHERS.length, null])
    assert.deepEqual(await lookUp(db), [0, 'email'])
  })

  test('a plugin that is turned on after the index changes the results of queries', async (t) => {
    const dir = await temporary(t)
    const before = await fileNode(t, dir, configOf())
    await before.putMany([...OTHERS, { key: 'user/ada', value: {} }])
    await before.indexes.create(EMAIL)
    await before.close()
    const defaults = plugin('defaults', (hooks) =>
      hooks.read.tap((value) => ({ ...ADA, ...(value as Fields) })),
    )
    const db = await fileNode(t, dir, configOf(defaults))
    assert.deepEqual(await db.indexes.create(EMAIL), { created: false })
    assert.deepEqual(await lookUp(db), [1, null])
  })

  test('restored values are found, although the index existed before', async (t) => {
    const dir = await temporary(t)
    const config = configOf(sealing)
    const db = await fileNode(t, dir, {
      ...config,
      plugins: { ...config.plugins, backup: { dir: join(dir, 'backups') } },
    })
    await db.putMany([...OTHERS, { key: 'user/ada', value: ADA }])
    const { name } = await db.backup.create()
    await db.deleteWhere({ prefix: 'user/' })
    await db.indexes.create({ ...EMAIL, unique: false })
    assert.equal(await db.count(BY_EMAIL), 0)
    await db.backup.restore({ name, prefix: 'user/' })
    assert.deepEqual(await lookUp(db), [1, null])
  })
})

/** Masks the email address for all callers but clients. */
const mask: Parameters<Hooks['read']['tap']>[0] = (value, { caller }) =>
  caller === 'client' ? undefined : { ...(value as Fields), email: '***' }
const masking = plugin('masking', (hooks) => hooks.read.tap(mask))

async function nodeWith(t: TestContext, dir: string, ...use: Plugin[]): Promise<Concord> {
  const { plugins } = configOf(...use)
  return fileNode(t, dir, {
    use,
    plugins: { ...plugins, 'event-stream': true, backup: { dir: join(dir, 'backups') } },
  })
}

async function clientOf(t: TestContext, dir: string): Promise<Store> {
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  return client
}

describe('a restore of transformed values', () => {
  test('is refused below a unique index, until that is dropped', async (t) => {
    const db = await nodeWith(t, await temporary(t), sealing)
    await db.put('user/ada', ADA)
    await db.put('user/twin', ADA)
    const { name } = await db.backup.create()
    await db.deleteWhere({ prefix: 'user/' })
    await db.indexes.create(EMAIL)
    for (const options of [{}, { prefix: 'user/' }, { dryRun: true }])
      await refused(db.backup.restore({ name, ...options }), {
        plugin: 'sealing',
        key: 'user/ada',
        index: 'email',
      })
    assert.equal(await db.count({ prefix: '' }), 0)
    await db.backup.restore({ name, prefix: 'other/' })
    await db.indexes.drop({ name: 'email' })
    await db.backup.restore({ name })
    assert.deepEqual(await lookUp(db), [2, null])
  })

  test('is refused by ctx.state.check too', async (t) => {
    const probe = definePlugin({ name: 'probe', version: '1.0.0', apiVersion: 1, setup: (ctx) => ctx.state })
    const db = await memoryNode(t, configOf(sealing, probe))
    const state = db.plugin(probe)
    await db.put('user/ada', ADA)
    const chunks: Buffer[] = []
    for await (const chunk of await state.read()) chunks.push(Buffer.from(chunk))
    await db.delete('user/ada')
    await db.indexes.create(EMAIL)
    const check = (prefix?: string): Promise<unknown> => state.check(ReadableStream.from(chunks), { prefix })
    for (const prefix of [undefined, 'user/'])
      await refused(check(prefix), { plugin: 'sealing', key: 'user/ada', index: 'email' })
    assert.deepEqual(await check('other/'), { leftOut: [] })
  })

  test('is refused below a slice, unless the backup had that slice', async (t) => {
    const dir = await temporary(t)
    const before = await nodeWith(t, dir, sealing)
    await before.put('user/ada', ADA)
    const { name } = await before.backup.create()
    await before.close()
    const db = await nodeWith(t, dir, sealing, observing(undefined))
    await refused(db.backup.restore({ name }), { plugin: 'sealing', key: 'user/ada', slice: 'observing' })
    assert.equal((await db.backup.restore({ name: (await db.backup.create()).name })).restored, 1)
  })
})

describe('a plugin that looks at the caller', () => {
  test('leaves unique indexes, slices and restores as they are if it only masks', async (t) => {
    const db = await nodeWith(t, await temporary(t), masking, observing(undefined))
    await db.put('user/ada', ADA)
    const { name } = await db.backup.create()
    await db.indexes.create(EMAIL)
    await db.backup.restore({ name, prefix: 'user/' })
    await fails(db.put('user/twin', ADA), 'NOT_UNIQUE')
    assert.deepEqual(await lookUp(db), [0, null])
  })

  test('is not blamed for the changes of another plugin if it only validates', async (t) => {
    const lower = plugin('lower', (hooks) =>
      changePuts(hooks, (value) => ({ email: String((value as Fields)['email']).toLowerCase() })),
    )
    const guard = plugin('guard', (hooks) => {
      hooks.write.tap(async ({ actor }) => assert.notEqual(actor, 'guest'))
      hooks.read.tap((_, { actor }) => assert.notEqual(actor, 'guest'))
    })
    const db = await memoryNode(t, configOf(lower, guard, observing(undefined)))
    await db.indexes.create(EMAIL)
    await db.put('user/ada', { email: 'ADA@example.org' })
    await fails(db.put('user/twin', ADA), 'NOT_UNIQUE')
    assert.equal((await db.increment('visits')).ok, true)
  })
})

describe('revert by a caller that gets masked values', () => {
  for (const use of [[masking], [masking, sealing]]) {
    test(`writes the true value, beside ${use.map(({ name }) => name).join(' and ')}`, async (t) => {
      const dir = await temporary(t)
      const db = await nodeWith(t, dir, ...use)
      const client = await clientOf(t, dir)
      const first = await db.put('ada', ADA)
      await db.put('ada', { email: 'other' })
      const reverted = await db.revert({ key: 'ada', revision: first.revision })
      assert.deepEqual(await client.get('ada'), ADA)
      // Only the key itself has the value now.
      await db.compactHistory()
      assert.ok(reverted.ok && (await db.revert({ key: 'ada', revision: reverted.revision })).ok)
      assert.deepEqual(await client.get('ada'), ADA)
    })
  }

  for (const [how, read] of [
    ['both unseals and masks', (value, request) => mask(unseal(value), request) ?? unseal(value)],
    ['unseals only for others', (value, { caller }) => (caller === 'client' ? unseal(value) : undefined)],
  ] satisfies [string, typeof mask][]) {
    test(`is refused if a tap ${how}`, async (t) => {
      const secretive = plugin('secretive', (hooks) => {
        changePuts(hooks, seal)
        hooks.read.tap(read)
      })
      const dir = await temporary(t)
      const db = await nodeWith(t, dir, secretive)
      const client = await clientOf(t, dir)
      const { revision } = await db.put('ada', ADA)
      await db.put('ada', { email: 'other' })
      await refused(db.revert({ key: 'ada', revision }), { plugin: 'secretive', key: 'ada' })
      await client.revert({ key: 'ada', revision })
      assert.deepEqual(await client.get('ada'), ADA)
    })
  }

  test('a plugin that stamps writes and checks readers is no mask', async (t) => {
    const stamping = plugin('stamping', (hooks) => {
      changePuts(hooks, (value) => ({ ...(value as Fields), stamp: nonce++ }))
      hooks.read.tap((_, { actor }) => assert.notEqual(actor, 'guest'))
    })
    const db = await nodeWith(t, await temporary(t), stamping)
    const { revision } = await db.put('ada', ADA)
    await db.put('ada', { email: 'other' })
    await db.revert({ key: 'ada', revision })
    assert.equal((await db.get<Fields>('ada'))?.['email'], ADA.email)
  })
})

describe('on three nodes', () => {
  test('every node refuses the writes, and finds and reports a value that was in flight', async (t) => {
    const cluster = await testCluster({ nodes: 3, seed: 1, config: configOf(sealing) })
    t.after(() => cluster.close())
    const leader = await cluster.leader()
    const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
    await leader.db.putMany(OTHERS.slice(0, 5).map(({ key }) => ({ key, value: { phone: '2' } })))
    await refused(follower.db.increment('n'), { plugin: 'sealing', key: 'n' })

    // The first index needs an answer from every member.
    await leader.db.indexes.create({ name: 'first', prefix: 'plain/', path: 'id' })
    cluster.partition([follower.name])
    await leader.db.indexes.create(EMAIL)
    const inFlight = follower.db.put('user/ada', ADA)
    cluster.heal()
    await inFlight
    await cluster.advance(6000)
    for (const { db } of cluster.nodes) {
      assert.deepEqual(await lookUp(db), [1, null])
      assert.match(String((await missingIndexes(db))['email']), /plugin "sealing"/)
      await refused(db.put('user/twin', ADA), { plugin: 'sealing', key: 'user/twin', index: 'email' })
    }
    await leader.db.indexes.drop({ name: 'email' })
    await cluster.advance(6000)
    for (const { db } of cluster.nodes) assert.deepEqual(await missingIndexes(db), {})
  })
})

test('an index in the config over transformed values is reported, and not created', async (t) => {
  const dir = await temporary(t)
  const config = configOf(sealing)
  const before = await fileNode(t, dir, config)
  await before.put('user/ada', ADA)
  await before.close()
  const db = await fileNode(t, dir, {
    ...config,
    plugins: { ...config.plugins, query: { indexes: [EMAIL] } },
  })
  await until('the index is reported', async () => 'email' in (await missingIndexes(db)))
  assert.match(String((await missingIndexes(db))['email']), /plugin "sealing"/)
  assert.deepEqual(await db.indexes.list(), [])
})
