/** Adapters that were given the promise of a store which could not be opened. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { promisify } from 'node:util'
import flexible from 'rate-limiter-flexible'
import { secondaryStorage } from '../../../runtime/adapters/better-auth.ts'
import { rateLimitStore } from '../../../runtime/adapters/express-rate-limit.ts'
import { sessionStore as expressSessions } from '../../../runtime/adapters/express-session.ts'
import { rateLimitStore as fastifyLimits } from '../../../runtime/adapters/fastify-rate-limit.ts'
import { sessionStore as fastifySessions } from '../../../runtime/adapters/fastify-session.ts'
import { keyv5Store, keyvStore } from '../../../runtime/adapters/keyv.ts'
import { flagProvider } from '../../../runtime/adapters/openfeature.ts'
import { rateLimiter } from '../../../runtime/adapters/rate-limiter-flexible.ts'
import { storageDriver } from '../../../runtime/adapters/unstorage.ts'
import type { Store } from '../../../runtime/index.ts'
import { settled } from '../../support/clock.ts'

type Get = (id: string, callback: (error?: unknown) => void) => void

class LibraryStore {
  declare get: Get
  createSession(): object {
    return {}
  }
}

/** Each creates an adapter, and returns one of its calls. */
const ADAPTERS: Record<string, (db: Promise<Store>) => () => Promise<unknown>> = {
  'better-auth': (db) => {
    const storage = secondaryStorage(db)
    return () => storage.get('a')
  },
  'express-rate-limit': (db) => {
    const store = rateLimitStore(db)
    store.init({ windowMs: 1000 })
    return () => store.increment('a')
  },
  'express-session': (db) => {
    const store = expressSessions({ Store: LibraryStore }, db)
    return promisify(store.get.bind(store, 'a'))
  },
  'fastify-rate-limit': (db) => {
    const store = new (fastifyLimits(db))({})
    return promisify((callback: (error?: unknown) => void) => store.read('a', callback))
  },
  'fastify-session': (db) => {
    const store = fastifySessions(db)
    return promisify((callback: (error?: unknown) => void) => store.get('a', callback))
  },
  keyv: (db) => {
    const store = keyvStore(db)
    return () => store.set('a', 1)
  },
  'keyv 5': (db) => {
    const store = keyv5Store(db)
    return () => store.clear()
  },
  openfeature: (db) => {
    const provider = flagProvider(db)
    return () => provider.initialize()
  },
  'rate-limiter-flexible': (db) => {
    const limiter = rateLimiter(flexible, db, { points: 1, duration: 1 })
    return () => limiter.consume('a')
  },
  unstorage: (db) => {
    const driver = storageDriver(db)
    return () => driver.getKeys()
  },
}

for (const [name, create] of Object.entries(ADAPTERS)) {
  test(`${name}: a rejected promise is handled, and is the error of each call`, async () => {
    const error = new Error('no store')
    const call = create(Promise.reject(error))
    // An unhandled rejection fails the test meanwhile.
    await settled()
    await assert.rejects(call(), error)
    await assert.rejects(call(), error)
  })
}
