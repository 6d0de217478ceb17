// `shared: true` with real processes, as a member of a cluster, and with `concord start`.

import assert from 'node:assert/strict'
import cluster, { type Worker } from 'node:cluster'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type Config, type Shared, connect, open } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'
import { launch } from '../../support/cli/command.ts'
import { openParty } from './parties.ts'
import { useRealClock } from '../../support/clock.ts'

const QUIET: Config = { log: { level: 'silent' }, timeoutMs: 60_000 }

type Reporting = Worker & { readonly reports: unknown[] }

/** A worker of `node:cluster`, whose primary is this process. */
async function startWorker(t: TestContext, config: Config): Promise<Reporting> {
  cluster.setupPrimary({ exec: join(import.meta.dirname, 'worker.ts'), args: [JSON.stringify(config)] })
  const worker = Object.assign(cluster.fork(), { reports: [] as unknown[] })
  const exited = once(worker, 'exit')
  atEnd(t, () => (worker.process.kill('SIGKILL'), exited))
  worker.on('message', (report) => worker.reports.push(report))
  await until('the worker has opened the store', () => worker.reports.includes('open'))
  return worker
}

async function party(t: TestContext, config: Config): Promise<Shared> {
  const db = await openParty(config)
  atEnd(t, () => db.close())
  return db
}

const ownerAmong = (workers: readonly Reporting[]): Promise<Reporting> =>
  until('a worker is the owner', () => workers.find(({ reports }) => reports.includes('owner')))

test('under node:cluster, ports move with the owner, and the primary keeps none open', async (t) => {
  useRealClock(t)
  const [peers, port] = await freePorts(2)
  const dir = await temporary(t)
  const config: Config = {
    ...QUIET,
    storage: { dir },
    // A member with peers listens for HTTP through the primary.
    cluster: { name: 'app', members: { n1: `127.0.0.1:${peers}` }, listen: `127.0.0.1:${peers}` },
    plugins: { http: { port } },
  }
  const workers = await Promise.all([startWorker(t, config), startWorker(t, config)])
  const first = await ownerAmong(workers)
  const other = workers.find((worker) => worker !== first)!
  assert.deepEqual(other.reports, ['open'])
  first.process.kill('SIGKILL')
  await ownerAmong([other])
  const live = (): Promise<Response> =>
    fetch(`http://127.0.0.1:${port}/livez`, { headers: { connection: 'close' } })
  assert.equal((await live()).status, 200)

  const db = await party(t, { ...config, plugins: {} })
  other.send('close')
  await t.test('a process that is blocked while the owner closes has no unknown outcome', async () => {
    const endMs = performance.now() + 60_000
    while (existsSync(join(dir, 'endpoint')) && performance.now() < endMs)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10)
    // Written to a closed socket, before this process has read the node's notice.
    await db.increment('n')
    assert.equal(await db.get('n'), 1)
  })
  await until('the owner has closed its store', () => other.reports.includes('closed'))
  await assert.rejects(
    live(),
    (error: Error) => (error.cause as NodeJS.ErrnoException).code === 'ECONNREFUSED',
  )
})

test('after SIGKILL of the owner, writes with a requestId apply once, and a mirror follows', async (t) => {
  const config: Config = { ...QUIET, storage: { dir: await temporary(t) }, plugins: { 'event-stream': true } }
  const owner = await startWorker(t, config)
  const db = await party(t, config)
  const mirror = await db.mirror({ prefix: '' })
  const values: unknown[] = []
  mirror.on('change', ({ changes }) => values.push(...changes.map(({ value }) => value)))
  const writer = async (name: number): Promise<void> => {
    for (let at = 0; at < 20; at++) {
      const written = db.increment('n', { requestId: `${name}-${at}` })
      if (name === 0 && at === 10) owner.process.kill('SIGKILL')
      await written
    }
  }
  await Promise.all(Array.from({ length: 10 }, (_, name) => writer(name)))
  assert.deepEqual([await db.get('n'), db.isOwner], [200, true])
  await until('the mirror has the last value', () => mirror.get('n') === 200)
  assert.deepEqual(
    values,
    Array.from({ length: 200 }, (_, at) => at + 1),
  )
})

test('a write that is lost with the owner names the missing close() as its likely cause', async (t) => {
  const config: Config = { ...QUIET, storage: { dir: await temporary(t) } }
  const owner = await startWorker(t, config)
  const db = await party(t, config)
  // The write is sent before this process can notice the kill.
  owner.process.kill('SIGKILL')
  await assert.rejects(db.put('k', 1), {
    code: 'CONNECTION_LOST',
    outcome: 'unknown',
    message: /may have been applied.* shared node has probably crashed, or ended without db\.close\(\)/,
  })
})

test('a shared member of a cluster changes its owner while it leads, without a failed write', async (t) => {
  const ports = await freePorts(2)
  const members = { a: `127.0.0.1:${ports[0]}`, b: `127.0.0.1:${ports[1]}` }
  const configOf = async (id: 'a' | 'b'): Promise<Config> => ({
    ...QUIET,
    node: { id },
    storage: { dir: await temporary(t), fsync: 'never' },
    cluster: { name: 'app', members, listen: members[id] },
    // A slow machine must not cause elections, which leave outcomes unknown.
    raft: { electionTimeoutMs: 3000 },
  })
  const [ofA, ofB] = [await configOf('a'), await configOf('b')]
  const b = await open(ofB)
  atEnd(t, () => b.close())
  const [owner, db] = [await party(t, ofA), await party(t, ofA)]
  await db.ready()
  await db.cluster.transferLeadership('a')
  const writer = async (): Promise<number> => {
    let count = 0
    for (; !db.isOwner; count++) await db.increment('n')
    return count
  }
  const counts = Promise.all([writer(), writer(), writer()])
  await until('writes are in progress', () => b.local.get('n') !== undefined)
  await owner.close()
  const written = (await counts).reduce((sum, count) => sum + count)
  assert.deepEqual([await db.get('n'), await b.get('n')], [written, written])
})

test('concord start stands by, takes over before younger processes, and hands back', async (t) => {
  const cwd = await temporary(t)
  await writeFile(join(cwd, 'concord.config.json'), '{ "shared": true }')
  const config: Config = { ...QUIET, storage: { dir: join(cwd, 'data') } }
  const owner = await party(t, config)
  const start = launch(t, ['start'], { cwd })
  let said = ''
  start.child.stderr!.on('data', (chunk) => (said += String(chunk)))
  await until('it stands by', () => said.includes('this one takes over when it ends'))
  const db = await party(t, config)
  await owner.close()
  await start.ready
  await db.put('key', 1)
  assert.equal(db.isOwner, false)
  const exited = once(start.child, 'exit')
  start.child.kill('SIGTERM')
  assert.deepEqual(await exited, [0, null])
  await db.ready()
  const client = await connect(cwd, { timeoutMs: 60_000 })
  atEnd(t, () => client.close())
  assert.deepEqual([db.isOwner, await client.get('key')], [true, 1])
})
