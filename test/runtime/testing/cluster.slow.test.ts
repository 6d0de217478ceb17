/** A cluster in one process: the faults that a test can cause, and runs that a seed repeats. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { ConcordError } from '../../../core/errors.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

describe('a test cluster', () => {
  test('a write on one node can be read on the others', async () => {
    const cluster = await testCluster()
    const [one, two, three] = cluster.nodes
    await one!.db.put('colour', 'blue')
    assert.equal(await two!.db.get('colour'), 'blue')
    assert.equal(await three!.db.get('colour', { consistency: 'strong' }), 'blue')
    await cluster.close()
  })

  test('time passes while operations of plugins run, also those in a namespace', async () => {
    const cluster = await testCluster({ nodes: 1, config: { plugins: { auth: { embedded: 'trusted' } } } })
    const { db } = await cluster.leader()
    const { id } = await db.tokens.create({ name: 'worker' })
    assert.deepEqual(
      (await db.tokens.list()).map((token) => token.id),
      [id],
    )
    await cluster.close()
  })

  test('the fields of a lock or a service can be listed, set and mocked, as on a real node', async (t) => {
    const mailer = definePlugin({
      name: 'mailer',
      version: '1.0.0',
      apiVersion: 1,
      setup() {
        const service = { isDown: false, send: (): string => (service.isDown ? 'failed' : 'sent') }
        return service
      },
    })
    const config = { use: [mailer], plugins: { coordination: true, mailer: true } }
    const cluster = await testCluster({ nodes: 1, config })
    t.after(() => cluster.close())
    const { db } = cluster.node('n1')
    const lock = await db.lock('job')
    const { name, token, release } = { ...lock }
    assert.deepEqual([name, token], ['job', lock.token])
    await release()
    db.plugin(mailer).isDown = true
    assert.equal(db.plugin(mailer).send(), 'failed')
    t.mock.method(db.plugin(mailer), 'send', () => 'mocked')
    assert.equal(db.plugin(mailer).send(), 'mocked')
  })

  test('time stands still unless a call waits, and a key expires when time is advanced', async () => {
    const cluster = await testCluster()
    const { db } = cluster.node('n1')
    await db.put('session', 1, { ttl: 30 })
    const before = cluster.now
    for (let turn = 0; turn < 100; turn++) await setImmediate()
    assert.equal(cluster.now, before)
    await cluster.advance(29_000)
    assert.equal(await db.get('session'), 1)
    await cluster.advance(2_000)
    assert.equal(await db.get('session'), undefined)
    await cluster.close()
  })

  test('killing the leader loses no data, and it can start again', async () => {
    const cluster = await testCluster({ seed: 7 })
    const leader = await cluster.leader()
    await leader.db.put('kept', 1)
    cluster.crash(leader.name, { power: true })
    assert.equal(leader.isUp, false)
    const next = await cluster.leader()
    assert.notEqual(next.name, leader.name)
    assert.equal(await next.db.get('kept'), 1)
    await next.db.put('kept', 2)
    const back = await cluster.start(leader.name)
    assert.equal(await back.db.get('kept'), 2)
    await cluster.close()
  })

  test('each node emits one event for a new leader', async () => {
    const cluster = await testCluster({ seed: 4 })
    const old = await cluster.leader()
    const eventsOf = cluster.nodes.map(({ db }) => {
      const events: string[] = []
      db.on('leader', ({ leader, isSelf }) => events.push(`${leader?.split('/')[0]} ${isSelf}`))
      return events
    })
    const heir = cluster.nodes.find(({ name }) => name !== old.name)!
    await old.db.cluster.transferLeadership(heir.name)
    await heir.db.put('a', 1)
    await cluster.until(() => eventsOf.every((events) => events.some((event) => event.startsWith(heir.name))))
    for (const [at, { name }] of cluster.nodes.entries()) {
      const ofLeaders = eventsOf[at]!.filter((event) => !event.startsWith('undefined'))
      assert.deepEqual(ofLeaders, [`${heir.name} ${name === heir.name}`])
    }
    await cluster.close()
  })

  test('an isolated leader steps down and the majority continues', async () => {
    const cluster = await testCluster({ seed: 3 })
    const leader = await cluster.leader()
    cluster.partition([leader.name])
    await assert.rejects(leader.db.put('lost', 1, { timeoutMs: 2000 }), (error) => ConcordError.is(error))
    const next = await cluster.leader()
    assert.notEqual(next.name, leader.name)
    await next.db.put('found', 1)
    cluster.heal()
    assert.equal(await leader.db.get('found', { timeoutMs: 10_000 }), 1)
    await cluster.close()
  })

  test('a paused leader returns no stale value when it resumes', async () => {
    const cluster = await testCluster({ seed: 5 })
    const leader = await cluster.leader()
    await leader.db.put('flag', 'old')
    cluster.pause(leader.name)
    const next = await cluster.leader()
    await next.db.put('flag', 'new')
    const late = leader.db.get('flag', { timeoutMs: 20_000 })
    cluster.resume(leader.name)
    assert.equal(await late, 'new')
    await cluster.close()
  })

  test('a slow disk delays the writes that need it, also after a restart', async (t) => {
    const cluster = await testCluster({ nodes: 1 })
    t.after(() => cluster.close())
    const putMs = async (): Promise<number> => {
      const before = cluster.now
      await cluster.node('n1').db.put('key', 1)
      return cluster.now - before
    }
    cluster.slowDisk('n1', 200)
    assert.ok((await putMs()) >= 200)
    cluster.crash('n1')
    await (await cluster.start('n1')).db.ready({ timeoutMs: 60_000 })
    assert.ok((await putMs()) >= 200)
    cluster.slowDisk('n1', 0)
    await cluster.advance(1000)
    assert.ok((await putMs()) < 50)
    assert.throws(() => cluster.slowDisk('n1', -1), {
      code: 'INVALID_ARGUMENT',
      message: /delayMs: found -1/,
    })
    assert.throws(() => cluster.slowDisk('n9', 1), { code: 'INVALID_ARGUMENT', message: /no node n9/ })
  })

  test('advance() passes the exact time while a call waits', async () => {
    const cluster = await testCluster({ seed: 5 })
    const { db } = cluster.node('n2')
    cluster.pause('n2')
    const call = db.put('late', 1, { timeoutMs: 30_000 })
    const before = cluster.now
    await cluster.advance(1000)
    assert.equal(cluster.now, before + 1000)
    cluster.resume('n2')
    await call
    cluster.partition(['n2'])
    const cut = db.get('late', { timeoutMs: 30_000 })
    await cluster.advance(1000)
    cluster.heal()
    assert.equal(await cut, 1)
    await cluster.close()
  })

  test('a call on a process that is killed ends with the outcome unknown', async () => {
    const cluster = await testCluster()
    const { db } = cluster.node('n2')
    const call = db.put('maybe', 1)
    cluster.crash('n2')
    await assert.rejects(call, (error) => {
      assert.ok(ConcordError.is(error))
      assert.deepEqual([error.code, error.outcome], ['STOPPED', 'unknown'])
      return true
    })
    await cluster.close()
  })

  test('a new node joins, and one on an empty disk replaces its predecessor', async () => {
    const cluster = await testCluster()
    await cluster.node('n1').db.put('a', 1)
    const fourth = await cluster.start('n4')
    await fourth.db.ready()
    assert.equal(await fourth.db.get('a', { consistency: 'eventual' }), 1)
    const second = await cluster.replace('n2')
    await second.db.ready()
    assert.equal(await second.db.get('a'), 1)
    await cluster.close()
  })

  test('a seed repeats a run: the same revisions and the same leaders at the same times', async () => {
    const history = async (seed: number): Promise<unknown[]> => {
      const cluster = await testCluster({ seed })
      const seen: unknown[] = [cluster.now]
      for (let round = 0; round < 3; round++) {
        const leader = await cluster.leader()
        seen.push(leader.name, await leader.db.put('round', round), cluster.now)
        cluster.crash(leader.name)
        seen.push((await cluster.leader()).name, cluster.now)
        await cluster.start(leader.name)
      }
      await cluster.close()
      return seen
    }
    assert.deepEqual(await history(11), await history(11))
    assert.notDeepEqual(await history(11), await history(12))
  })

  test('invalid arguments are refused', async () => {
    await assert.rejects(testCluster({ nodes: 0 }), /nodes: found 0, expected an integer from 1 to 15/)
    const cluster = await testCluster({ nodes: 1 })
    assert.throws(() => cluster.node('n9'), /there is no node n9; there are n1/)
    cluster.crash('n1')
    assert.throws(() => cluster.node('n1').db, /n1 does not run; start it/)
    await cluster.close()
  })
})

test('misspelt options and invalid durations are refused', async () => {
  const misspelt = { nodse: 3 } as never
  await assert.rejects(testCluster(misspelt), { code: 'INVALID_OPTION', message: /"nodse".*"nodes"/ })
  const t = await testCluster({ nodes: 1 })
  try {
    for (const wrong of [Number.NaN, -1, Infinity, '5s' as never]) {
      const before = t.now
      await assert.rejects(t.advance(wrong), { code: 'INVALID_ARGUMENT', message: /ms: found/ })
      await assert.rejects(
        t.until(() => false, wrong),
        { code: 'INVALID_ARGUMENT', message: /withinMs: found/ },
      )
      assert.equal(t.now, before)
    }
    await assert.rejects(t.start('n1'), { code: 'INVALID_ARGUMENT', message: /n1 runs already/ })
    assert.throws(() => t.crash('n9'), { code: 'INVALID_ARGUMENT' })
  } finally {
    await t.close()
  }
})
