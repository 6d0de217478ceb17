// What an operation of a plugin does for its caller after it was admitted: `call.propose`, `call.space`, and its result.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { definePlugin, operation, type OperationCall, type Store } from '../../../engine/plugin.ts'
import { pluginConformance } from '../../../runtime/testing/index.ts'
import { LOSSES, simulated } from './fixture.ts'
import { outcomeOf } from './operations.ts'

/** Operations wait for this after they are admitted. */
let gate = Promise.resolve()

const admin = [{ permission: 'admin' }] as const
const after =
  (work: (call: OperationCall) => unknown) =>
  async (call: OperationCall): Promise<unknown> => {
    await gate
    return work(call)
  }
const propose = after((call) => call.propose('count'))
const reading = { summary: 'test', effect: 'read', access: admin } as const
/** They declare no keys, so that all can wait at the gate at once. */
const common = { ...reading, effect: 'write', touches: () => [] } as const

const tally = definePlugin({
  name: 'tally',
  version: '1.0.0',
  apiVersion: 1,
  slice: {
    version: 1,
    apply(space, _: string, { actor }) {
      const count = (space.get<number>('count') ?? 0) + 1
      space.put('count', count)
      return { count, actor }
    },
  },
  operations: {
    tallyCount: operation({ ...common, requestId: true, run: propose }),
    tallyAny: operation({ ...common, access: 'store', run: propose }),
    tallyPublic: operation({ ...common, access: 'public', run: propose }),
    tallyPut: operation({ ...common, run: after(({ space }) => space.put('note', 1)) }),
    tallyDelete: operation({ ...common, run: after(({ space }) => space.delete('count')) }),
    tallyTxn: operation({
      ...common,
      run: after(({ space }) => space.txn({ success: [{ op: 'put', key: 'note', value: 1 }] })),
    }),
    tallyScan: operation({
      ...reading,
      access: 'store',
      run: async (call) => {
        await call.scan({}, () => undefined).opened()
        return after(() => 'secret')(call)
      },
    }),
    tallyRead: operation({ ...reading, run: after(() => 'secret') }),
  },
  setup: (ctx) => ({ own: () => ctx.slice.propose('count'), keys: () => [...ctx.space.local.scan()] }),
})

const config = {
  use: [tally],
  plugins: { tally: true, auth: { embedded: 'trusted' } },
} as never
const run = (store: Store, name: string, options: object = {}): Promise<unknown> =>
  (store as unknown as Record<string, (options: object) => Promise<unknown>>)[name]!(options)

describe('an operation of a plugin', () => {
  test('proposes with the actor and the request id of its caller', async (t) => {
    const cluster = await simulated(t, { config })
    const { db } = cluster.node('n2')
    const { id, token } = await db.tokens.create({ name: 'caller', roles: ['admin'] })
    const actor = `token:${id}`
    assert.deepEqual(await run(db, 'tallyCount', { token, requestId: 'a' }), { count: 1, actor })
    assert.deepEqual(await run(cluster.node('n1').db, 'tallyCount', { token, requestId: 'a' }), {
      count: 1,
      actor,
    })
    assert.deepEqual(await run(db, 'tallyAny', { token }), { count: 2, actor })
    assert.deepEqual(await run(db, 'tallyPublic', { token: 'wrong' }), { count: 3, actor: undefined })
    assert.equal(await outcomeOf(run(db, 'tallyAny', { token: 'wrong' })), 'UNAUTHORIZED')
    assert.deepEqual(await db.plugin(tally).own(), { count: 4, actor: undefined })
  })

  test('proposes nothing after its deadline', async (t) => {
    const cluster = await simulated(t, { nodes: 1, config })
    const { db } = cluster.node('n1')
    const open = Promise.withResolvers<void>()
    gate = open.promise
    assert.equal(await outcomeOf(run(db, 'tallyCount', { timeoutMs: 100 })), 'TIMEOUT')
    open.resolve()
    await cluster.advance(100)
    assert.deepEqual(db.plugin(tally).keys(), [])
  })

  test('proposes again, once, when the rights of another token change first', async (t) => {
    const cluster = await simulated(t, { config })
    const { db, name } = await cluster.leader()
    const follower = cluster.nodes.find((node) => node.name !== name)!
    const { token } = await db.tokens.create({ name: 'caller', roles: ['admin'] })
    const other = await db.tokens.create({ name: 'other' })
    await db.plugin(tally).own()
    const open = Promise.withResolvers<void>()
    gate = open.promise
    const counted = run(follower.db, 'tallyCount', { token })
    await cluster.advance(100)
    cluster.pause(follower.name)
    await db.tokens.revoke({ id: other.id })
    open.resolve()
    await cluster.advance(1)
    cluster.resume(follower.name)
    assert.equal(((await counted) as { count: number }).count, 2)
  })

  test('gives its commands to pluginConformance', async () => {
    const findings = await pluginConformance(tally, {
      exercise: async (_, db) => void (await run(db, 'tallyCount')),
    })
    assert.deepEqual(findings, [])
  })

  for (const loss of LOSSES) {
    test(`neither writes nor answers once its token is ${loss.name}`, async (t) => {
      const cluster = await simulated(t, { config })
      const { db } = cluster.node('n1')
      await db.tokens.create({ name: 'owner', roles: ['admin'] })
      await db.plugin(tally).own()
      // On the same `db`, the loss would wait for the earlier calls with the token.
      const { token, lose } = await loss.issue(cluster.node('n2').db, 1)
      const open = Promise.withResolvers<void>()
      gate = open.promise
      const names = ['tallyCount', 'tallyPut', 'tallyDelete', 'tallyTxn', 'tallyRead', 'tallyScan']
      const outcomes = Promise.all(names.map((name) => outcomeOf(run(db, name, { token }))))
      await cluster.advance(100)
      await lose()
      await cluster.advance(1100)
      open.resolve()
      assert.deepEqual(
        await outcomes,
        names.map(() => loss.code),
      )
      assert.deepEqual(db.plugin(tally).keys(), [{ key: 'count', value: 1 }])
    })
  }
})
