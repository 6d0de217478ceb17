/** A lifetime that is given as text is honoured or refused, and never dropped. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import fastifyCookie from '@fastify/cookie'
import fastifySession from '@fastify/session'
import fastify from 'fastify'
import { Keyv } from 'keyv-5'
import * as flexible from 'rate-limiter-flexible'
import { secondaryStorage } from '../../../runtime/adapters/better-auth.ts'
import { sessionStore } from '../../../runtime/adapters/fastify-session.ts'
import { keyv5Store } from '../../../runtime/adapters/keyv.ts'
import { rateLimiter } from '../../../runtime/adapters/rate-limiter-flexible.ts'
import { storageDriver } from '../../../runtime/adapters/unstorage.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { keysOf } from './support.ts'

for (const options of [{}, { cache: 'items' }]) {
  test(`keyv 5 honours digits, and keyv and unstorage refuse other texts, with ${JSON.stringify(options)}`, async (t) => {
    const clock = stopSystemClock(t)
    const db = await memoryNode(t, { plugins: { cache: true } })
    const store = keyv5Store(db, options)
    const keyv = new Keyv({ store, ttl: '60000' as never })
    await keyv.set('brief', 1)
    await keyv.set('endless', 2, '0' as never)
    assert.deepEqual(await keyv.get(['brief', 'endless']), [1, 2])
    await clock.advance(120_000)
    assert.deepEqual(await keyv.get(['brief', 'endless']), [undefined, 2])
    for (const ttl of ['1h', '', true]) await assert.rejects(store.set('a', 1, ttl as never), /ttl: found/)
    await assert.rejects(storageDriver(db, options).setItem('a', '1', { ttl: '60' as never }), /ttl/)
  })
}

test('better-auth, @fastify/session and rate-limiter-flexible refuse what is no number', async (t) => {
  const db = await memoryNode(t, { plugins: { coordination: true } })
  await assert.rejects(secondaryStorage(db).set('a', '1', '60' as never), /ttl/)
  const limiter = rateLimiter(flexible, db, { points: 1, duration: 1 })
  for (const seconds of ['1h', undefined])
    await assert.rejects(limiter.block('a', seconds as never), /duration/)
  const app = fastify()
  atEnd(t, () => app.close())
  await app.register(fastifyCookie)
  const cookie = { secure: false, maxAge: '60000' as never }
  await app.register(fastifySession, { store: sessionStore(db), secret: 's'.repeat(32), cookie })
  app.get('/', () => '')
  assert.match((await app.inject('/')).body, /cookie.maxAge: found/)
  assert.deepEqual(await keysOf(db), [])
})
