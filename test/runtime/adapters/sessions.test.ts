/** The session stores, through express-session and @fastify/session. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { type TestContext, describe, test } from 'node:test'
import { promisify } from 'node:util'
import fastifyCookie from '@fastify/cookie'
import fastifySession from '@fastify/session'
import express from 'express'
import session from 'express-session'
import fastify from 'fastify'
import { sessionStore as expressStore } from '../../../runtime/adapters/express-session.ts'
import { type SessionStoreOptions, sessionStore } from '../../../runtime/adapters/fastify-session.ts'
import { type Store, connect } from '../../../runtime/index.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { AWKWARD_NAMES, fillQuota, keysOf, serve } from './support.ts'

const require = createRequire(import.meta.url)
// Not imported, because both versions declare the type of `request.session`.
const fastifySession111 = require('fastify-session-11.1') as typeof fastifySession

const secret = 'a secret that has more than 32 characters'
const HOUR_MS = 3_600_000

interface Data {
  count?: number
  recent?: object
  cookie: { maxAge?: number | undefined; httpOnly?: boolean | undefined; expires?: Date | null | undefined }
  destroy(callback: () => void): unknown
  regenerate(callback: () => void): unknown
  reload(callback: () => void): unknown
  save(callback: (error?: unknown) => void): unknown
}

type Send = (action: string, cookie: string) => Promise<{ body: string; cookie: string | undefined }>

/** The routes of both applications. `slow` does not answer until the test lets it. */
class Actions {
  readonly entered = Promise.withResolvers<void>()
  readonly released = Promise.withResolvers<void>()
  /** The request of the last action with `keep`, which outlives its response as that of a WebSocket does. */
  kept: { readonly session: Data } | undefined

  async run(action: string, request: { readonly session: Data }): Promise<string> {
    const data = request.session
    if (action.startsWith('keep')) this.kept = request
    if (action.startsWith('slow')) {
      this.entered.resolve()
      await this.released.promise
    }
    if (action.endsWith('count')) data.count = (data.count ?? 0) + 1
    if (action.startsWith('remember')) data.cookie.maxAge = 1000 * HOUR_MS
    if (action.startsWith('view')) data.recent = action === 'view-a' ? { b: 1, a: 1 } : { a: 1, b: 1 }
    if (action === 'extend') data.cookie.maxAge = HOUR_MS + 30_000
    if (action.startsWith('transient')) data.cookie.expires = false as never
    if (action === 'expose') data.cookie.httpOnly = false
    if (action === 'logout') await new Promise<void>((resolve) => void data.destroy(resolve))
    if (action.includes('regenerate')) await new Promise<void>((resolve) => void data.regenerate(resolve))
    if (action.endsWith('regenerate-count')) request.session.count = 1
    return String(data.count ?? 0)
  }
}

/** A browser: it keeps its cookie, also after a logout. */
function browser(send: Send): (action: string) => Promise<string> {
  let cookie = ''
  return async (action) => {
    const answer = await send(action, cookie)
    cookie = answer.cookie?.split(';')[0] ?? cookie
    return answer.body
  }
}

interface Setup {
  /** Without it, the library's memory store. */
  readonly db?: Store
  readonly options?: SessionStoreOptions & { readonly touch?: boolean }
  readonly cookie?: { readonly maxAge?: number }
  readonly actions?: Actions
  /** The id of every session, in place of random ones. */
  readonly id?: string
}

async function expressApp(t: TestContext, setup: Setup): Promise<Send> {
  const { db, options, cookie = { maxAge: HOUR_MS }, actions = new Actions() } = setup
  const store: session.Store = db ? expressStore(session, db, options) : new session.MemoryStore()
  const app = express()
  const ids = setup.id === undefined ? {} : { genid: () => setup.id! }
  app.use(session({ store, secret, cookie, resave: false, saveUninitialized: false, ...ids }))
  app.get('/:action', (request, response, next) => {
    actions.run(request.params.action, request).then((body) => response.send(body), next)
  })
  app.use((error: { code: string }, _: unknown, response: express.Response, _next: unknown) => {
    response.status(500).send(error.code)
  })
  const url = await serve(t, app)
  return async (action, sent) => {
    const response = await fetch(`${url}/${action}`, { headers: { cookie: sent } })
    return { body: await response.text(), cookie: response.headers.getSetCookie()[0] }
  }
}

async function fastifyApp(t: TestContext, setup: Setup, library = fastifySession): Promise<Send> {
  const { db, options, cookie = { maxAge: HOUR_MS }, actions = new Actions() } = setup
  const app = fastify()
  atEnd(t, () => app.close())
  await app.register(fastifyCookie)
  const store: fastifySession.SessionStore = db ? sessionStore(db, options) : new library.MemoryStore()
  await app.register(library, {
    store,
    secret,
    cookie: { ...cookie, secure: false },
    saveUninitialized: false,
    ...(setup.id !== undefined && { idGenerator: () => setup.id! }),
  })
  app.setErrorHandler((error: { code: string }) => error.code)
  app.get<{ Params: { action: string } }>('/:action', (request) =>
    actions.run(request.params.action, request),
  )
  return async (action, sent) => {
    const response = await app.inject({ url: `/${action}`, headers: { cookie: sent } })
    return { body: response.body, cookie: [response.headers['set-cookie']].flat().at(-1) }
  }
}

/** The hours that the only session has left. */
async function hoursLeft(db: Store): Promise<number> {
  const [entry, ...others] = await db.entries({ prefix: 'sessions/' }).toArray()
  assert.deepEqual(others, [])
  return Math.round(entry!.ttl! / 3600)
}

async function writesOf(db: Store, work: () => Promise<unknown>): Promise<number> {
  const { revision } = await db.status()
  await work()
  return (await db.status()).revision - revision
}

for (const [name, start] of Object.entries({
  'express-session': expressApp,
  '@fastify/session': fastifyApp,
  '@fastify/session 11.1': (t: TestContext, setup: Setup) => fastifyApp(t, setup, fastifySession111),
})) {
  describe(name, () => {
    for (const seed of seeds(20)) {
      test(`answers like the memory store, through connect() under a narrow token (seed ${seed})`, async (t) => {
        const dir = await temporary(t)
        const node = await fileNode(t, dir, { plugins: { auth: true } })
        const grants = [{ prefix: 'sessions/', permissions: ['read', 'write', 'delete'] as const }]
        const { token } = await node.plugin('auth').createToken({ name: 'app', grants })
        const remote = await connect(join(dir, 'data'), { token })
        atEnd(t, () => remote.close())
        const apps = [await start(t, {}), await start(t, { db: remote })]
        const users = [1, 2].map(() => apps.map(browser))
        const random = new Stream(seed, 'sessions')
        for (let step = 0; step < 20; step++) {
          const [expected, actual] = random.pick(users)
          const action = random.pick(['count', 'count', 'count', 'read', 'remember', 'logout', 'regenerate'])
          assert.equal(await actual!(action), await expected!(action), `step ${step}: ${action}`)
        }
      })
    }

    test('the TTL follows the cookie, is renewed by use, and ends the session', async (t) => {
      const clock = stopSystemClock(t)
      const db = await memoryNode(t)
      const visit = browser(await start(t, { db, cookie: { maxAge: 10 * HOUR_MS } }))
      await visit('count')
      await clock.advance(4 * HOUR_MS)
      assert.equal(await hoursLeft(db), 6)
      await visit('read')
      assert.equal(await hoursLeft(db), 10)
      await visit('remember')
      assert.equal(await visit('read'), '1')
      assert.equal(await hoursLeft(db), 1000)
      await clock.advance(1001 * HOUR_MS)
      assert.equal(await visit('read'), '0')
    })

    for (const [cookie, afterMs] of [
      [{ maxAge: HOUR_MS }, 600_000],
      [{}, 600_000],
      [{ maxAge: 400_000 }, 200_000],
    ] as const) {
      test(`with touchAfter, two servers renew the cookie ${JSON.stringify(cookie)} once in ${afterMs} ms`, async (t) => {
        const clock = stopSystemClock(t)
        const db = await memoryNode(t)
        const setup = { db, cookie, options: { touchAfter: 600 } }
        const servers = [await start(t, setup), await start(t, setup)]
        let requests = 0
        const visit = browser((...request) => servers[requests++ % 2]!(...request))
        await visit('count')
        for (const writes of [0, 0, 1, 0, 0, 1]) {
          await clock.advance(0.4 * afterMs)
          assert.equal(await writesOf(db, async () => assert.equal(await visit('read'), '1')), writes)
        }
      })
    }

    test('touchAfter skips no change of the data or the cookie, even back to what was loaded', async (t) => {
      const [db, actions] = [await memoryNode(t), new Actions()]
      const visit = browser(await start(t, { db, actions, options: { touchAfter: 600 } }))
      for (const action of ['count', 'count', 'view-a', 'view-b', 'extend', 'expose', 'remember', 'extend'])
        assert.equal(await writesOf(db, () => visit(action)), 1, action)
      assert.equal(await writesOf(db, () => visit('view-b')), 0)
      const save = (): Promise<void> => promisify(actions.kept!.session.save).call(actions.kept!.session)
      await visit('keep')
      for (const count of [7, 2]) {
        actions.kept!.session.count = count
        await save()
        assert.equal(await visit('read'), String(count))
      }
      await visit('keep')
      actions.kept!.session.cookie.expires = new Date(Date.now() + HOUR_MS - 60_000)
      assert.equal(await writesOf(db, save), 1)
    })

    for (const [parallel, count] of [
      ['count', '2'],
      ['logout', '0'],
    ] as const) {
      test(`a renewal that is due does not undo a ${parallel} at another server`, async (t) => {
        const clock = stopSystemClock(t)
        const [db, actions] = [await memoryNode(t), new Actions()]
        const setup = { db, actions, options: { touchAfter: 60 } }
        const [one, other] = [await start(t, setup), await start(t, setup)]
        const visit = browser((action, cookie) => (action === 'slow' ? one : other)(action, cookie))
        await visit('count')
        await clock.advance(120_000)
        const slow = visit('slow')
        await actions.entered.promise
        await visit(parallel)
        actions.released.resolve()
        await slow
        assert.equal(await visit('read'), count)
      })
    }

    test('a cookie without an end gets the default TTL', async (t) => {
      const db = await memoryNode(t)
      await browser(await start(t, { db, cookie: {} }))('count')
      assert.equal(await hoursLeft(db), 24)
    })

    for (const actions of [['transient-count'], ['count', 'transient']]) {
      test(`a session outlives cookie.expires = false (${actions.join(', ')})`, async (t) => {
        const db = await memoryNode(t)
        // @fastify/session would restore a `maxAge` at the next request.
        const cookie = name === 'express-session' ? { maxAge: HOUR_MS } : {}
        const visit = browser(await start(t, { db, cookie, options: { touchAfter: 60 } }))
        for (const action of actions) await visit(action)
        assert.deepEqual([await visit('read'), await visit('count'), await visit('read')], ['1', '2', '2'])
        assert.equal(await hoursLeft(db), 24)
      })
    }

    for (const late of ['slow', 'slow-count']) {
      test(`a request that ends after the logout does not revive the session (${late})`, async (t) => {
        const actions = new Actions()
        const visit = browser(await start(t, { db: await memoryNode(t), actions }))
        await visit('count')
        const slow = visit(late)
        await actions.entered.promise
        await visit('logout')
        actions.released.resolve()
        await slow
        assert.equal(await visit('read'), '0')
      })
    }

    test('a late save updates a session, but never creates it again', async (t) => {
      const clock = stopSystemClock(t)
      const [db, actions] = [await memoryNode(t), new Actions()]
      const send = await start(t, { db, actions, options: { tombstoneTtl: 0 } })
      const reload = () => new Promise<void>((resolve) => void actions.kept!.session.reload(resolve))
      const save = (count: number) => {
        const data = Object.assign(actions.kept!.session, { count })
        data.cookie.maxAge = HOUR_MS
        return promisify(data.save.bind(data))()
      }
      const origins = {
        loaded: ['count', 'keep'],
        created: ['keep-count'],
        regenerated: ['count', 'keep-regenerate-count'],
      }
      for (const [origin, steps] of Object.entries(origins)) {
        for (const end of ['logout', 'regenerate', 'expiry', 'clear']) {
          for (const reloads of ['never', 'before the end', 'after the end']) {
            const what = `${origin}, ended by ${end}, reloaded ${reloads}`
            const visit = browser(send)
            for (const step of steps) await visit(step)
            if (reloads === 'before the end') await reload()
            await save(7)
            assert.equal(await visit('read'), '7', what)
            if (end === 'expiry') await clock.advance(2 * HOUR_MS)
            else if (end === 'clear') await promisify(expressStore(session, db).clear)()
            else await visit(end)
            const keys = await keysOf(db)
            if (reloads === 'after the end') await reload()
            if (start === fastifyApp) await assert.rejects(save(8), { code: 'ENOENT' }, what)
            else await save(8)
            assert.deepEqual(await keysOf(db), keys, what)
          }
        }
      }
    })

    test('with tombstoneTtl: 0 a new session may have the id of a destroyed one', async (t) => {
      const db = await memoryNode(t)
      const visit = browser(await start(t, { db, id: 'same', options: { tombstoneTtl: 0 } }))
      for (const end of ['logout', 'regenerate']) {
        await visit('count')
        await visit(end)
        await visit('count')
        assert.equal(await visit('read'), '1', end)
      }
      await visit('regenerate')
      assert.equal((await keysOf(db)).length, 1)
    })

    test('a failure of the store is an error, not a new session', async (t) => {
      const db = await memoryNode(t)
      const visit = browser(await start(t, { db }))
      await visit('count')
      await db.close()
      assert.equal(await visit('read'), 'STOPPED')
    })
  })
}

for (const touchAfter of [0, 60]) {
  describe(`generations of @fastify/session, with touchAfter ${touchAfter}`, () => {
    const cookieOf = (answer: { cookie: string | undefined }): string => answer.cookie!.split(';')[0]!

    test('a slow request changes nothing after the end of its session, and its cookie is cleared', async (t) => {
      const clock = stopSystemClock(t)
      const db = await memoryNode(t)
      for (const end of ['logout', 'regenerate', 'regenerate-count']) {
        for (const [late, idleMs] of [
          ['slow', 0],
          ['slow', 120_000],
          ['slow-count', 0],
          ['slow-regenerate', 0],
        ] as const) {
          const what = `${late} after ${idleMs} ms, beside ${end}`
          const setup = { db, actions: new Actions(), options: { touchAfter } }
          const [one, other] = [await fastifyApp(t, setup), await fastifyApp(t, setup)]
          const cookie = cookieOf(await one('count', ''))
          await clock.advance(idleMs)
          const slow = one(late, cookie)
          await setup.actions.entered.promise
          await other(end, cookie)
          const { revision } = await db.status()
          setup.actions.released.resolve()
          assert.equal(cookieOf(await slow), 'sessionId=', what)
          assert.equal((await db.status()).revision, revision, what)
          assert.equal((await one('read', cookie)).body, '0', what)
        }
      }
    })

    test('a session of 11.1 stays valid until it is regenerated', async (t) => {
      const setup = { db: await memoryNode(t), options: { touchAfter } }
      const [before, after] = [await fastifyApp(t, setup, fastifySession111), await fastifyApp(t, setup)]
      const cookie = cookieOf(await before('count', ''))
      assert.equal((await after('count', cookie)).body, '2')
      assert.equal((await before('count', cookie)).body, '3')
      const renewed = cookieOf(await after('read', cookie))
      assert.equal((await after('read', renewed)).body, '3')
      await after('regenerate-count', renewed)
      for (const old of [cookie, renewed]) assert.equal((await after('read', old)).body, '0')
    })

    test('parallel requests of one session share their writes, also under a hashed id', async (t) => {
      const db = await memoryNode(t)
      const send = await fastifyApp(t, { db, id: '#hashed', options: { touchAfter } })
      const cookie = cookieOf(await send('count', ''))
      const { revision } = await db.status()
      const answers = await Promise.all(Array.from({ length: 100 }, () => send('count', cookie)))
      assert.deepEqual(new Set(answers.map(cookieOf)), new Set([cookie]))
      assert.ok((await db.status()).revision < revision + 50)
      assert.equal((await send('read', cookie)).body, answers.at(-1)!.body)
    })

    test('at the quota a session of 11.1 is renewed, and regenerate() ends it', async (t) => {
      const db = await memoryNode(t, { limits: { memoryBytes: 4 * 1024 * 1024 } })
      const setup = { db, options: { touchAfter } }
      const [before, after] = [await fastifyApp(t, setup, fastifySession111), await fastifyApp(t, setup)]
      const cookie = cookieOf(await before('count', ''))
      await before('count', cookie)
      await fillQuota(db)
      const renewed = cookieOf(await after('read', cookie))
      assert.equal((await after('read', renewed)).body, '2')
      await after('regenerate', renewed)
      assert.equal((await after('read', renewed)).body, '0')
    })

    test('the save of an ended cookie deletes its own generation only', async (t) => {
      const db = await memoryNode(t)
      const store = sessionStore(db, { touchAfter })
      const save = promisify(store.compareAndSet.bind(store))
      await db.put('sessions/a', {})
      await assert.rejects(save('a', 'other', { cookie: { maxAge: 0 } }), { code: 'ENOENT' })
      await save('a', 'a', { cookie: { maxAge: 0 } })
      assert.deepEqual(await keysOf(db), [])
    })
  })
}

test('waiting saves of a session are neither overtaken by regenerate() nor refused with a larger one', async (t) => {
  const db = await memoryNode(t)
  const store = sessionStore(db)
  const save = (data: object) =>
    promisify(store.compareAndSet.bind(store))('a', 'a', data).catch((error: { code: string }) => error.code)
  await db.put('sessions/a', {})
  const large = await Promise.all([{ n: 1 }, { n: 2 }, { n: 'x'.repeat(2_000_000) }].map(save))
  assert.deepEqual([large, await db.get('sessions/a')], [[undefined, undefined, 'VALUE_TOO_LARGE'], { n: 2 }])
  const regenerated = { __fastifySessionMetadata: { generation: 'b' } }
  const outcomes = await Promise.all([{ n: 3 }, { n: 4 }, regenerated, { n: 5 }].map(save))
  assert.deepEqual(
    [outcomes, await db.get('sessions/a')],
    [[undefined, undefined, undefined, 'ENOENT'], regenerated],
  )
})

test('data that the application has read is not created again, except under another id', async (t) => {
  const db = await memoryNode(t)
  for (const store of [expressStore(session, db), sessionStore(db)]) {
    const call = (method: string, ...args: unknown[]): Promise<unknown> =>
      promisify(Reflect.get(store, method) as () => void).apply(store, args as [])
    const data = { user: 'ada', cookie: { originalMaxAge: null } }
    await call('set', 'a', data)
    const loaded = await call('get', 'a')
    assert.deepEqual(loaded, data)
    await call('destroy', 'a')
    await call('set', 'a', loaded)
    await call('set', 'b', loaded)
    assert.deepEqual([await call('get', 'a'), await call('get', 'b')], [undefined, data])
    await call('destroy', 'b')
  }
})

describe('the store of express-session', () => {
  test('a late touch keeps the data and the lifetime that a parallel request saved', async (t) => {
    for (const [parallel, hours] of [
      ['count', 1],
      ['remember-count', 1000],
    ] as const) {
      const [db, actions] = [await memoryNode(t), new Actions()]
      const visit = browser(await expressApp(t, { db, actions }))
      await visit('count')
      const slow = visit('slow')
      await actions.entered.promise
      await visit(parallel)
      actions.released.resolve()
      await slow
      assert.equal(await hoursLeft(db), hours)
      assert.equal(await visit('read'), '2')
    }
  })

  test('a renewal reuses the read of its request', async (t) => {
    stopSystemClock(t)
    const db = (await memoryNode(t)).with({})
    const visit = browser(await expressApp(t, { db }))
    await visit('count')
    const { mock } = t.mock.method(db, 'getEntry')
    assert.equal(await writesOf(db, () => visit('read')), 1)
    assert.equal(mock.callCount(), 1)
  })

  test('a renewal is not lost to an earlier one at another server', async (t) => {
    const clock = stopSystemClock(t)
    const [db, actions] = [await memoryNode(t), new Actions()]
    const setup = { db, actions, cookie: {}, id: 'a' }
    const [one, other] = [await expressApp(t, setup), await expressApp(t, setup)]
    const visit = browser((action, cookie) => (action === 'slow' ? one : other)(action, cookie))
    await visit('count')
    const slow = visit('slow')
    await actions.entered.promise
    await visit('read')
    await clock.advance(200)
    actions.released.resolve()
    await slow
    assert.equal(await db.ttl('sessions/a'), 86_400)
  })

  test('with touch: false a request that only reads writes nothing', async (t) => {
    const db = await memoryNode(t)
    const visit = browser(await expressApp(t, { db, options: { touch: false } }))
    await visit('count')
    const { revision } = await db.status()
    assert.equal(await visit('read'), '1')
    assert.equal((await db.status()).revision, revision)
  })

  for (const seed of seeds(20)) {
    test(`its methods match the memory store's, and touch no other keys (seed ${seed})`, async (t) => {
      const opening = memoryNode(t)
      const stores = [new session.MemoryStore(), expressStore(session, opening)]
      const db = await opening
      await db.put('sessions2/a', 1)
      const random = new Stream(seed, 'methods')
      for (let step = 0; step < 200; step++) {
        const id = random.pick(['a', 'b', '', ...AWKWARD_NAMES])
        const expires = random.pick([null, new Date(0), new Date('2100-01-01'), new Date('9999-01-01')])
        const data = { step, at: new Date(step), cookie: { originalMaxAge: null, expires } }
        const [method, ...args] = random.pick<[string, ...unknown[]]>([
          ['set', id, data],
          ['set', id, data],
          ['touch', id, data],
          ['get', id],
          ['destroy', id],
          ['all'],
          [random.chance(0.2) ? 'clear' : 'length'],
        ])
        const [expected, actual] = await Promise.all(
          stores.map((store) => promisify(Reflect.get(store, method) as () => void).apply(store, args as [])),
        )
        assert.deepEqual(actual, expected, `step ${step}: ${method}`)
      }
      assert.deepEqual(await keysOf(db, 'sessions2/'), ['sessions2/a'])
    })
  }

  test('bad arguments are refused when the store is created', async (t) => {
    const db = await memoryNode(t)
    assert.throws(() => expressStore(db as never, db), /library: found an object, expected the module/)
    assert.throws(
      () => sessionStore('http://t@a' as never),
      /db: found a string, expected the result of open/,
    )
    for (const [options, message] of [
      [{ prefix: '' }, /prefix: found "", expected .* ends in "\/" or ":"/],
      [{ prefix: 'sess' }, /prefix: found "sess"/],
      [{ ttl: 0 }, /ttl: found 0, expected seconds, more than 0/],
      [{ ttl: '1h' }, /Write 3600/],
      [{ tombstoneTtl: -1 }, /tombstoneTtl: found -1/],
      [{ touchAfter: -1 }, /touchAfter: found -1/],
      [{ touchAfter: '1m' }, /Write 60/],
      [{ touch: 'no' }, /touch: found "no"/],
      [{ prefx: 'a/' }, /Did you mean "prefix"/],
    ] as const) {
      assert.throws(() => expressStore(session, db, options as never), { code: 'INVALID_OPTION', message })
    }
  })
})

test('compareAndSet without a generation saves nothing', async (t) => {
  const db = await memoryNode(t)
  const store = sessionStore(db)
  await assert.rejects(promisify(store.compareAndSet.bind(store))('a', undefined as never, {}), {
    code: 'INVALID_ARGUMENT',
    message: /generation: found .*, expected a string/,
  })
  assert.deepEqual(await keysOf(db), [])
})

test('at most 4,096 saves of one session wait, and other sessions are not refused', async (t) => {
  const db = await memoryNode(t)
  const store = sessionStore(db)
  const save = promisify(store.compareAndSet.bind(store))
  for (const id of ['a', 'b']) await db.put(`sessions/${id}`, {})
  const saves = Array.from({ length: 4097 }, (_, n) => save('a', 'a', { n }))
  await Promise.all([
    ...saves,
    assert.rejects(save('a', 'a', {}), { code: 'OVERLOADED' }),
    save('b', 'b', {}),
  ])
  assert.deepEqual(await db.get('sessions/a'), { n: 4096 })
  await save('a', 'a', {})
})

test('a save with an invalid session and an invalid id reports the session', async (t) => {
  const store = sessionStore(await memoryNode(t))
  const save = promisify(store.set.bind(store))
  await assert.rejects(save(null as never, { count: 1n }), { name: 'TypeError', message: /BigInt/ })
  await assert.rejects(save(null as never, {}), { code: 'INVALID_KEY' })
})
