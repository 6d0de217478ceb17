/** The signal of `db.with` ends long-lived objects in the same way as their option `signal`. */
import assert from 'node:assert/strict'
import { getEventListeners, once } from 'node:events'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { HeldLock } from '../../../plugins/coordination/index.ts'
import type { Store } from '../../../runtime/index.ts'
import { openParty } from '../../runtime/shared-node/parties.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { clientOf } from '../../support/endpoint.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { coordinated, track } from './lock-fixture.ts'

const config = { plugins: { coordination: true, 'event-stream': true } } as const
/** So long that no renewal notices the abort during a test. */
const ttl = 3600
const YEARLY = '0 0 1 1 *'

const STORES: Readonly<Record<string, (t: TestContext) => Promise<Store>>> = {
  'a node': (t) => memoryNode(t, config),
  async 'a client'(t) {
    const root = await temporary(t)
    await fileNode(t, root, config)
    return clientOf(t, join(root, 'data'))
  },
  async 'a shared store'(t) {
    const db = await openParty({ ...config, storage: { dir: await temporary(t) }, log: { level: 'silent' } })
    atEnd(t, () => db.close())
    return db
  },
}

interface Opening {
  /** The store through which the object is opened, with these `options`. */
  readonly view: Store
  readonly options: { readonly signal?: AbortSignal }
  /** The same store without a signal. */
  readonly db: Store
  readonly name: string
}

interface Opened {
  /** Ends the object without the signal. */
  readonly close: () => unknown
  readonly hasEnded: () => boolean | Promise<boolean>
}

const ticketsOf = async (db: Store, name: string): Promise<number> =>
  (await db.entries({ prefix: `locks/${name}/` }).toArray()).length

const OBJECTS: Readonly<Record<string, (opening: Opening) => Promise<Opened>>> = {
  async 'a waiter for a lock'({ view, options, db, name }) {
    const holder = await db.lock(name, { ttl })
    const waiting = view.lock(name, { ttl, ...options }, () => undefined)
    const waiter = track(waiting)
    await until('it waits', async () => waiter.isDone || (await ticketsOf(db, name)) === 2)
    if (waiter.error !== undefined) throw waiter.error
    return {
      close: () => Promise.all([holder.release(), waiting]),
      hasEnded: async () => waiter.error?.name === 'AbortError' && (await ticketsOf(db, name)) === 1,
    }
  },
  async 'a leader'({ view, options, db, name }) {
    const elected = Promise.withResolvers<{ readonly signal: AbortSignal }>()
    const candidacy = await view.elect(name, { ttl, onLeader: elected.resolve, ...options })
    const { signal } = await elected.promise
    return {
      close: () => candidacy.close(),
      hasEnded: async () => signal.aborted && !candidacy.isLeader && (await db.leader(name)) === undefined,
    }
  },
  async 'a waiting candidate'({ view, options, db, name }) {
    await db.elect(name, { ttl })
    const candidacy = await view.elect(name, { ttl, ...options })
    return { close: () => candidacy.close(), hasEnded: async () => (await ticketsOf(db, name)) === 1 }
  },
  async 'an observer'({ view, options, name }) {
    const observer = await view.observeLeader(name, options)
    return { close: () => observer.close(), hasEnded: () => observer.isStale }
  },
  async 'an idle schedule'({ view, options, db, name }) {
    // The schedule that creates the record makes a second call, which would notice the abort.
    await (await db.schedule(name, YEARLY, () => undefined)).close()
    const schedule = await view.schedule(name, YEARLY, () => undefined, options)
    return { close: () => schedule.close(), hasEnded: () => schedule.nextAt === undefined }
  },
  async 'a running job'({ view, options, db, name }) {
    const started = Promise.withResolvers<void>()
    const schedule = await view.schedule(
      name,
      YEARLY,
      ({ signal }) => (started.resolve(), once(signal, 'abort')),
      { ttl, ...options },
    )
    await db.schedules.run({ name })
    await started.promise
    return {
      close: () => schedule.close(),
      hasEnded: async () => (await db.getEntry(`schedules/${name}/run`)) === undefined,
    }
  },
  async 'a registration'({ view, options, db, name }) {
    const registration = await view.register(name, { address: 'api:80', ttl, ...options })
    return {
      close: () => registration.close(),
      hasEnded: async () => (await db.get(`services/${name}/${registration.id}`)) === undefined,
    }
  },
  async 'a mirror'({ view, options, name }) {
    const mirror = await view.mirror({ prefix: `${name}/`, ...options })
    return { close: () => mirror.close(), hasEnded: () => mirror.isStale && mirror.error === undefined }
  },
  async 'a watch'({ view, options, name }) {
    const watch = view.watch({ prefix: `${name}/`, ...options })
    await watch.next()
    const read = async (): Promise<void> => {
      for await (const { changes } of watch) assert.deepEqual(changes, [])
    }
    const reading = track(read())
    return { close: () => watch.return?.(), hasEnded: () => reading.error?.name === 'AbortError' }
  },
  async 'a subscription'({ view, options, db, name }) {
    let received = 0
    const subscription = await view.subscribe(name, () => received++, options)
    const hasEnded = async (): Promise<boolean> => {
      const before = received
      const witnessed = Promise.withResolvers<unknown>()
      const witness = await db.subscribe(name, witnessed.resolve)
      await db.publish(name, 'message')
      await witnessed.promise
      await witness.close()
      return received === before
    }
    return { close: () => subscription.close(), hasEnded }
  },
}

const WAYS: Readonly<Record<string, (db: Store, signal: AbortSignal) => Pick<Opening, 'view' | 'options'>>> =
  {
    'its option': (db, signal) => ({ view: db, options: { signal } }),
    'its store': (db, signal) => ({ view: db.with({ signal }), options: {} }),
    'its store, beside its option': (db, signal) => ({
      view: db.with({ signal }),
      options: { signal: new AbortController().signal },
    }),
    'an outer store': (db, signal) => ({
      view: db.with({ signal }).with({ signal: new AbortController().signal }),
      options: {},
    }),
  }

for (const [kind, openStore] of Object.entries(STORES)) {
  test(`a signal ends what is opened through ${kind}`, async (t) => {
    const db = await openStore(t)
    let count = 0
    for (const [object, open] of Object.entries(OBJECTS)) {
      for (const [way, give] of Object.entries(WAYS)) {
        await t.test(`${object}, with the signal of ${way}`, async () => {
          const abort = new AbortController()
          const { signal } = abort
          const openOne = (): Promise<Opened> => open({ ...give(db, signal), db, name: `name-${count++}` })
          const hasNoListener = (): boolean => getEventListeners(signal, 'abort').length === 0

          await (await openOne()).close()
          await until('the closed object has left the signal', hasNoListener)

          const { hasEnded } = await openOne()
          abort.abort()
          await until('the object has ended', hasEnded)
          await assert.rejects(openOne(), { name: 'AbortError', cause: signal.reason })
          await until('the aborted objects have left the signal', hasNoListener)
        })
      }
    }
  })
}

for (const [kind, openStore] of Object.entries(STORES)) {
  test(`holders are told when the signal of their store aborts, and keep their locks, through ${kind}`, async (t) => {
    const clock = stopSystemClock(t)
    const db = await openStore(t)
    const abort = new AbortController()
    const view = db.with({ signal: abort.signal })
    const [started, mayEnd] = [Promise.withResolvers<HeldLock>(), Promise.withResolvers<void>()]
    atEnd(t, async () => mayEnd.resolve())
    const section = view.lock('function', { ttl: 2 }, (lock) => (started.resolve(lock), mayEnd.promise))
    const handles = [
      await view.lock('handle', { ttl: 2 }),
      await view.lock('semaphore', { ttl: 2, permits: 2 }),
      await view.lock('semaphore', { ttl: 2, permits: 2, signal: new AbortController().signal }),
    ]
    const locks = [await started.promise, ...handles]
    const withOption = await db.lock('option', { ttl: 2, signal: abort.signal })

    abort.abort('gone')
    for (const { signal } of locks)
      assert.deepEqual([signal.reason?.code, signal.reason?.cause.cause], ['LOCK_LOST', 'gone'])
    for (let step = 0; step < 25; step++) {
      await clock.advance(200)
      // The renewals of this step get ahead of the clock, however slow the machine is.
      await db.put('step', step)
    }
    for (const { guard } of locks) await db.put('still-held', 1, { guard })
    assert.equal(withOption.signal.aborted, false)

    mayEnd.resolve()
    await assert.rejects(section, (error) => error === locks[0]!.signal.reason)
    assert.equal(await ticketsOf(db, 'function'), 0)
    await Promise.all([...handles, withOption].map((handle) => handle.release()))
    assert.deepEqual(await db.locks.list(), [])
  })
}

test('a lock that is released or lost leaves the signal of its store', async (t) => {
  const db = await memoryNode(t, config)
  const abort = new AbortController()
  const view = db.with({ signal: abort.signal })
  const [released, removed] = [await view.lock('released'), await view.lock('removed')]
  await released.release()
  await db.delete(removed.guard.key)
  await until('the holder has noticed', () => removed.signal.aborted)
  await until('the signal has no listener', () => getEventListeners(abort.signal, 'abort').length === 0)
  abort.abort()
  assert.equal(released.signal.aborted, false)
})

test('a leader and a job that are stopping keep their keys after the signal of their store aborts', async (t) => {
  const { cluster, leader } = await coordinated(t, 1)
  const { db } = leader
  const abort = new AbortController()
  const view = db.with({ signal: abort.signal })
  const [started, stopped] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const job = (): Promise<void> => (started.resolve(), stopped.promise)
  await cluster.settle(view.schedule('slow', YEARLY, job, { ttl: 1 }))
  await cluster.settle(Promise.all([db.schedules.run({ name: 'slow' }), started.promise]))
  await cluster.settle(view.elect('slow', { ttl: 10, onLeader: job }))
  // A leader gets one TTL to stop. Without further renewals, its ticket would expire 7 s after this abort.
  await cluster.advance(3000)
  abort.abort()
  await cluster.advance(9000)
  const found = [await ticketsOf(db, 'slow'), (await db.getEntry('schedules/slow/run')) !== undefined]
  stopped.resolve()
  assert.deepEqual(found, [1, true])
})

test("the reserve of a rate limit admits no call after the signal of the caller's store aborts", async (t) => {
  const { cluster, leader } = await coordinated(t, 1)
  const abort = new AbortController()
  const view = leader.db.with({ signal: abort.signal })
  const calls = [
    () => view.limit('a', { limit: 100_000, window: 600, reserve: 100 }),
    () => view.limits.add({ key: 'b', ttl: 600, reserve: 100 }),
  ]
  for (const call of calls) for (let count = 0; count < 20; count++) await cluster.settle<unknown>(call())
  abort.abort()
  for (const call of calls) await assert.rejects(call, { name: 'AbortError' })
})
