/**
 * One store serves many requests, so a call waits only for earlier calls on its own keys. Each slow or contended kind of
 * call is stuck at a gate here, and every unrelated kind must end before that gate opens.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Context, OperationCall } from '../../../engine/plugin.ts'
import { type Config, type Store, connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { call, declared, pluginOf } from '../../engine/plugin-host/surfaces.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

/** An unrelated call that waits for a stuck one ends after this long, with an error or without. */
const TIMEOUT_MS = 20_000

class Gate {
  readonly reached = Promise.withResolvers<void>()
  readonly opened = Promise.withResolvers<void>()

  pass(): Promise<void> {
    this.reached.resolve()
    return this.opened.promise
  }
}
let gate: Gate | undefined

const stuck = declared({
  effect: 'write',
  access: 'store',
  input: { key: { type: 'string' } },
  touches: ({ key }: { key: string }) => [{ key }],
  run: ({ store }: OperationCall, { key }: { key: string }) => gate!.pass().then(() => store.put(key, 0)),
})
const setup = ({ hooks }: Context) =>
  hooks.write.tap(({ writes }) =>
    writes.some(({ key }) => key.includes('/stuck/')) ? gate?.pass() : undefined,
  )
const use = [pluginOf({ stuck }, 'sample', { setup })]
const indexes = [{ name: 'email', prefix: 'users/', path: 'email', unique: true }]
const config = {
  use,
  timeoutMs: TIMEOUT_MS,
  plugins: {
    sample: true,
    query: { indexes },
    coordination: true,
    'event-stream': true,
    cache: true,
    auth: { embedded: 'trusted' },
  },
} as Config

type Calls = Record<string, (db: Store) => Promise<unknown>>

const USER = 'users/stuck/1'
const several = (make: () => Promise<unknown>) => Promise.all(Array.from({ length: 5 }, make))
const always = { condition: () => true }

/** Hand-overs follow these, by design. */
const POSTPONED: Calls = {
  'a put in a hook': (db) => db.put(USER, { email: 'other' }),
  'a batch in a hook': (db) => db.deleteMany([USER]),
}

const SLOW: Calls = {
  ...POSTPONED,
  'an operation': (db) => call(db, 'stuck', { key: USER }),
  'writes behind an operation': (db) =>
    Promise.all([call(db, 'stuck', { key: USER }), db.put(USER, { email: 'other' }), db.delete(USER)]),
  'a deletion of a prefix': (db) => db.deleteWhere({ prefix: 'users/stuck/' }),
  'a deletion by a value': (db) =>
    db.deleteWhere({ prefix: 'users/', where: { path: 'email', eq: 'stuck' } }),
  'a deletion by a part of the key': (db) => db.deleteWhere({ contains: '/stuck/' }),
  'a deletion by a glob': (db) => db.deleteWhere({ glob: '*/stuck/*' }),
  'a deletion of a range': (db) => db.deleteWhere({ range: ['users/stuck/', 'v'] }),
  'a deletion by a filter behind an operation': (db) =>
    Promise.all([call(db, 'stuck', { key: USER }), db.deleteWhere({ contains: '/stuck/' })]),
  'conditional writes of one key': (db) => several(() => db.putIf(USER, { email: 'other' }, always)),
  'transactions on one key': (db) =>
    several(() =>
      db.txn(async (tx) => {
        await tx.get('hot')
        await gate!.pass()
        tx.put('hot', 1)
      }),
    ),
  'a queue for a lock': (db) => several(() => db.lock('hot', () => gate!.pass())),
  'a guarded deletion of one holder of a semaphore': (db) =>
    db.lock('pool', { permits: 2 }, ({ guard }) => db.deleteWhere({ prefix: 'users/stuck/', guard })),
  'a slow load of a cache': (db) =>
    several(() => db.cache('c').getOrSet('hot', () => gate!.pass().then(() => 1))),
}

const HAND_OVERS: Calls = {
  publish: (db) => db.publish('chat', 1),
  lock: (db) => db.lock('cart', () => undefined),
  async semaphore(db) {
    for (let n = 0; n < 2; n++) await db.lock('pool', { permits: 2, waitMs: 0 }, () => undefined)
  },
  async elect(db) {
    const elected = Promise.withResolvers<void>()
    const election = await db.elect('leader', { onLeader: () => elected.resolve() })
    await elected.promise
    await election[Symbol.asyncDispose]()
  },
  register: async (db) => (await db.register('api', { address: 'host:1' })).close(),
  async schedule(db) {
    const ran = Promise.withResolvers<void>()
    const schedule = await db.schedule('report', '@yearly', () => ran.resolve())
    await db.schedules.run({ name: 'report' })
    await ran.promise
    await schedule.close({ interrupt: false })
  },
}

/** Their keys are under the same unique index as the stuck key. */
const UNRELATED: Calls = {
  put: (db) => db.put('users/a/1', { email: 'a' }),
  get: (db) => db.get('users/a/1'),
  touch: (db) => db.touch('users/a/1', 600),
  putMany: (db) => db.putMany([{ key: 'users/a/2', value: { email: 'b' } }]),
  putIf: (db) => db.putIf('users/a/1', { email: 'c' }, always),
  increment: (db) => db.increment('visits'),
  'txn with data': (db) => db.txn({ success: [{ op: 'put', key: 'users/a/1', value: { email: 'd' } }] }),
  'txn with a function': (db) =>
    db.txn(async (tx) => tx.put('users/a/1', { email: 'e', old: await tx.get('users/a/2') })),
  async 'txn that only reads'(db) {
    let runs = 0
    await db.txn(async (tx) => {
      runs++
      await tx.get('users/a/1')
      await db.touch('users/a/1', 600)
      await tx.get('users/a/2')
    })
    assert.ok(runs <= 3, `${runs} runs`)
  },
  count: (db) => db.count({ prefix: 'users/' }),
  deleteIf: (db) => db.deleteIf('users/a/2', always),
  'deleteWhere with a filter': (db) => db.deleteWhere({ prefix: 'users/a/', suffix: '2' }),
  deleteWhere: (db) => db.deleteWhere({ prefix: 'users/a/' }),
  limit: (db) => db.limit('visitor', { limit: 1000, window: 60 }),
  'cache.set': (db) => db.cache('c').set('k', 1),
  'cache.getOrSet': (db) => db.cache('c').getOrSet('other', () => 1),
}

interface World {
  readonly db: Store
  settle<T>(work: Promise<T>): Promise<T>
  nowMs(): number
}

const WORLDS: Record<string, (t: TestContext) => Promise<World>> = {
  async 'in the process'(t) {
    const cluster = await testCluster({ config })
    atEnd(t, () => cluster.close())
    const leader = await cluster.leader()
    const { db } = cluster.nodes.find(({ name }) => name !== leader.name)!
    return { db, settle: (work) => cluster.settle(work), nowMs: () => cluster.now }
  },
  // A client needs a real socket, and so the real clock.
  async 'through a client'(t) {
    const dir = await temporary(t)
    const node = await fileNode(t, dir, config)
    const { token } = await node.tokens.create({ name: 'client', roles: ['admin'] })
    const db = await connect(join(dir, 'data'), { use, token, timeoutMs: TIMEOUT_MS })
    atEnd(t, () => db.close())
    return { db, settle: (work) => work, nowMs: () => performance.now() }
  },
}

for (const [where, start] of Object.entries(WORLDS)) {
  test(`no call waits for an unrelated one, ${where}`, async (t) => {
    const { db, settle, nowMs } = await start(t)
    atEnd(t, async () => gate?.opened.resolve())
    for (const [slowName, slow] of Object.entries(SLOW)) {
      await t.test(`beside ${slowName}`, async () => {
        gate?.opened.resolve()
        gate = undefined
        await db.put(USER, { email: 'stuck' })
        gate = new Gate()
        let hasEnded = false
        const slowCall = slow(db.with({ timeoutMs: 30 * TIMEOUT_MS })).finally(() => (hasEnded = true))
        await settle(Promise.race([gate.reached.promise, slowCall]))

        const calls = slowName in POSTPONED ? UNRELATED : { ...UNRELATED, ...HAND_OVERS }
        for (const [name, unrelated] of Object.entries(calls)) {
          const beganMs = nowMs()
          await assert.doesNotReject(settle(unrelated(db)), name)
          assert.ok(nowMs() - beganMs < TIMEOUT_MS / 2, `${name} has waited`)
        }
        assert.ok(!hasEnded)
        gate.opened.resolve()
        await settle(slowCall)
      })
    }
  })
}
