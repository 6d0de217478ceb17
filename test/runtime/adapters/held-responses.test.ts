/** A response leaves only after its session has been written, so that another process finds the change. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { createRequire } from 'node:module'
import { type TestContext, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import fastifyCookie from '@fastify/cookie'
import fastifySession from '@fastify/session'
import express, { type Express, type Request, type Response } from 'express'
import session from 'express-session'
import fastify from 'fastify'
import { sessionStore as expressStore } from '../../../runtime/adapters/express-session.ts'
import { sessionStore } from '../../../runtime/adapters/fastify-session.ts'
import type { Store } from '../../../runtime/index.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { withMethods } from './socket.io-servers.ts'
import { serve } from './support.ts'

const secret = 'a secret that has more than 32 characters'
const ignore = (): void => undefined

/** A store whose transactions take so many turns of the event loop that a response which is not held overtakes them. */
async function slowStore(t: TestContext): Promise<{ db: Store; writes: { ended: number; open: number } }> {
  const node = await memoryNode(t)
  const writes = { ended: 0, open: 0 }
  async function txn(...given: Parameters<Store['txn']>): Promise<unknown> {
    writes.open++
    for (let turn = 0; turn < 200; turn++) await setImmediate()
    return node.txn(...given).finally(() => {
      writes.open--
      writes.ended++
    })
  }
  return { db: withMethods(node, { txn: txn as Store['txn'] }), writes }
}

const login = (request: Request): session.Session => Object.assign(request.session, { user: 'ada' })

const ROUTES: Record<string, (request: Request, response: Response) => unknown> = {
  change: login,
  save: (request) => login(request).save(),
  'two-saves': (request) => {
    login(request).save()
    Object.assign(request.session, { role: 'admin' })
  },
  lifetime: (request) => (request.session.cookie.maxAge = 60_000),
  destroy: (request) => request.session.destroy(ignore),
  'destroy-by-id': (request) => request.sessionStore.destroy(request.sessionID),
  unset: (request) => Object.assign(request, { session: null }),
  regenerate: (request) => request.session.regenerate(ignore),
}

for (const kind of ['Express', 'a plain server'] as const) {
  test(`express-session holds a response until its writes have ended, with ${kind}`, async (t) => {
    const { db, writes } = await slowStore(t)
    const store = expressStore(session, db)
    const middleware = session({ store, secret, resave: false, saveUninitialized: true, unset: 'destroy' })
    function route(request: Request, response: Response): void {
      ROUTES[request.url.slice(1)]?.(request, response)
      response.writeHead(302, { location: '/' }).end('moved')
    }
    const plain = createServer((request, response) => {
      middleware(request as Request, response as Response, () =>
        route(request as Request, response as Response),
      )
    })
    const url = await serve(
      t,
      kind === 'Express' ? express().use(middleware, route) : (plain as unknown as Express),
    )
    for (const action of Object.keys(ROUTES)) {
      const first = await fetch(url, { redirect: 'manual' })
      assert.equal(writes.open, 0, 'a new session')
      await first.text()
      const endedBefore = writes.ended
      const headers = { cookie: first.headers.get('set-cookie')!.split(';')[0]! }
      const response = await fetch(`${url}/${action}`, { redirect: 'manual', headers })
      assert.ok(writes.ended - endedBefore >= (action === 'two-saves' ? 2 : 1), action)
      assert.equal(await response.text(), 'moved')
    }
  })
}

test('a failed save releases a large response, and a stream that has begun is not held', async (t) => {
  const node = await memoryNode(t)
  const failure = Promise.withResolvers<never>()
  const saving = new EventTarget()
  const txn = (): Promise<never> => {
    saving.dispatchEvent(new Event('save'))
    return failure.promise
  }
  const store = expressStore(session, withMethods(node, { txn }))
  const app = express().use(session({ store, secret, resave: false, saveUninitialized: false }))
  app.get('/stream', (request, response) => {
    response.flushHeaders()
    login(request).save()
    response.write('event')
  })
  app.get('/large', (request, response) => {
    login(request).save()
    response.send('x'.repeat(2 ** 20))
  })
  const url = await serve(t, app)
  const stream = (await fetch(`${url}/stream`)).body!.getReader()
  assert.equal(Buffer.from((await stream.read()).value).toString(), 'event')
  await stream.cancel()
  const large = fetch(`${url}/large`)
  await once(saving, 'save')
  failure.reject(new Error('refused'))
  assert.equal((await (await large).text()).length, 2 ** 20)
})

// Not imported, because both versions declare the type of `request.session`.
const fastifySession111 = createRequire(import.meta.url)('fastify-session-11.1') as typeof fastifySession

for (const [version, library] of Object.entries({ latest: fastifySession, '11.1': fastifySession111 })) {
  for (const touchAfter of [0, 60]) {
    test(`@fastify/session ${version} waits for what its route has begun, with touchAfter ${touchAfter}`, async (t) => {
      const { db, writes } = await slowStore(t)
      const app = fastify()
      atEnd(t, () => app.close())
      await app.register(fastifyCookie)
      const cookie = { secure: false, maxAge: 3_600_000 }
      await app.register(library, { store: sessionStore(db, { touchAfter }), secret, cookie })
      app.get<{ Params: { action: string } }>('/:action', (request, reply) => {
        if (request.params.action === 'destroy') request.session.destroy(ignore)
        if (request.params.action === 'save') Object.assign(request.session, { user: 'ada' }).save(ignore)
        return reply.redirect('/')
      })
      for (const action of ['save', 'destroy']) {
        const [first] = (await app.inject('/new')).cookies
        await app.inject({ url: `/${action}`, cookies: { [first!.name]: first!.value } })
        assert.equal(writes.open, 0, action)
      }
    })
  }
}
