/** The end of a lock, leadership, run or registration waits for an earlier write. Its key is renewed meanwhile. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { pino } from 'pino'
import { definePlugin, type Guard } from '../../../engine/plugin.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { openParty } from '../../runtime/shared-node/parties.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { clientOf } from '../../support/endpoint.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { coordinated, track } from './lock-fixture.ts'

const YEARLY = '0 0 1 1 *'
const ttl = 2
const TIMEOUT_MS = 6000
const STEP_MS = 200

/** A config whose hook holds back the writes of the key `slow`, until `letPass` is called. */
function slowHook() {
  const { promise: mayPass, resolve: letPass } = Promise.withResolvers<void>()
  const slow = definePlugin({
    name: 'slow',
    version: '1.0.0',
    apiVersion: 1,
    setup({ hooks }) {
      hooks.write.tap(({ writes }) => (writes.some(({ key }) => key === 'slow') ? mayPass : undefined))
    },
  })
  const plugins = { coordination: true, slow: true } as never
  const config: Config = { use: [slow], plugins, log: { level: 'silent' }, shutdownMs: 60_000 }
  return { config, letPass }
}

const writeSlowly = (db: Store, guard?: Guard): void =>
  void track(db.put('slow', 1, { timeoutMs: 600_000, ...(guard && { guard }) }))

const STORES: Readonly<Record<string, (t: TestContext, config: Config) => Promise<Store>>> = {
  'a node': memoryNode,
  async 'a client'(t, config) {
    const root = await temporary(t)
    await fileNode(t, root, config)
    return clientOf(t, join(root, 'data'), { logger: pino({ level: 'silent' }) })
  },
  async 'a shared store'(t, config) {
    const shared = { ...config, storage: { dir: await temporary(t) } }
    const owner = await openParty(shared)
    atEnd(t, () => owner.close())
    const db = await openParty(shared)
    atEnd(t, () => db.close())
    return db
  },
}

interface Holding {
  readonly key: string
  /** Begins the end. */
  readonly end: () => unknown
}

/** Takes one of each kind. Half get their timeout as an option, and the others from their store. */
async function holdAll(db: Store, timeoutMs: number): Promise<{ holdings: Holding[]; runs: () => number }> {
  const view = db.with({ timeoutMs })
  const work = () => {
    const [started, ended] = [Promise.withResolvers<{ guard: Guard }>(), Promise.withResolvers<void>()]
    return {
      run: (given: { guard: Guard }) => (started.resolve(given), ended.promise),
      holding: async (): Promise<Holding> => ({ key: (await started.promise).guard.key, end: ended.resolve }),
    }
  }
  const [section, job] = [work(), work()]
  let runs = 0
  void track(db.lock('function', { ttl, timeoutMs }, section.run))
  const handle = await view.lock('handle', { ttl, permits: 2 })
  const elected = Promise.withResolvers<{ guard: Guard }>()
  const candidacy = await db.elect('election', { ttl, timeoutMs, onLeader: elected.resolve })
  await db.schedule('job', YEARLY, (run) => (runs++, job.run(run)), {
    ttl,
    timeoutMs,
    retries: 1,
    onError() {},
  })
  await db.schedules.run({ name: 'job' })
  const abort = new AbortController()
  const closed = await view.register('closed', { address: 'api:80', ttl })
  const aborted = await view.with({ signal: abort.signal }).register('aborted', { address: 'api:80', ttl })
  const holdings = [
    await section.holding(),
    await job.holding(),
    { key: handle.guard.key, end: () => (writeSlowly(db, handle.guard), handle.release()) },
    { key: (await elected.promise).guard.key, end: () => candidacy.close() },
    { key: `services/closed/${closed.id}`, end: () => closed.close() },
    { key: `services/aborted/${aborted.id}`, end: () => abort.abort() },
  ]
  return { holdings, runs: () => runs }
}

/** Begins all ends behind a write that the hook holds back. */
async function endSlowly(t: TestContext, openStore: (typeof STORES)[string]) {
  const clock = stopSystemClock(t)
  const { config, letPass } = slowHook()
  const db = await openStore(t, config)
  atEnd(t, async () => letPass())
  const { holdings, runs } = await holdAll(db, TIMEOUT_MS)
  const keys = holdings.map(({ key }) => key)
  writeSlowly(db)
  for (const { end } of holdings) end()
  return {
    db,
    keys,
    runs,
    letPass,
    async advance(ms: number): Promise<void> {
      for (let passedMs = 0; passedMs < ms; passedMs += STEP_MS) {
        await clock.advance(STEP_MS)
        // The calls of this step get ahead of the clock, however slow the machine is.
        await db.put('step', passedMs)
      }
    },
    async storedKeys(): Promise<string[]> {
      const entries = await Promise.all(keys.map((key) => db.getEntry(key)))
      return entries.flatMap((entry) => entry?.key ?? [])
    },
  }
}

for (const [kind, openStore] of Object.entries(STORES)) {
  test(`keys are renewed until their slow ends are written, through ${kind}`, async (t) => {
    const { db, keys, runs, letPass, advance, storedKeys } = await endSlowly(t, openStore)
    await advance(TIMEOUT_MS - 500)
    assert.deepEqual(await storedKeys(), keys)
    letPass()
    await until('all ends are written', async () => (await storedKeys()).length === 0)
    await advance(ttl * 1000)
    const { counts } = (await db.schedules.list())[0]!
    assert.deepEqual([await storedKeys(), runs(), counts.ok, counts.lost], [[], 1, 1, 0])
  })

  test(`the renewals stop at the deadline of the ends, through ${kind}`, async (t) => {
    const { advance, storedKeys } = await endSlowly(t, openStore)
    await advance(TIMEOUT_MS + ttl * 1000 + 500)
    assert.deepEqual(await storedKeys(), [])
  })
}

async function slowCluster(t: TestContext) {
  const { config, letPass } = slowHook()
  const cluster = await testCluster({ nodes: 2, seed: 1, config })
  t.after(() => (letPass(), cluster.close()))
  await cluster.leader()
  return { cluster, letPass, busy: cluster.node('n1').db, other: cluster.node('n2').db }
}

test('another process neither repeats a run whose end is slow, nor counts it as lost', async (t) => {
  const { cluster, letPass, busy, other } = await slowCluster(t)
  let runs = 0
  const job = (): void => (runs++, writeSlowly(busy))
  const options = { ttl, timeoutMs: 10_000, retries: 2 }
  await busy.schedule('job', YEARLY, job, options)
  await busy.schedules.run({ name: 'job' })
  await cluster.until(() => runs > 0)
  await other.schedule('job', YEARLY, job, options)
  await cluster.advance(9000)
  letPass()
  await cluster.advance(3000)
  const { counts } = (await other.schedules.list())[0]!
  assert.deepEqual([runs, counts.ok, counts.lost], [1, 1, 0])
})

test('a process that cannot write the end of a run does not stop the schedule in the others', async (t) => {
  const { cluster, busy, other } = await slowCluster(t)
  const runs = { busy: 0, other: 0 }
  const options = { ttl, onError() {} }
  await busy.schedule('job', '* * * * * *', () => (runs.busy++, writeSlowly(busy)), options)
  await cluster.until(() => runs.busy > 0)
  await other.schedule('job', '* * * * * *', () => runs.other++, options)
  await cluster.advance(4000)
  assert.equal(runs.other, 0)
  await cluster.until(() => runs.other > 0, 6000)
})

test('a closing store renews a handle until the writes under it are done', async (t) => {
  const { cluster, letPass, busy, other } = await slowCluster(t)
  const { guard } = await busy.lock('report', { ttl: 0.5 })
  writeSlowly(busy, guard)
  const closing = track(busy.close())
  await cluster.advance(1500)
  assert.notEqual(await other.getEntry(guard.key), undefined)
  letPass()
  await cluster.until(() => closing.isDone)
})

test('a renewal that is due just after a release is not counted as a loss', async (t) => {
  const { cluster, leader } = await coordinated(t, 1)
  const lock = await leader.db.lock('report', { ttl: 9 })
  await cluster.advance(2950)
  cluster.slowDisk(leader.name, 200)
  await cluster.settle(lock.release())
  await cluster.advance(9000)
  assert.equal(leader.metric('concord_coordination_lock_losses_total') ?? 0, 0)
})
