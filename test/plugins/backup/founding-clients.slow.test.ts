// Clients of `connect()` follow a cluster that was restored from theirs, and no other one.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { pino } from 'pino'

import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { type Concord, type ConcordError, type Remote, connect } from '../../../runtime/index.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { atEnd } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'
import { memoryPlace } from './memory-place.ts'

const logger = pino({ level: 'silent' })
const ADMIN = `sk_concord_${'a'.repeat(32)}`

/** One instance at a fixed address, which starts with an empty disk each time. */
async function instance(t: TestContext, hasAuth = false) {
  const stored = memoryPlace()
  let gate = Promise.withResolvers<void>()
  const place = { ...stored, list: () => gate.promise.then(() => stored.list()) }
  const [port, unused] = await freePorts(2)
  const plugins = {
    autopilot: true,
    backup: { place: () => place },
    coordination: true,
    'event-stream': true,
    http: { port },
    ...(hasAuth && { auth: { bootstrapToken: ADMIN, embedded: 'trusted' as const } }),
  }
  const cluster = await localCluster(t, ['a'], { plugins })
  const dir = join(cluster.dir, 'a')
  const url = `http://127.0.0.1:${port}`
  return {
    cluster,
    dir,
    files: stored.files,
    /** @param meanwhile runs before the node can read its backups. */
    async start(meanwhile?: () => Promise<unknown>): Promise<Concord> {
      cluster.wipe('a')
      gate = Promise.withResolvers()
      const node = await cluster.start('a')
      try {
        await meanwhile?.()
      } finally {
        gate.resolve()
      }
      await node.ready()
      return node
    },
    async clients(token?: string): Promise<Remote[]> {
      const options = { logger, ...(token !== undefined && { token }) }
      const all = await Promise.all([
        connect(dir, options),
        connect(dir, { ...options, lazy: true }),
        connect(url, options),
        connect(url, { ...options, lazy: true }),
        connect([`http://127.0.0.1:${unused}`, url, dir], options),
      ])
      for (const client of all) atEnd(t, () => client.close())
      await Promise.all(all.map((client) => client.ready()))
      return all
    },
  }
}

const kill = (node: Concord): Promise<unknown> =>
  (node as OpenNode)[CONTROL].stop({ reason: 'failed', error: new Error('lost') })

/** Resolves when the watch is open. */
async function watching(client: Remote): Promise<{ readonly ended: Promise<ConcordError> }> {
  const watch = client.watch({ prefix: 'app/', snapshot: true })
  await watch.next()
  const readAll = async (): Promise<void> => {
    for await (const _ of watch) continue
  }
  return { ended: rejection(readAll()) as Promise<ConcordError> }
}

async function assertAllRead(clients: readonly Remote[], value: unknown): Promise<void> {
  const read = async (client: Remote): Promise<void> => {
    assert.equal(await client.get('app/k', { consistency: 'eventual' }), value)
    assert.equal(await client.get('app/k'), value)
  }
  await Promise.all(clients.map(read))
}

test('clients with a narrow token wait for the restore; then calls work, mirrors reload and watches end', async (t) => {
  const app = await instance(t, true)
  const first = await app.start()
  const grants = [{ prefix: 'app/', permissions: ['read', 'write'] as const }]
  const { token } = await first.tokens.create({ name: 'worker', grants })
  await first.put('app/k', 1)
  await first.backup.create()
  await first.put('app/lost', 1)
  const clients = await app.clients(token)
  const mirrors = await Promise.all(clients.map((client) => client.mirror({ prefix: 'app/' })))
  const watches = await Promise.all(clients.map(watching))
  await kill(first)

  let waiting: Promise<void> | undefined
  await app.start(async () => {
    for (const client of clients)
      await assert.rejects(client.get('app/k', { timeoutMs: 200 }), { retryable: true })
    waiting = assertAllRead(clients, 1)
  })
  await waiting
  for (const { ended } of watches) {
    const { code, details } = await ended
    assert.deepEqual([code, details?.['reason']], ['STOPPED', 'restored'])
  }
  for (const client of clients) await client.increment('app/k')
  await until('the mirrors have reloaded', () => mirrors.every((mirror) => mirror.get('app/k') === 6))
  for (const mirror of mirrors) assert.deepEqual([...mirror.keys()], ['app/k'])
})

test('subscriptions report missed messages, and go on in the restored cluster', async (t) => {
  const app = await instance(t)
  const first = await app.start()
  await first.put('app/k', 1)
  await first.backup.create()
  const subscribe = async (client: Remote): Promise<unknown[]> => {
    const got: unknown[] = []
    const add = (one: unknown): unknown => got.push(one)
    await client.subscribe('news', add, { onMissed: () => add('missed'), onError: add })
    return got
  }
  const all = await Promise.all((await app.clients()).map(subscribe))
  await first.publish('news', 'before')
  await until('the first message arrives', () => all.every((got) => got.length > 0))
  await kill(first)
  const second = await app.start()
  await until('the subscriptions notice the restore', () => all.every((got) => got.length > 1))
  await second.publish('news', 'after')
  await until('the second message arrives', () => all.every((got) => got.includes('after')))
  for (const got of all) assert.deepEqual(got, ['before', 'missed', 'after'])
})

test('the lock of a client ends in the restored cluster, and its mirror takes the time of that cluster', async (t) => {
  const app = await instance(t)
  const first = await app.start()
  const client = await connect(app.dir, { logger, lazy: true })
  atEnd(t, () => client.close())
  const mirror = await client.mirror({ prefix: 'app/', heartbeatMs: 60_000 })
  const lock = await client.lock('job', { ttl: 9 })
  await first.close()
  const second = await app.start()
  await assert.rejects(client.put('app/k', 1, { guard: lock.guard }), { code: 'GUARD_FAILED' })
  await until('the lock has ended', () => lock.signal.aborted)
  await mirror.reached((await second.put('app/k', 1)).revision)
  const beforeMs = performance.now()
  await mirror.reached((await second.put('app/k', 2)).revision)
  assert.ok(mirror.staleMs <= performance.now() - beforeMs + 5, `stale for ${mirror.staleMs} ms`)
})

test('idle clients follow over several restores, also when the backups of their cluster are gone', async (t) => {
  const app = await instance(t)
  let node = await app.start()
  const clients = await app.clients()
  for (let round = 1; round <= 2; round++) {
    await node.put('app/k', round)
    app.files.clear()
    await node.close()
    node = await app.start()
  }
  await assertAllRead(clients, 2)
})

test('clients follow when the same backup is restored again, and never return to an earlier cluster', async (t) => {
  const app = await instance(t)
  const first = await app.start()
  await first.put('app/k', 1)
  await first.backup.create()
  await kill(first)
  app.cluster.copy('a', 'first')
  let clients: Remote[] = []
  const second = await app.start(async () => (clients = await app.clients()))
  await assertAllRead(clients, 1)
  await kill(second)
  app.cluster.copy('a', 'second')
  const third = await app.start()
  await assertAllRead(clients, 1)
  await kill(third)
  for (const earlier of ['first', 'second']) {
    app.cluster.wipe('a')
    app.cluster.copy(earlier, 'a')
    const node = await app.cluster.start('a')
    await node.ready()
    await assert.rejects(clients[0]!.get('app/k'), { code: 'CANNOT_CONNECT', retryable: false })
    await kill(node)
  }
})

test('clients refuse a cluster that starts empty, also if they dial during its founding, and its successor', async (t) => {
  const app = await instance(t)
  const first = await app.start()
  const clients = (await app.clients()).slice(0, 4)
  const assertRefused = (): Promise<unknown> =>
    Promise.all(
      clients.map((client) =>
        assert.rejects(client.put('app/k', 1), { code: 'CANNOT_CONNECT', retryable: false }),
      ),
    )
  await kill(first)
  let refused: Promise<unknown> | undefined
  const second = await app.start(async () => void (refused = assertRefused()))
  await refused
  await second.close()
  const third = await app.start()
  await assertRefused()
  assert.equal(await third.get('app/k'), undefined)
})
