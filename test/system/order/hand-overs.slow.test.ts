/**
 * A call that tells another process to take over, or to look at the store, follows the earlier plain writes of its caller,
 * however long they take. Later writes to other keys do not wait for it.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Context, OperationCall } from '../../../engine/plugin.ts'
import { type Config, type Store, connect } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { call, declared, pluginOf } from '../../engine/plugin-host/surfaces.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

/** Holds up the operations, and the hook for every write of a key below `held/`. */
let gate = Promise.withResolvers<void>()

const held = declared({
  effect: 'write',
  access: 'store',
  touches: () => [{ prefix: 'slow/' }],
  run: ({ store }: OperationCall) => gate.promise.then(() => store.put('slow/k', 0)),
})
const pipelined = declared({
  effect: 'write',
  access: 'store',
  order: 'pipelined',
  touches: () => [{ key: 'slow/k' }],
  run: ({ store }: OperationCall) => store.txn(() => gate.promise),
})
const setup = ({ hooks }: Context) =>
  hooks.write.tap(({ writes: [write] }) => (write?.key.startsWith('held/') ? gate.promise : undefined))
const use = [pluginOf({ held, pipelined }, 'sample', { setup })]
const config = {
  use,
  plugins: { sample: true, query: true, coordination: true, 'event-stream': true },
} as Config

/** Each ends only after the gate has opened. It returns its promise, the key that it changes, and the new value. */
const WRITES: Record<string, (db: Store) => [Promise<unknown>, string, unknown]> = {
  'a put in a hook': (db) => [db.put('held/k', 2), 'held/k', 2],
  'a delete in a hook': (db) => [db.delete('held/k'), 'held/k', undefined],
  'a put behind an operation that does not read first': (db) => [
    Promise.all([call(db, 'pipelined'), db.put('slow/k', 2)]),
    'slow/k',
    2,
  ],
}

/** Each prepares, calls `write`, and hands over without awaiting that write. */
const HAND_OVERS: Record<string, (db: Store, write: () => void) => Promise<unknown>> = {
  async 'the release of a lock'(db, write) {
    const lock = await db.lock('l')
    write()
    await lock.release()
  },
  async 'the end of a leadership'(db, write) {
    const elected = Promise.withResolvers<void>()
    const election = await db.elect('e', { onLeader: () => elected.resolve() })
    await elected.promise
    write()
    await election[Symbol.asyncDispose]()
  },
  async 'the end of a registration'(db, write) {
    const registration = await db.register('api', { address: 'host:1' })
    write()
    await registration.close()
  },
  async 'the end of a scheduled run'(db, write) {
    const ran = Promise.withResolvers<void>()
    const schedule = await db.schedule('s', '@yearly', () => {
      write()
      ran.resolve()
    })
    await db.schedules.run({ name: 's' })
    await ran.promise
    await schedule.close({ interrupt: false })
  },
  async 'a message'(db, write) {
    write()
    await db.publish('c', 1)
  },
}

interface World {
  readonly db: Store
  /** Absent on a real clock. */
  readonly cluster?: TestCluster
}

const WORLDS: Record<string, (t: TestContext) => Promise<World>> = {
  async 'a follower'(t) {
    const cluster = await testCluster({ config })
    atEnd(t, () => cluster.close())
    const leader = await cluster.leader()
    return { db: cluster.nodes.find(({ name }) => name !== leader.name)!.db, cluster }
  },
  async 'a client'(t) {
    const dir = await temporary(t)
    await fileNode(t, dir, config)
    const db = await connect(join(dir, 'data'), { use })
    atEnd(t, () => db.close())
    return { db }
  },
}

for (const [kind, start] of Object.entries(WORLDS)) {
  for (const [name, handOver] of Object.entries(HAND_OVERS)) {
    test(`${name} follows earlier plain writes and holds up no other, on ${kind}`, async (t) => {
      const { db, cluster } = await start(t)
      const settle = (work: Promise<unknown>) => cluster?.settle(work) ?? work
      atEnd(t, async () => gate.resolve())
      for (const [writeName, write] of Object.entries(WRITES)) {
        gate.resolve()
        await Promise.all([db.put('held/k', 1), db.put('slow/k', 1), db.publish('first', 0)])
        gate = Promise.withResolvers()
        const isCalled = Promise.withResolvers<void>()
        let earlier!: ReturnType<typeof write>
        const handing = handOver(db, () => {
          earlier = write(db)
          isCalled.resolve()
        })
        await settle(Promise.race([isCalled.promise, handing]))

        // If no revision lies between these puts, the hand-over has written nothing meanwhile.
        const { revision } = await db.put('other', 0)
        let hasEnded = false
        void handing.then(() => (hasEnded = true))
        await cluster?.advance(1500)
        for (let n = 1; n <= 5; n++)
          assert.equal((await db.put('other', n)).revision, revision + n, writeName)
        assert.ok(!hasEnded, writeName)

        gate.resolve()
        await settle(handing)
        const [written, key, value] = earlier
        assert.equal(await db.get(key), value, writeName)
        await written
      }
    })
  }

  test(`the release of a lock waits for every write with its guard, on ${kind}`, async (t) => {
    const { db, cluster } = await start(t)
    atEnd(t, async () => gate.resolve())
    const guardedWrites: ((guarded: Store) => Promise<unknown>)[] = [
      (guarded) => call(guarded, 'held'),
      (guarded) => guarded.putIf('held/k', 2, { expected: 1 }),
      (guarded) => guarded.deleteWhere({ prefix: 'held/' }),
      (guarded) => guarded.deleteWhere({ prefix: 'held/', suffix: 'k' }),
      (guarded) => Promise.all([call(db, 'held'), guarded.put('slow/k', 2)]),
    ]
    for (const write of guardedWrites) {
      gate.resolve()
      await db.put('held/k', 1)
      const lock = await db.lock('l')
      gate = Promise.withResolvers()
      const ending = Promise.all([write(db.with({ guard: lock.guard })), lock.release()])
      for (let n = 0; n < 5; n++) await db.put('other', n)
      assert.notEqual(await db.getEntry(lock.guard.key), undefined, String(write))
      gate.resolve()
      await (cluster?.settle(ending) ?? ending)
      assert.equal(await db.getEntry(lock.guard.key), undefined)
    }
  })
}
