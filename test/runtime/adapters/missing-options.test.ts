/** An adapter never takes a missing prefix, name or key for the default, or for all. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import session from 'express-session'
import * as flexible from 'rate-limiter-flexible'
import { secondaryStorage } from '../../../runtime/adapters/better-auth.ts'
import { rateLimitStore as expressLimits } from '../../../runtime/adapters/express-rate-limit.ts'
import { sessionStore as expressSessions } from '../../../runtime/adapters/express-session.ts'
import { rateLimitStore as fastifyLimits } from '../../../runtime/adapters/fastify-rate-limit.ts'
import { sessionStore as fastifySessions } from '../../../runtime/adapters/fastify-session.ts'
import { keyv5Store, keyvStore } from '../../../runtime/adapters/keyv.ts'
import { cacheHandler } from '../../../runtime/adapters/next.ts'
import { flagProvider } from '../../../runtime/adapters/openfeature.ts'
import { rateLimiter } from '../../../runtime/adapters/rate-limiter-flexible.ts'
import { createAdapter, createEmitter } from '../../../runtime/adapters/socket.io.ts'
import mountedDriver, { storageDriver } from '../../../runtime/adapters/unstorage.ts'
import type { Store } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'
import { client } from './socket.io-clients.ts'
import { names, server, store } from './socket.io-servers.ts'

const ADAPTERS: readonly ((db: Store, options: never) => unknown)[] = [
  secondaryStorage,
  expressLimits,
  fastifyLimits,
  fastifySessions,
  keyv5Store,
  keyvStore,
  flagProvider,
  createAdapter,
  createEmitter,
  storageDriver,
  (db, options) => expressSessions(session, db, options),
  (db, options) => rateLimiter(flexible, db, options),
  (_, options: object) => mountedDriver(Object.assign(options, { connect: './data' })),
]

test('a prefix, a name or a secret that is named must have a value, and a promise is no options object', async (t) => {
  const db = await memoryNode(t)
  const refuses = (option: string, create: () => unknown): void =>
    assert.throws(create, { code: 'INVALID_OPTION', message: new RegExp(`${option}: found`) })
  for (const create of ADAPTERS) refuses('options', () => create(db, Promise.resolve({}) as never))
  for (const missing of [undefined, null, ''] as never[]) {
    for (const create of ADAPTERS) refuses('prefix', () => create(db, { prefix: missing } as never))
    refuses('cache', () => cacheHandler(() => db, { cache: missing }))
    for (const option of ['tokenEnv', 'ca'])
      refuses(option, () => mountedDriver({ connect: './data', [option]: missing }))
  }
  refuses('keyPrefix', () =>
    rateLimiter(flexible, db, { points: 1, duration: 1, keyPrefix: undefined as never }),
  )
})

test('an undefined key is refused, also in a cache', async (t) => {
  const db = await memoryNode(t, { plugins: { cache: true } })
  const key = undefined as never
  for (const keyv of [keyvStore(db), keyvStore(db, { cache: 'items' })])
    for (const call of [() => keyv.set(key, 1), () => keyv.get(key), () => keyv.delete(key)])
      await assert.rejects(call, { code: 'INVALID_KEY' })
})

test('an emitter refuses a missing room, and sends to nobody for an empty list', async (t) => {
  const db = await store(t)
  const { io, port } = await server(t, db)
  const user = await client(t, port)
  await io.fetchSockets()
  const emitter = createEmitter(db)
  assert.throws(() => emitter.except(undefined as never), /rooms: found undefined/)
  emitter.to([]).emit('for nobody')
  emitter.to([]).to(user.socket.id!).emit('end')
  assert.deepEqual(names(await user.upTo('end')), ['end'])
})
