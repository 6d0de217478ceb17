/** The adapters on a client whose connection is cut while a call is in flight. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, type Socket, connect as dial, createServer } from 'node:net'
import { type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import expressSession from 'express-session'
import flexible from 'rate-limiter-flexible'
import { secondaryStorage } from '../../../runtime/adapters/better-auth.ts'
import { rateLimitStore as expressLimits } from '../../../runtime/adapters/express-rate-limit.ts'
import { sessionStore as expressStore } from '../../../runtime/adapters/express-session.ts'
import { rateLimitStore as fastifyLimits } from '../../../runtime/adapters/fastify-rate-limit.ts'
import { type SessionStoreOptions, sessionStore } from '../../../runtime/adapters/fastify-session.ts'
import { keyv5Store } from '../../../runtime/adapters/keyv.ts'
import { rateLimiter } from '../../../runtime/adapters/rate-limiter-flexible.ts'
import { storageDriver } from '../../../runtime/adapters/unstorage.ts'
import { type Config, type Store, connect } from '../../../runtime/index.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { fillQuota, keysOf } from './support.ts'

type Lost = 'requests' | 'answers'

/** A node, and a client of it behind a proxy. */
async function setUp(t: TestContext, options: { readonly lazy?: boolean } = {}, config: Config = {}) {
  const node = await memoryNode(t, { ...config, plugins: { ...config.plugins, http: { port: 0 } } })
  const port = Number(new URL(node.plugin('http').url!).port)
  const sockets = new Set<Socket>()
  let lost: Lost | undefined
  /** Messages are lost only after the client has sent one with each of these texts in it, the last of them included. */
  let awaited: string[] = []
  let isCut = false
  let drops = 0
  const bytes = { requests: 0, answers: 0 }
  const proxy = createServer((near) => {
    if (isCut) return void near.destroy()
    const far = dial(port, '127.0.0.1')
    for (const [from, to, kind] of [
      [near, far, 'requests'],
      [far, near, 'answers'],
    ] as const) {
      sockets.add(from.on('error', () => undefined).on('close', () => to.destroy()))
      from.on('data', (data) => (bytes[kind] += data.length))
      from.on(
        'data',
        (data) => kind === 'requests' && awaited.length > 0 && data.includes(awaited[0]!) && awaited.shift(),
      )
      from.on('data', (data) => (lost === kind && awaited.length === 0 ? drops++ : to.write(data)))
    }
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  const cut = (): void => {
    isCut = true
    lost = undefined
    for (const socket of sockets) socket.destroy()
  }
  atEnd(t, async () => {
    cut()
    proxy.close()
  })
  const client = await connect(`http://127.0.0.1:${(proxy.address() as AddressInfo).port}`, options)
  atEnd(t, () => client.close())
  await client.get('connected')

  /** Cuts the connection during the write, and lets the client in again after `meanwhile`. Returns the write's error code, if any. */
  async function interrupt(
    kind: Lost,
    write: () => Promise<unknown>,
    meanwhile?: () => unknown,
    from: readonly string[] = [],
  ): Promise<unknown> {
    const before = drops
    lost = kind
    awaited = [...from]
    const outcome = write().then(
      () => 'done',
      (error: { code: string; outcome: string }) => `${error.code}, ${error.outcome}`,
    )
    await until('the proxy has dropped a message', () => drops > before)
    cut()
    await meanwhile?.()
    isCut = false
    return outcome
  }
  return { node, client, interrupt, bytes }
}

function sessionsOn(db: Store, options?: SessionStoreOptions) {
  const store = sessionStore(db, options)
  return {
    get: promisify<string, { user: string } | undefined>(store.get.bind(store)),
    set: promisify(store.set.bind(store)),
    compareAndSet: promisify(store.compareAndSet.bind(store)),
    destroy: promisify(store.destroy.bind(store)),
  }
}

const ofRequest = (user: string): object => ({ user, save: () => undefined })
/** A conditional write can be applied from the client's next message on, which says that the condition holds. */
const verdictOn = (text: string): string[] => [text, '']
const UNKNOWN = 'CONNECTION_LOST, unknown'

for (const lost of ['requests', 'answers'] as const) {
  test(`sessions are created, saved and destroyed although ${lost} are lost`, async (t) => {
    const { node, client, interrupt } = await setUp(t, { lazy: lost === 'answers' })
    const [here, there] = [sessionsOn(client), sessionsOn(node)]
    const session = ofRequest('ann')
    assert.equal(await interrupt(lost, () => here.set('a', session)), 'done')
    assert.deepEqual(await there.get('a'), { user: 'ann' })
    assert.equal(await interrupt(lost, () => here.set('a', Object.assign(session, { user: 'bob' }))), 'done')
    assert.deepEqual(await there.get('a'), { user: 'bob' })
    assert.equal(await interrupt(lost, () => here.destroy('a')), 'done')
    assert.equal(await there.get('a'), undefined)
  })
}

for (const lost of ['requests', 'answers'] as const) {
  test(`compareAndSet is repeated unless that could undo another request, when ${lost} are lost`, async (t) => {
    const { node, client, interrupt } = await setUp(t)
    const [here, there] = [sessionsOn(client), sessionsOn(node)]
    const of = (generation: string, user: string) => ({ user, __fastifySessionMetadata: { generation } })
    const saving = (session: object) => () =>
      there.compareAndSet('a', 'first', session).catch(() => undefined)
    const [saved, regenerated] = [of('first', 'carol'), of('second', 'carol')]
    const ENDED = 'ENOENT, undefined'
    for (const [session, meanwhile, outcome, user] of [
      [saved, undefined, 'done', 'carol'],
      [saved, () => there.destroy('a'), ENDED, undefined],
      [saved, saving(of('third', 'bob')), ENDED, 'bob'],
      [saved, saving(of('first', 'guest')), UNKNOWN, 'guest'],
      [regenerated, undefined, 'done', 'carol'],
      [regenerated, () => there.destroy('a'), ENDED, undefined],
      [regenerated, saving(of('first', 'bob')), 'done', 'carol'],
    ] as const) {
      await there.set('a', of('first', 'guest'))
      const found = await interrupt(
        lost,
        () => here.compareAndSet('a', 'first', session),
        meanwhile,
        verdictOn('carol'),
      )
      assert.deepEqual([found, (await there.get('a'))?.user], [outcome, user])
    }
    let later: Promise<unknown> | undefined
    const outcome = await interrupt(
      lost,
      () => here.compareAndSet('a', 'second', of('second', 'dave')),
      () => void (later = here.compareAndSet('a', 'second', of('second', 'guest'))),
      verdictOn('dave'),
    )
    await later
    assert.deepEqual([outcome, (await there.get('a'))?.user], ['done', 'guest'], 'saves keep their order')
    // Here the connection is lost before the verdict.
    assert.equal(await interrupt(lost, () => here.compareAndSet('a', 'second', of('second', 'ann'))), 'done')
  })
}

for (const tombstoneTtl of [300, 0]) {
  test(`a repeated save does not undo a logout elsewhere, with tombstoneTtl ${tombstoneTtl}`, async (t) => {
    const { node, client, interrupt } = await setUp(t)
    const [here, there] = [sessionsOn(client, { tombstoneTtl }), sessionsOn(node, { tombstoneTtl })]
    await there.set('loaded', { user: 'ann' })
    const saves = [
      ['loaded', (await here.get('loaded'))!, 'done'],
      ['new', ofRequest('ann'), tombstoneTtl > 0 ? 'done' : UNKNOWN],
      ['plain', { user: 'ann' }, UNKNOWN],
    ] as const
    for (const [id, session, expected] of saves) {
      const outcome = await interrupt(
        'answers',
        () => here.set(id, session),
        () => there.destroy(id),
      )
      assert.deepEqual([id, outcome, await there.get(id)], [id, expected, undefined])
    }
  })
}

test('a logout is repeated although a parallel request has saved the session since', async (t) => {
  const { node, client, interrupt } = await setUp(t)
  const here = sessionsOn(client)
  await here.set('a', { user: 'ann' })
  const loaded = (await here.get('a'))!
  assert.equal(
    await interrupt('requests', () => Promise.all([here.destroy('a'), here.set('a', loaded)])),
    'done',
  )
  assert.equal(await sessionsOn(node).get('a'), undefined)
})

test('better-auth replaces a value again, and does not bring a deleted one back', async (t) => {
  const { node, client, interrupt } = await setUp(t)
  const [here, there] = [secondaryStorage(client), secondaryStorage(node)]
  await there.set('a', 'old')
  assert.equal(await here.get('a'), 'old')
  assert.equal(await interrupt('requests', () => here.set('a', 'new')), 'done')
  assert.equal(await there.get('a'), 'new')
  const outcome = await interrupt(
    'answers',
    () => here.set('a', 'newer'),
    () => there.delete('a'),
  )
  assert.deepEqual([outcome, await there.get('a')], [UNKNOWN, null])
})

test('of the lost writes of a cache to one key, only the last is repeated', async (t) => {
  const { node, client, interrupt } = await setUp(t)
  const cache = keyv5Store(client)
  const { revision } = await node.status()
  const writes = (): Promise<unknown> =>
    Promise.all([cache.set('a', 1), cache.delete('a'), cache.set('a', 3)])
  assert.equal(await interrupt('requests', writes), 'done')
  assert.deepEqual([await cache.get('a'), (await node.status()).revision], [3, revision + 1])
})

test('repetitions end with the deadline of the store, and when it is closed', async (t) => {
  const { client, interrupt } = await setUp(t)
  let write: Promise<unknown> | undefined
  const brief = keyv5Store(client.with({ timeoutMs: 400 }))
  const startedMs = performance.now()
  const late = await interrupt(
    'requests',
    () => (write = brief.set('a', 1)),
    () => write!.catch(() => undefined),
  )
  assert.equal(late, UNKNOWN)
  assert.ok(performance.now() - startedMs < 4000, 'before the default deadline')

  await until('the client has reconnected', () => client.put('b', 1).catch(() => undefined))
  const patient = keyv5Store(client.with({ timeoutMs: 3_600_000 }))
  const closed = await interrupt(
    'requests',
    () => patient.set('a', 1),
    () => client.close(),
  )
  assert.equal(closed, UNKNOWN)
})

test('a repeated save does not undo a removed user, an ended cookie or clear()', async (t) => {
  const { node, client, interrupt } = await setUp(t)
  const [here, there] = [sessionsOn(client), sessionsOn(node)]
  const logouts = {
    removed: () => there.set('a', {}),
    ended: () => there.set('a', { cookie: { maxAge: 0 } }),
    cleared: () => promisify(expressStore(expressSession, node).clear)(),
  }
  for (const [name, logout] of Object.entries(logouts)) {
    for (const isNew of [true, false]) {
      await node.deleteMany(await keysOf(node))
      if (!isNew) await there.set('a', {})
      const session = Object.assign((await here.get('a')) ?? {}, ofRequest('ann'))
      const outcome = await interrupt('answers', () => here.set('a', session), logout)
      const expected = isNew || name === 'removed' ? UNKNOWN : 'done'
      assert.deepEqual([name, outcome, (await there.get('a'))?.user], [name, expected, undefined])
    }
  }
})

test('a save is repeated while other sessions change', async (t) => {
  const { node, client, interrupt } = await setUp(t)
  const [here, there] = [sessionsOn(client), sessionsOn(node)]
  await there.set('loaded', {})
  for (const id of ['loaded', 'new']) {
    const session = Object.assign((await here.get(id)) ?? {}, ofRequest('ann'))
    const outcome = await interrupt(
      'requests',
      () => here.set(id, session),
      () => there.destroy('other'),
    )
    assert.deepEqual([outcome, await there.get(id)], ['done', { user: 'ann' }])
  }
})

test('a logout passes at the quota, and a repeated save does not undo it', async (t) => {
  const { node, client, interrupt } = await setUp(t, {}, { limits: { memoryBytes: 4 * 1024 * 1024 } })
  const [here, there] = [sessionsOn(client), sessionsOn(node)]
  const id = 'a'.repeat(32)
  async function logOutAtQuota(): Promise<void> {
    await fillQuota(node)
    await there.destroy('absent')
    await there.destroy(id)
    assert.deepEqual(await keysOf(node, 'sessions/'), ['sessions/#'])
    await node.delete('fill/0')
  }
  const outcome = await interrupt('answers', () => here.set(id, {}), logOutAtQuota)
  assert.deepEqual([outcome, await there.get(id)], [UNKNOWN, undefined])
})

test('a logout and a save wait while other writes fill the queue', async (t) => {
  const db = await memoryNode(t, { limits: { queueBytes: 2 ** 20 } })
  const sessions = sessionsOn(db)
  await sessions.set('a', { user: 'ann' })
  const burst = Promise.all([1, 2, 3].map((n) => db.put(`page/${n}`, new Uint8Array(600_000))))
  const refused = assert.rejects(burst, { code: 'OVERLOADED' })
  await Promise.all([refused, sessions.destroy('a'), sessions.set('b', { user: 'bob' })])
  assert.deepEqual([await sessions.get('a'), await sessions.get('b')], [undefined, { user: 'bob' }])
})

test('a repeated put undoes no later write of another process', async (t) => {
  const { node, client, interrupt } = await setUp(t)
  for (const create of [keyv5Store, secondaryStorage]) {
    const [here, there] = [create(client), create(node)]
    assert.equal(await interrupt('answers', () => here.set('a', 'first')), 'done')
    for (const later of ['later', null]) {
      const change = (): Promise<unknown> => (later === null ? there.delete('a') : there.set('a', later))
      const outcome = await interrupt('answers', () => here.set('a', 'lost'), change)
      assert.deepEqual([outcome, (await there.get('a')) ?? null], [UNKNOWN, later])
    }
  }
})

test('listings of names and clear() are repeated, and download no values', async (t) => {
  const { node, client, interrupt, bytes } = await setUp(t)
  const [keyv, driver, sessions] = [
    keyv5Store(client),
    storageDriver(client),
    expressStore(expressSession, client),
  ]
  const page = 'x'.repeat(100_000)
  await Promise.all([
    keyv.set('a', page),
    keyv.set('#hashed', page),
    driver.setItem('a', page),
    sessionsOn(node).set('a', { page }),
  ])
  const before = bytes.answers
  let found: unknown
  await interrupt(
    'answers',
    async () => (found = await Promise.all([driver.getKeys(), promisify(sessions.length)()])),
  )
  assert.deepEqual(found, [['a'], 1])
  await interrupt('answers', () => Promise.all([keyv.clear(), driver.clear(), promisify(sessions.clear)()]))
  assert.deepEqual(await keysOf(node), ['sessions/#'])
  assert.ok(bytes.answers - before < page.length, `${bytes.answers - before} bytes`)
  await assert.rejects(
    client.entries({ keysOnly: 1 as never }).next(),
    /keysOnly: found 1, expected true or false/,
  )
})

for (const reserve of [undefined, 10]) {
  test(`rate limiters repeat a lost count, with reserve ${reserve}`, async (t) => {
    const { client, interrupt } = await setUp(t, {}, { plugins: { coordination: true } })
    const limiter = rateLimiter(flexible, client, { points: 5, duration: 3600, reserve })
    const forExpress = expressLimits(client, { reserve })
    forExpress.init({ windowMs: 3_600_000 })
    const forFastify = new (fastifyLimits(client, { reserve }))({})
    const incr = promisify((key: string, done: Parameters<typeof forFastify.incr>[1]) =>
      forFastify.incr(key, done, 3_600_000, 5),
    )
    for (const count of [
      async (key: string) => (await limiter.consume(key)).consumedPoints,
      async (key: string) => (await forExpress.increment(key)).totalHits,
      async (key: string) => (await incr(key))!.current,
      (key: string) => secondaryStorage(client).increment(`192.0.2.1|/${key}`, 3600),
    ]) {
      await count('first')
      const counts: number[] = []
      for (const lost of ['requests', 'answers'] as const)
        await interrupt(lost, async () => counts.push(await count(lost)))
      assert.deepEqual(counts, [1, 2], String(count))
    }
    if (reserve !== undefined) return
    assert.equal(await interrupt('answers', () => limiter.reward('answers')), UNKNOWN)
    assert.equal((await limiter.get('answers'))!.consumedPoints, 1)
    assert.equal(await interrupt('answers', () => forExpress.decrement('answers')), UNKNOWN)
    assert.equal((await forExpress.get('answers'))!.totalHits, 1)
  })
}

test('a count that is repeated neither skips a block nor shortens one', async (t) => {
  const { client, interrupt } = await setUp(t, {}, { plugins: { coordination: true } })
  const limiter = rateLimiter(flexible, client, { points: 1, duration: 600, blockDuration: 3600 })
  await limiter.consume('a')
  await interrupt('answers', () => limiter.consume('a'))
  assert.ok((await limiter.get('a'))!.msBeforeNext > 600_000)
  assert.equal(await interrupt('requests', () => limiter.block('a', 0)), 'done')
  await interrupt('answers', () => limiter.consume('a'))
  assert.equal((await limiter.get('a'))!.msBeforeNext, -1)
})
