/** A member that has restarted decides nothing by the state of its snapshot, which is older than what it had applied. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { Config } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { rejection } from '../../support/outcome.ts'

async function clusterWith(t: TestContext, plugins: Config['plugins']): Promise<TestCluster> {
  const cluster = await testCluster({ config: { plugins } })
  t.after(() => cluster.close())
  return cluster
}

/** Kills all members, and starts `n1`, which finds no leader. */
async function restartAlone(cluster: TestCluster) {
  await cluster.node('n1').db.ready()
  for (const { name } of cluster.nodes) cluster.crash(name)
  return (await cluster.start('n1')).db
}

test('with staleReads, a restarted member without a leader does not accept a token that it had seen revoked', async (t) => {
  const cluster = await clusterWith(t, { auth: { embedded: 'trusted', staleReads: true } })
  const before = cluster.node('n1').db
  const revoked = await before.tokens.create({ name: 'revoked', roles: ['viewer'] })
  const valid = await before.tokens.create({ name: 'valid', roles: ['viewer'] })
  await before.put('k', 'secret')
  await before.cluster.snapshot()
  await before.tokens.revoke({ id: revoked.id })

  const db = await restartAlone(cluster)
  const read = ({ token }: typeof valid) => db.get('k', { token, consistency: 'eventual' })
  const refusal = /^(?:NOT_READY|UNAUTHORIZED)$/
  assert.match((await rejection(read(revoked))).code!, refusal)
  assert.equal((await db.status({ token: valid.token })).leader, null, 'operators still see the status')

  await cluster.start('n2')
  assert.equal(await db.get('k', { token: valid.token }), 'secret')
  await assert.rejects(read(revoked), { code: 'UNAUTHORIZED' })
})

test('with staleReads, a member that has lost a revocation in a power failure does not accept the token', async (t) => {
  const plugins = { auth: { embedded: 'trusted', staleReads: true } } as const
  for (let seed = 1; seed <= 4; seed++) {
    const cluster = await testCluster({ seed, config: { storage: { fsync: 'never' }, plugins } })
    t.after(() => cluster.close())
    const before = cluster.node('n1').db
    const revoked = await before.tokens.create({ name: 'revoked', roles: ['viewer'] })
    const valid = await before.tokens.create({ name: 'valid', roles: ['viewer'] })
    await before.put('k', 'secret')
    await before.cluster.snapshot()
    await before.tokens.revoke({ id: revoked.id })
    cluster.crash('n1', { power: true })
    cluster.partition(['n1'])

    const { db } = await cluster.start('n1')
    const read = ({ token }: typeof valid) => db.get('k', { token, consistency: 'eventual' })
    await assert.rejects(read(revoked), { code: /^(?:NOT_READY|UNAUTHORIZED)$/ }, `seed ${seed}`)

    cluster.heal()
    assert.equal(await db.get('k', { token: valid.token, timeoutMs: 30_000 }), 'secret')
    await assert.rejects(read(revoked), { code: 'UNAUTHORIZED' })
    cluster.partition(['n1'])
    await cluster.advance(3000)
    assert.equal(await read(valid), 'secret')
  }
})

test('a watch from now on a restarted member gets no change from before the restart', async (t) => {
  const cluster = await clusterWith(t, { 'event-stream': true })
  await cluster.node('n1').db.put('old', 1)
  const db = await restartAlone(cluster)
  const firstKey = async (watch: ReturnType<typeof db.watch>) => {
    for await (const { changes } of watch) if (changes.length > 0) return changes[0]!.key
    return undefined
  }
  const waiting = firstKey(db.watch())
  const unread = db.watch()
  const abort = new AbortController()
  const aborted = rejection(firstKey(db.watch({ signal: abort.signal })))
  // Longer than the deadline of a call.
  await cluster.advance(20_000)
  abort.abort()
  assert.equal((await aborted).name, 'AbortError')

  const written = db.put('new', 1)
  await cluster.start('n2')
  await written
  assert.deepEqual([await waiting, await firstKey(unread)], ['new', 'new'])
})

/** Returns a watch from now on a member that has restarted, is cut off, and will get the leader's snapshot. */
async function watchBeforeSnapshot(t: TestContext) {
  const cluster = await testCluster({
    config: { snapshot: { keepBytes: 0 }, plugins: { 'event-stream': true } },
  })
  t.after(() => cluster.close())
  const { name: leaderName, db: leader } = await cluster.leader()
  const { name, db: before } = cluster.nodes.find((node) => node.name !== leaderName)!
  await before.put('seen', 1)
  await cluster.stop(name)
  await leader.put('missed', 1)
  await cluster.advance(10_000)
  await leader.cluster.snapshot()
  await cluster.advance(3000)
  cluster.partition([name])
  const { db } = await cluster.start(name)
  const keys: string[] = []
  const read = async (): Promise<string[]> => {
    for await (const { changes } of db.watch()) {
      keys.push(...changes.map(({ key }) => key))
      if (keys.includes('last')) break
    }
    return keys
  }
  const outcome = read().catch((error: { code: string }) => [error.code])
  await cluster.advance(100)
  const finish = async (): Promise<string[]> => {
    cluster.heal()
    await db.put('last', 1)
    return cluster.settle(outcome)
  }
  return { leader, finish }
}

test("a watch from now on a restarted member begins after a leader's snapshot from before the start", async (t) => {
  const { leader, finish } = await watchBeforeSnapshot(t)
  await leader.put('new', 1)
  assert.deepEqual(await finish(), ['new', 'last'])
})

test("a watch from now on a restarted member does not skip a later write in the leader's snapshot", async (t) => {
  const { leader, finish } = await watchBeforeSnapshot(t)
  await leader.put('new', 1)
  await leader.cluster.snapshot()
  assert.match((await finish()).join(), /^COMPACTED$|new,last$/)
})

test('a restarted member whose last entries were never committed becomes ready in an idle cluster', async (t) => {
  const cluster = await clusterWith(t, { auth: { embedded: 'trusted' } })
  const { name, db: before } = await cluster.leader()
  const { token } = await before.tokens.create({ name: 'valid', roles: ['viewer'] })
  await cluster.advance(100)
  cluster.partition([name])
  for (let at = 0; at < 20; at++) {
    before.put('lost', at).catch(() => undefined)
    await cluster.advance(5)
  }
  cluster.crash(name)
  cluster.heal()
  await cluster.leader()
  const { db } = await cluster.start(name)
  assert.equal(await db.get('lost', { token }), undefined)
  assert.equal((await db.status()).ready, true)
})
