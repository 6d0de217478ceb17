/** Reads that follow a write which the library has not awaited, and writes that meet a closing node. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import express from 'express'
import session from 'express-session'
import { definePlugin } from '../../../engine/plugin.ts'
import { rateLimitStore } from '../../../runtime/adapters/express-rate-limit.ts'
import { sessionStore as expressStore } from '../../../runtime/adapters/express-session.ts'
import { sessionStore } from '../../../runtime/adapters/fastify-session.ts'
import { keyvStore } from '../../../runtime/adapters/keyv.ts'
import { storageDriver } from '../../../runtime/adapters/unstorage.ts'
import { type Config, type Store, connect } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { serve } from './support.ts'

function sessionsOn(db: Store) {
  const store = sessionStore(db)
  return {
    get: promisify<string, { user: string } | undefined>(store.get.bind(store)),
    set: promisify(store.set.bind(store)),
    compareAndSet: promisify(store.compareAndSet.bind(store)),
    destroy: promisify(store.destroy.bind(store)),
  }
}

async function clientOf(t: TestContext, dir: string, options: { lazy?: boolean; timeoutMs?: number } = {}) {
  const client = await connect(join(dir, 'data'), options)
  atEnd(t, () => client.close())
  return client
}

for (const kind of ['a node', 'a client', 'a lazy client'] as const) {
  test(`a read of a session follows the saves and deletes in progress, on ${kind}`, async (t) => {
    const dir = await temporary(t)
    const node = await fileNode(t, dir)
    const db = kind === 'a node' ? node : await clientOf(t, dir, { lazy: kind === 'a lazy client' })
    const [writer, reader] = [sessionsOn(db), sessionsOn(db)]
    const userAfter = async (...writes: Promise<unknown>[]): Promise<string | undefined> =>
      (await Promise.all([reader.get('a'), ...writes]))[0]?.user

    assert.equal(await userAfter(writer.set('a', { user: 'ann' })), 'ann')
    const saves = ['bob', 'carol'].map((user) => writer.compareAndSet('a', 'a', { user }))
    assert.equal(await userAfter(...saves), 'carol')
    const saved = writer.set('a', { user: 'dave' })
    await assert.rejects(writer.set('a', { user: 'x'.repeat(2 ** 21) }), { code: 'VALUE_TOO_LARGE' })
    assert.equal(await userAfter(saved), 'dave')
    assert.equal(await userAfter(writer.destroy('a')), undefined)
  })
}

test('the page after a redirect sees a login, a new lifetime and a logout', async (t) => {
  const store = expressStore(session, await fileNode(t, await temporary(t)))
  const app = express()
  app.use(session({ store, secret: 'secret', resave: false, saveUninitialized: false }))
  app.get('/', (request, response) => {
    response.json([Reflect.get(request.session, 'user'), request.session.cookie.originalMaxAge !== null])
  })
  app.get('/:action', (request, response) => {
    const { action } = request.params
    if (action === 'login') Object.assign(request.session, { user: 'ann' })
    else if (action === 'remember') request.session.cookie.maxAge = 3_600_000
    else request.session.destroy(() => undefined)
    response.redirect('/')
  })
  const url = await serve(t, app)
  let cookie = ''
  async function follow(action: string): Promise<unknown> {
    const redirect = await fetch(`${url}/${action}`, { redirect: 'manual', headers: { cookie } })
    cookie = redirect.headers.get('set-cookie')?.split(';')[0] ?? cookie
    const page = await (await fetch(url, { headers: { cookie } })).json()
    await redirect.text()
    return page
  }
  for (let round = 0; round < 5; round++) {
    assert.deepEqual(await follow('login'), ['ann', false])
    assert.deepEqual(await follow('remember'), ['ann', true])
    assert.deepEqual(await follow('logout'), [null, false])
  }
})

test('a read that waits for saves keeps its deadline, and holds up no other session', async (t) => {
  const clock = stopSystemClock(t)
  const node = await fileNode(t, await temporary(t))
  const db = node.with({ timeoutMs: 1000 })
  const sessions = sessionsOn(db)
  await sessions.set('a', { user: 'ann' })
  const released = Promise.withResolvers<void>()
  const putIf = db.putIf.bind(db)
  const held = Object.create(db, {
    putIf: { value: (...given: Parameters<typeof putIf>) => released.promise.then(() => putIf(...given)) },
    getEntry: { value: db.getEntry.bind(db) },
    with: { value: db.with.bind(db) },
  }) as Store
  const slow = sessionsOn(held)
  const saved = slow.compareAndSet('a', 'a', { user: 'bob' })
  const read = assert.rejects(slow.get('a'), { code: 'TIMEOUT', message: /1000 ms for an earlier write/ })
  assert.equal(await slow.get('b'), undefined)
  await clock.advance(1000)
  await read
  released.resolve()
  await saved
})

for (const cache of [undefined, 'items']) {
  test(`keyv and unstorage read what they are still writing, ${cache ? 'in a cache' : 'in keys'}`, async (t) => {
    const db = await fileNode(t, await temporary(t), { plugins: { cache: true } })
    const keyv = keyvStore(db, { cache })
    assert.deepEqual(await Promise.all([keyv.set('a', 1), keyv.get('a'), keyv.has('a')]), [true, 1, true])
    assert.deepEqual(await Promise.all([keyv.delete('a'), keyv.get('a')]), [true, undefined])
    const driver = storageDriver(db, { cache })
    assert.equal((await Promise.all([driver.setItem('a', 'new'), driver.getItem('a')]))[1], 'new')
    assert.equal((await Promise.all([driver.removeItem('a'), driver.hasItem('a')]))[1], false)
  })
}

for (const reserve of [undefined, 10]) {
  test(`express-rate-limit counts after a refund or reset in progress, with reserve ${reserve}`, async (t) => {
    const db = await fileNode(t, await temporary(t), { plugins: { coordination: true } })
    const store = rateLimitStore(db, { reserve })
    store.init({ windowMs: 3_600_000 })
    await store.increment('a')
    assert.equal((await Promise.all([store.decrement('a'), store.increment('a')]))[1].totalHits, 1)
    assert.equal((await Promise.all([store.resetKey('a'), store.increment('a')]))[1].totalHits, 1)
  })
}

test('a save and a logout wait for a node that is closing, but not for a closed client', async (t) => {
  const dir = await temporary(t)
  const [closing, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const slow = definePlugin({
    name: 'slow',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ctx.onClose(() => (closing.resolve(), released.promise)),
  })
  const node = await fileNode(t, dir, { use: [slow], plugins: { slow: true } } as Config)
  atEnd(t, async () => released.resolve())
  const client = await clientOf(t, dir)
  const db = client.with({ timeoutMs: 60_000 })
  const sessions = sessionsOn(db)
  await sessions.set('old', { user: 'ann' })

  const closed = node.close()
  await closing.promise
  // Each repetition derives a store with the rest of its deadline.
  const derived = t.mock.method(db, 'with')
  let hasEnded = false
  const writes = Promise.all([sessions.set('new', { user: 'bob' }), sessions.destroy('old')])
  void writes.catch(() => undefined).then(() => (hasEnded = true))
  await until('both calls were repeated several times', () => hasEnded || derived.mock.callCount() >= 10)
  released.resolve()
  await closed
  await fileNode(t, dir)
  await writes
  assert.deepEqual([await sessions.get('new'), await sessions.get('old')], [{ user: 'bob' }, undefined])

  await client.close()
  derived.mock.resetCalls()
  await assert.rejects(sessions.destroy('new'), { code: 'STOPPED' })
  assert.ok(derived.mock.callCount() <= 2)
})

test('a read follows a save on a lazy client whose node has yet to start', async (t) => {
  const dir = await temporary(t)
  const sessions = sessionsOn(await clientOf(t, dir, { lazy: true }))
  const calls = [sessions.set('a', { user: 'ann' }), sessions.get('a'), fileNode(t, dir)]
  assert.deepEqual((await Promise.all(calls))[1], { user: 'ann' })
})

test("the time for a lazy client's first connection does not limit a read that waits for a write", async (t) => {
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  await fileNode(t, dir)
  const db = await clientOf(t, dir, { lazy: true, timeoutMs: 500 })
  const released = Promise.withResolvers<void>()
  const put = db.put.bind(db)
  const held = Object.create(db, {
    put: { value: (...given: Parameters<typeof put>) => released.promise.then(() => put(...given)) },
    getEntry: { value: db.getEntry.bind(db) },
    with: { value: db.with.bind(db) },
  }) as Store
  const keyv = keyvStore(held)
  const calls = Promise.allSettled([keyv.set('a', 1), keyv.get('a')])
  await db.get('connected')
  await clock.advance(800)
  released.resolve()
  assert.deepEqual((await calls)[1], { status: 'fulfilled', value: 1 })
})
