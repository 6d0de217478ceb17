// Every operation with a token that loses its permissions after a node has accepted the call. On the simulated clock.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { configWith, fill, LOSSES, simulated, stateOf } from './fixture.ts'
import { assertAllFail, calls, type ExampleCall, outcomeOf, resultOf } from './operations.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'

holdTimeDuringRealWork()

const refusable = (code: string): ExampleCall[] =>
  calls.filter(({ needs }) => code === 'UNAUTHORIZED' || needs.length > 0)
const BY_COMMAND = LOSSES.filter(({ byTime }) => byTime !== true)

describe('during the call', () => {
  test('a write that follows the loss of its permissions in the log is not applied', async (t) => {
    const cluster = await simulated(t, {
      nodes: 1,
      config: configWith(undefined),
    })
    const { db } = cluster.node('n1')
    const fixture = await fill(db)
    const before = await stateOf(db)
    for (const loss of BY_COMMAND) {
      await t.test(loss.name, async () => {
        // After auth has recorded the uses of tokens, and the audit log its state, no plugin writes by itself.
        await cluster.advance(16_000)
        const { token, lose } = await loss.issue(db, 0)
        const store = db.with({ token })
        const losing = lose()
        const isInLog = async (): Promise<boolean> => {
          const { lastIndex, appliedIndex } = await db.status()
          return lastIndex > appliedIndex
        }
        while (!(await isInLog())) await cluster.advance(0.05)
        assert.equal(await outcomeOf(store.status()), 'done', 'the node still accepts the token')
        const writes = refusable(loss.code).filter(
          ({ effect, scope }) => scope === 'log' || (effect === 'write' && scope !== 'node'),
        )
        await assertAllFail(writes, loss.code, (call) => outcomeOf(resultOf(call, store, fixture)))
        await losing
        assert.deepEqual(await stateOf(db), before)
      })
    }
  })

  test('a follower that accepts a call before it learns of the loss refuses it', async (t) => {
    const cluster = await simulated(t, { config: configWith() })
    const { db, name } = await cluster.leader()
    const follower = cluster.nodes.find((node) => node.name !== name)!
    const fixture = await fill(db)
    const before = await stateOf(db)
    for (const loss of BY_COMMAND) {
      await t.test(loss.name, async () => {
        const { token, lose } = await loss.issue(db, 0)
        const store = follower.db.with({ token })
        await store.get('app/k')
        cluster.pause(follower.name)
        await lose()
        // The status of a node is available without a leader, by the tokens that the node knows.
        const some = refusable(loss.code).filter(({ effect, scope }) => scope !== 'node' || effect !== 'read')
        const refused = assertAllFail(some, loss.code, (call) => outcomeOf(resultOf(call, store, fixture)))
        cluster.resume(follower.name)
        await refused
        assert.deepEqual(await stateOf(db), before)
      })
    }
  })

  test('an idle stream ends within a second', async (t) => {
    const cluster = await simulated(t, { config: configWith() })
    const { db, name } = await cluster.leader()
    const follower = cluster.nodes.find((node) => node.name !== name)!
    const fixture = await fill(db)
    const streams = calls.filter(({ isStream }) => isStream)
    for (let entry = 0; entry < 5; entry++) await follower.db.audit.log({ operation: 'login' })

    /** Opens all streams at the follower, and reads one record of each. */
    const openAll = async (token: string) => {
      const store = follower.db.with({ token })
      const opened = new Map(
        streams.map((call) => [call, call.start(store, fixture) as AsyncIterator<unknown>]),
      )
      for (const stream of opened.values()) await stream.next()
      return opened
    }
    const assertEnded = (opened: Awaited<ReturnType<typeof openAll>>, code: string): Promise<void> =>
      assertAllFail([...opened.keys()], code, (call) => outcomeOf(opened.get(call)!.next()))
    const untilRefused = (token: string): Promise<void> =>
      cluster.until(
        async () =>
          (await outcomeOf(follower.db.get('app/k', { token, consistency: 'eventual' }))) !== 'done',
      )

    for (const loss of LOSSES) {
      await t.test(`when its token is ${loss.name}`, async () => {
        const { token, lose } = await loss.issue(db, 1)
        const opened = await openAll(token)
        await lose()
        await untilRefused(token)
        await cluster.advance(1000)
        await assertEnded(opened, loss.code)
      })
    }

    await t.test('when its permissions are removed for a second', async () => {
      const { id, token } = await db.tokens.create({ name: 'caller', roles: ['admin'] })
      const opened = await openAll(token)
      await db.roles.revoke({ id, role: 'admin' })
      await cluster.advance(1000)
      await db.roles.grant({ id, role: 'admin' })
      await follower.db.get('app/k', { token })
      await assertEnded(opened, 'FORBIDDEN')
    })

    await t.test('when a restore removes its token', async () => {
      const { token } = await db.tokens.create({ name: 'caller', roles: ['admin'] })
      const opened = await openAll(token)
      await db.backup.restore({ name: fixture.backup, withAuth: true })
      await untilRefused(token)
      await cluster.advance(1000)
      await assertEnded(opened, 'UNAUTHORIZED')
    })

    await t.test('when its node has lost the leader', async () => {
      const { token } = await db.tokens.create({ name: 'caller', roles: ['admin'] })
      const opened = await openAll(token)
      cluster.partition([follower.name])
      await untilRefused(token)
      await cluster.advance(1000)
      cluster.heal()
      await follower.db.ready({ timeoutMs: 60_000 })
      await assertEnded(opened, 'NOT_READY')
    })

    await t.test('but not while its token stays valid', async () => {
      const { token } = await db.tokens.create({ name: 'caller', roles: ['admin'] })
      const opened = await openAll(token)
      await db.tokens.rotate({ id: fixture.spareToken })
      await cluster.advance(2000)
      cluster.pause(follower.name)
      await cluster.advance(3000)
      cluster.resume(follower.name)
      await cluster.advance(2000)
      await assertEnded(opened, 'done')
      for (const stream of opened.values()) await stream.return?.()
    })
  })
})
