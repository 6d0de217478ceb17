/** The order of calls must neither starve a call of a busy caller, nor run its independent calls one by one. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Context, type OperationCall, sleep } from '../../../engine/plugin.ts'
import { type Store, connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { call, declared, pluginOf } from '../../engine/plugin-host/surfaces.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

/** Runs `work` while three loops repeat a call. */
async function amid(repeated: () => Promise<unknown>, work: () => Promise<unknown>): Promise<void> {
  const ended = new AbortController()
  const loops = Array.from({ length: 3 }, async () => {
    while (!ended.signal.aborted) await repeated()
  })
  try {
    await work()
  } finally {
    ended.abort()
    await Promise.all(loops)
  }
}

async function commitAmidConditions(db: Store): Promise<void> {
  await db.put('k', 0)
  await amid(
    () => db.putIf('k', 0, { condition: () => true }),
    () => db.txn(async (tx) => tx.put('k', (await tx.get<number>('k'))! + 1)),
  )
}

test('a transaction function commits amid steady conditional writes to its key', async (t) => {
  await commitAmidConditions(await fileNode(t, await temporary(t)))
})

test("a client's transaction function commits amid steady conditional writes to its key", async (t) => {
  const dir = await temporary(t)
  await fileNode(t, dir)
  const db = await connect(join(dir, 'data'))
  atEnd(t, () => db.close())
  await commitAmidConditions(db)
})

test('transactions on one key do not run again because of later operations under their unique index', async (t) => {
  const slow = declared({
    effect: 'write',
    access: 'store',
    touches: () => [{ key: 'users/ada' }],
    run: ({ service }: OperationCall<Context>) => sleep(service.clock, 10),
  })
  const use = [pluginOf({ slow }, 'sample', { setup: (ctx: Context) => ctx })]
  const config = { use, plugins: { sample: true, query: true } }
  const cluster = await testCluster({ nodes: 1, config })
  t.after(() => cluster.close())
  const { db, name } = await cluster.leader()
  await db.indexes.create({ name: 'email', prefix: 'users/', path: 'email', unique: true })
  cluster.slowDisk(name, 1)
  let runs = 0
  const count = (): Promise<void> =>
    db.txn(async (tx) => {
      runs++
      tx.put('users/count', ((await tx.get<number>('users/count')) ?? 0) + 1)
    })
  const counts = Promise.all(Array.from({ length: 20 }, count))
  await amid(
    () => call(db, 'slow'),
    () => counts,
  )
  assert.equal(await db.get('users/count'), 20)
  assert.ok(runs <= 80, `${runs} runs`)
})

test('releases with fencing tokens run side by side, and release only their own tickets', async (t) => {
  const cluster = await testCluster({ nodes: 1, config: { plugins: { coordination: true } } })
  t.after(() => cluster.close())
  const { db, name: node } = await cluster.leader()
  cluster.slowDisk(node, 10)
  const tickets = await Promise.all(
    Array.from({ length: 50 }, async (_, n) => {
      const { key, createRevision } = (await db.lock(`lock ${n}`)).guard
      return { name: `lock ${n}`, id: key.split('/').at(-1)!, fencingToken: createRevision }
    }),
  )
  const first = tickets[0]!
  assert.deepEqual(await db.locks.release({ ...first, fencingToken: 999 }), { released: false })
  const guard = { key: 'absent', createRevision: 1 }
  await assert.rejects(db.locks.release({ ...first, guard }), { code: 'GUARD_FAILED' })

  const beganMs = cluster.now
  const results = await Promise.all(tickets.map((ticket) => db.locks.release(ticket)))
  assert.ok(results.every(({ released }) => released))
  assert.ok(cluster.now - beganMs < 100, `${cluster.now - beganMs} ms`)
  assert.deepEqual(await db.locks.release(first), { released: false })
})
