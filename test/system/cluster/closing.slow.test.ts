// A node that closes in order leaves no call in doubt: neither those that members forward to it, nor those of its clients.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { suite, test } from 'node:test'

import { ConcordError, type Store, connect } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { localCluster, makeLeader, rolesOf } from '../../support/local-cluster.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'

/** Increments `count` on each store, in several loops. A loop ends at its first error. */
function steadyWrites(stores: readonly Store[], loops: number) {
  const seen = { applied: 0, errors: [] as unknown[] }
  let isStopped = false
  const write = async (store: Store): Promise<void> => {
    for (;;) {
      if (isStopped) return
      await store.increment('count')
      seen.applied++
    }
  }
  const running = stores.flatMap((store) =>
    Array.from({ length: loops }, () => write(store).catch((error: unknown) => void seen.errors.push(error))),
  )
  const stop = async (): Promise<void> => {
    isStopped = true
    await Promise.all(running)
  }
  return { seen, stop }
}

const inDoubt = (errors: readonly unknown[]): unknown[] =>
  errors.filter((error) => !ConcordError.is(error) || error.outcome !== 'not-applied')

suite('a leader that closes', () => {
  test('fails no write of a follower', async (t) => {
    const cluster = await testCluster({ nodes: 5 })
    t.after(() => cluster.close())
    for (let round = 0, applied = 0; round < 2; round++) {
      const leader = await cluster.leader()
      const followers = cluster.nodes.filter(({ name }) => name !== leader.name).map(({ db }) => db)
      const writes = steadyWrites(followers, 2)
      const own = steadyWrites([leader.db], 1)
      await cluster.until(() => writes.seen.applied > 10)
      await cluster.stop(leader.name)
      await cluster.settle(Promise.all([writes.stop(), own.stop()]))
      assert.deepEqual([writes.seen.errors, inDoubt(own.seen.errors)], [[], []])
      applied += writes.seen.applied + own.seen.applied
      assert.equal(await followers[0]!.get('count'), applied)
      await cluster.start(leader.name)
    }
  })

  test('lets the next leader take a write that had not arrived', async (t) => {
    const cluster = await testCluster({ nodes: 5 })
    t.after(() => cluster.close())
    const leader = await cluster.leader()
    const names = cluster.nodes.map(({ name }) => name)
    const far = names.find((name) => name !== leader.name)!
    const { db } = cluster.node(far)
    await db.put('count', 0)
    cluster.partition(
      [far],
      names.filter((name) => name !== far),
    )
    const handOver = async (): Promise<void> => {
      await cluster.stop(leader.name)
      cluster.heal()
    }
    await Promise.all([db.increment('count'), handOver()])
    assert.equal(await db.get('count'), 1)
  })

  test('fails no admin call, neither a forwarded one nor its own', async (t) => {
    const cluster = await testCluster({ nodes: 5 })
    t.after(() => cluster.close())
    for (let delayMs = 0; delayMs < 8; delayMs++) {
      const leader = await cluster.leader()
      const [caller, target] = cluster.nodes.filter(({ name }) => name !== leader.name)
      const demoted = Promise.allSettled([leader, caller!].map(({ db }) => db.cluster.demote(target!.name)))
      await cluster.advance(delayMs)
      await cluster.stop(leader.name)
      const results = await cluster.settle(demoted)
      assert.deepEqual(
        results.map((one) => (one.status === 'rejected' ? (one.reason as unknown) : 'done')),
        ['done', 'done'],
      )
      await (await cluster.start(leader.name)).db.ready()
      await cluster.advance(200)
      await caller!.db.cluster.promote(target!.name)
    }
  })

  test('fails no write of a follower, on real sockets', async (t) => {
    const cluster = await localCluster(t, ['a', 'b', 'c', 'd'], { storage: 'memory', shutdownMs: 10_000 })
    const nodes = await cluster.startAll()
    await makeLeader(nodes[1]!, 'a')
    const writes = steadyWrites(nodes.slice(1), 3)
    await until('writes are under way', () => writes.seen.applied > 30)
    await nodes[0]!.close()
    await writes.stop()
    assert.deepEqual(writes.seen.errors, [])
    assert.equal(await nodes[1]!.get('count'), writes.seen.applied)
  })
})

suite('while the voters become three', () => {
  /** Starts the missing nodes, and returns as soon as the change is in the log of the member `seenBy`. */
  async function beginChange(cluster: TestCluster, seenBy: string): Promise<void> {
    for (let n = cluster.nodes.length + 1; n <= 3; n++) await cluster.start(`n${n}`)
    // Small steps: the change takes a few milliseconds.
    for (let step = 0; (await rolesOf(cluster.node(seenBy).db))['voters']!.length < 3; step++) {
      assert.ok(step < 20_000, 'the voters become three')
      await cluster.advance(0.25)
    }
  }

  for (const [who, nodes, leads] of [
    ['the only voter', 1, true],
    ['the leader of two', 2, true],
    ['the follower of two', 2, false],
  ] as const) {
    test(`${who} closes, and the other two have a quorum`, async (t) => {
      for (let seed = 1; seed <= 6; seed++) {
        const cluster = await testCluster({ nodes, voters: 3, seed })
        t.after(() => cluster.close())
        const leader = await cluster.leader()
        const { name } = leads ? leader : cluster.nodes.find((node) => node.name !== leader.name)!
        await beginChange(cluster, name)
        await cluster.stop(name)
        const [one, other] = cluster.nodes.filter(({ isUp }) => isUp)
        await one!.db.put('seed', seed)
        assert.equal(await other!.db.get('seed'), seed)
        await cluster.close()
      }
    })
  }

  test('the only voter is killed: the others name it, can close, and go on when it returns', async (t) => {
    const cluster = await testCluster({ nodes: 1, voters: 3 })
    t.after(() => cluster.close())
    await beginChange(cluster, 'n2')
    cluster.crash('n1')
    const { db } = cluster.node('n2')
    await cluster.until(async () => (await db.status()).leader === null)
    await assert.rejects(db.put('a', 1), {
      code: 'NO_LEADER',
      message: /a majority of the old voters: n1\/\S+$/,
    })
    const beganMs = cluster.now
    await cluster.stop('n2')
    assert.ok(cluster.now - beganMs < 4000, 'it does not wait for all of shutdownMs')
    await cluster.start('n1')
    await cluster.leader()
    await cluster.node('n3').db.put('a', 2)
    assert.equal(await cluster.node('n1').db.get('a'), 2)
  })
})

suite('a node that closes', () => {
  for (const over of ['its socket', 'HTTP']) {
    test(`leaves no write of a client in doubt, over ${over}`, async (t) => {
      const cluster = await localCluster(t, ['a'], { cluster: null, plugins: { http: { port: 0 } } })
      const node = await cluster.start('a', { cluster: null, shutdownMs: 10_000 })
      const client = await connect(over === 'HTTP' ? node.plugin('http').url! : join(cluster.dir, 'a'))
      atEnd(t, () => client.close())
      // Calls that do not wait for each other, so that some are on their way at every moment.
      const calls: Promise<unknown>[] = []
      let applied = 0
      let isClosed = false
      const errors: unknown[] = []
      const send = (): void => {
        if (isClosed) return
        const counted = client.increment('count').then(() => applied++)
        calls.push(counted.catch((error: unknown) => errors.push(error)))
        if (calls.length - applied - errors.length < 200) setImmediate(send)
        else setTimeout(send, 1)
      }
      send()
      await until('writes are under way', () => applied > 10)
      await node.close()
      isClosed = true
      await Promise.all(calls)
      assert.deepEqual(inDoubt(errors), [])
      assert.equal(await (await cluster.start('a', { cluster: null })).get('count'), applied)
    })
  }
})
