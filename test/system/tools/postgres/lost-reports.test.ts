// A process that has applied lost entries sends a heartbeat to the promoted standby, before it notices the loss.
import assert from 'node:assert/strict'
import { type TestContext, after, test } from 'node:test'
import { definePlugin } from '../../../../engine/plugin.ts'
import { type Concord, type ConcordError, open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
import { type PostgresProxy, startPooledPair, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'
import { currentMembers } from './brief-waits.ts'

const pair = await startPooledPair()
after(() => pair.close())

/**
 * Holds the next heartbeat of the process behind `gate`. Resolves with a function that lets this heartbeat through, and
 * then holds the next statement until `released` settles. So the process cannot read the log and notice a loss.
 */
async function holdHeartbeat(gate: PostgresProxy, released: Promise<void>) {
  const [maySend, answered] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  let isHeld = false
  gate.beforeStatement = (text) => {
    if (isHeld) {
      // A process runs one statement at a time, so the heartbeat has been answered.
      answered.resolve()
      return released
    }
    isHeld = text.includes('own_row')
    return isHeld ? maySend.promise : undefined
  }
  await until('a heartbeat is held', () => isHeld)
  return (): Promise<void> => {
    maySend.resolve()
    return answered.promise
  }
}

/** Resolves when `count` processes with a lost history have each sent a heartbeat to the server of a healthy process. */
async function afterLostHeartbeats(t: TestContext, count: number) {
  /** The names of the processes that have reported different states. */
  const alarmed: string[] = []
  const alarm = definePlugin({
    name: 'alarm',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ telemetry, node }) => void telemetry.on('state.differs', () => alarmed.push(node.id)),
  })
  const join = async (id: string, url: string): Promise<Concord> => {
    const postgres = { url, name: `of${count}`, onLostHistory: 'stop', timeoutMs: 60_000 } as const
    const config = { node: { id }, storage: { postgres }, use: [alarm], plugins: { alarm: true } }
    const db = await open({ log: { level: 'silent' }, timeoutMs: 60_000, ...(config as object) })
    atEnd(t, () => db.close())
    return db
  }
  await pair.addStandby()
  const witnesses: { db: Concord; gate: PostgresProxy }[] = []
  while (witnesses.length < count) {
    const gate = await startProxy(pair.gate)
    atEnd(t, () => gate.close())
    witnesses.push({ db: await join('witness', gate.url), gate })
  }
  await pair.freezeStandby()
  await pair.primary.configure({ synchronous_standby_names: null })
  for (const value of [1, 2]) await witnesses[0]!.db.put('lost', value)
  for (const { db } of witnesses) await db.get('lost')
  const { stateHash: lost } = await witnesses[0]!.db.status()

  const released = Promise.withResolvers<void>()
  atEnd(t, async () => released.resolve())
  const heartbeats = await Promise.all(witnesses.map(({ gate }) => holdHeartbeat(gate, released.promise)))
  await pair.failOver()
  const healthy = await join('healthy', pair.primary.url)
  await healthy.put('new', 1)
  assert.equal((await healthy.status()).stateHash.index, lost.index, 'the histories end at the same index')
  await Promise.all(heartbeats.map((send) => send()))

  /** Lets the witnesses go on, and waits until they have noticed the loss. */
  const finish = async (): Promise<void> => {
    released.resolve()
    for (const { db } of witnesses)
      assert.equal(((await db.closed).error as ConcordError).details!['reason'], 'history-lost')
  }
  return { healthy, lost, alarmed, finish }
}

test('a process with a lost history keeps no other from taking a snapshot, and raises no alarm', async (t) => {
  const { healthy, lost, alarmed, finish } = await afterLostHeartbeats(t, 1)
  await currentMembers(healthy)
  await healthy.cluster.snapshot()
  for (const { state } of await healthy.cluster.status()) assert.notDeepEqual(state?.stateHash, lost)
  await finish()
  assert.deepEqual(alarmed, [])
})

test('two processes with the same lost history do not outvote a healthy one', async (t) => {
  const { healthy, alarmed, finish } = await afterLostHeartbeats(t, 2)
  await currentMembers(healthy)
  // A process that is outvoted stops after its next read of the log.
  await healthy.get('new')
  await healthy.put('new', 2)
  await finish()
  assert.deepEqual(alarmed, [])
})
