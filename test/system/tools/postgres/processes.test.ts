/** The processes of a store on PostgreSQL: who is listed, rolling deploys, settings, the memory quota and state hashes. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { hostname } from 'node:os'
import { dirname } from 'node:path'
import { type TestContext, after, test } from 'node:test'
import { type SliceChange, type SliceSpace, definePlugin, optionsSchema } from '../../../../engine/plugin.ts'
import { CONTROL } from '../../../../engine/calls/store/internal.ts'
import { type Concord, type Config, open } from '../../../../runtime/index.ts'
import type { OpenNode } from '../../../../runtime/lifecycle/embedded-node.ts'
import type { Report } from '../../../../runtime/postgres/process-report.ts'
import { HEARTBEAT_MS, NOTICE_MS, REMOVE_MS } from '../../../../runtime/postgres/process-sql.ts'
import { commands } from '../../../support/cli/command.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { startPostgres, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'
import { withWrapping, wraps } from '../../../support/wrapping-plugin.ts'
import { closeAndLeave, currentMembers, withPatientLeave } from './brief-waits.ts'

const server = await startPostgres({ settings: { fsync: 'off' } })
after(() => server.close())

const MiB = 1024 * 1024
let stores = 0

/** A store of its own for a test, and access to its rows in the table of processes. */
function newStore(t: TestContext) {
  const name = `store${++stores}`
  const ofStore = `store = (select id from concord.stores where name = '${name}')`
  return {
    async start(id: string, config: Config = {}, postgres: object = {}): Promise<Concord> {
      const storage = { postgres: { url: server.url, name, pollMs: 20, ...postgres } }
      const db = await open({ storage, node: { id }, log: { level: 'silent' }, timeoutMs: 60_000, ...config })
      atEnd(t, () => db.close())
      return db
    },
    /** Changes the rows of the processes with this name. */
    set: (id: string, assignments: string) =>
      server.query(`update concord.processes set ${assignments} where ${ofStore} and id like $1`, [
        `${id}/%`,
      ]),
    /** Makes it seem that the server has served the store for a minute longer. */
    age: () =>
      server.query(`update concord.stores set created_ms = created_ms - 60000 where name = '${name}'`),
    remove: (id: string) =>
      server.query(`delete from concord.processes where ${ofStore} and id like $1`, [`${id}/%`]),
    async row(id: string) {
      const [row] = await server.query<{ seen_ms: number; since_ms: number; report: string }>(
        `select seen_ms, since_ms, report from concord.processes where ${ofStore} and id like $1`,
        [`${id}/%`],
      )
      return row
    },
    /** Adds the row of a process on another machine that has sent its last heartbeat `ageMs` ago. */
    async leaveRow(id: string, like: string, ageMs: number, change: (report: Report) => object = () => ({})) {
      const report = JSON.parse((await this.row(like))!.report) as Report
      const changed = { ...report, place: { ...report.place, machine: 'other' }, ...change(report) }
      await server.query(
        `insert into concord.processes select id, $1, 0, 0, concord.now_ms() - $2, $3 from concord.stores where name = $4`,
        [`${id}/0`, ageMs, JSON.stringify(changed), name],
      )
    },
  }
}

/** Counts in steps; `bias` is a fault that no other process knows of, and NaN makes it throw. */
const counterOf = (version: number, bias = 0) =>
  definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version,
      apply(space: SliceSpace) {
        assert.ok(!Number.isNaN(bias))
        space.put('n', (space.get<number>('n') ?? 0) + 1 + bias)
        return space.get<number>('n')
      },
    },
    setup: ({ slice }) => ({ count: () => slice.propose(1 as never) }),
  })

const stepper = definePlugin({
  name: 'stepper',
  version: '1.0.0',
  apiVersion: 1,
  options: optionsSchema({ type: 'object', properties: { step: { type: 'integer', default: 1 } } }),
  slice: {
    version: 1,
    settings: ({ step }) => ({ step }),
    apply: (_space, _command: number, { settings }) => settings.step,
  },
  setup: ({ slice }) => ({ step: () => slice.propose(1) }),
})

const [counter, counter2] = [counterOf(1), counterOf(2)]
const withCounter = (plugin: typeof counter): Config => ({
  use: [plugin],
  plugins: { counter: true } as Config['plugins'],
})
const withStep = (step: number): Config => ({
  use: [stepper],
  plugins: { stepper: { step } } as Config['plugins'],
})
const codeOf = (error: unknown): unknown => (error as { code?: string } | undefined)?.code
const names = async (db: Concord): Promise<string[]> => (await currentMembers(db)).map(({ name }) => name)
const leave = (db: Concord): Promise<void> => closeAndLeave(server, db)
const withoutSlices = ({ support }: Report): object => ({ support: { ...support, slices: [] } })

/** Stops the time that the server has for all stores. Resolves with that time, and a function that lets it go on from there. */
async function stopServerClock(t: TestContext): Promise<{ nowMs: number; resume(): Promise<unknown> }> {
  const [{ source, nowMs } = assert.fail()] = await server.query<{ source: string; nowMs: number }>(
    `select prosrc as source, concord.now_ms()::float8 as "nowMs" from pg_proc where oid = 'concord.now_ms'::regproc`,
  )
  const define = (body: string) =>
    server.query(`create or replace function concord.now_ms() returns int8 language sql as $$${body}$$`)
  atEnd(t, async () => void (await define(source)))
  await define(`select ${nowMs}::int8`)
  return {
    nowMs,
    async resume() {
      const [row] = await server.query<{ ms: number }>(`select (${source})::float8 - ${nowMs} as ms`)
      return define(`select (${source}) - ${row!.ms}`)
    },
  }
}

/** Forwards to the server, and counts the bytes of its answers. */
async function countingRelay(t: TestContext): Promise<{ readonly url: string; bytes: number }> {
  const listener = createServer((client) => {
    const upstream = connect(server.port, '127.0.0.1').on('data', (data) => (relay.bytes += data.length))
    client.pipe(upstream).pipe(client)
    for (const socket of [client, upstream]) socket.on('error', () => undefined)
  })
  await once(listener.listen(0, '127.0.0.1'), 'listening')
  atEnd(t, async () => void listener.close())
  const { port } = listener.address() as AddressInfo
  const relay = { url: server.url.replace(`:${server.port}/`, `:${port}/`), bytes: 0 }
  return relay
}

test('a process is a member from open() until close(), also beside one with the same node.id', async (t) => {
  const store = newStore(t)
  const [a, b, twin] = [await store.start('a'), await store.start('b'), await store.start('b')]
  const ids = await Promise.all([a, b, twin].map(async (db) => (await db.status()).node.id))
  assert.deepEqual(
    await currentMembers(a),
    ids.map((id) => ({ id, name: id.split('/')[0], address: hostname(), role: 'process', leader: false })),
  )
  assert.equal(new Set(ids).size, 3)
  assert.deepEqual((await a.status()).members, await currentMembers(twin))

  await a.put('k', 1)
  await until('all report the same state', async () => {
    const all = await Promise.all([a, b, twin].map((db) => db.cluster.status()))
    const { stateHash } = await a.status()
    return all[0]!.every(({ state, lag }) => state?.stateHash.hash === stateHash.hash && lag === 0)
  })

  await leave(b)
  assert.deepEqual(
    (await currentMembers(a)).map(({ id }) => id),
    [ids[0], ids[2]],
  )
})

test('the command line and HTTP show the processes', async (t) => {
  const store = newStore(t)
  const db = await store.start('a', { plugins: { http: { port: 0 } } })
  await store.start('b')
  await currentMembers(db)
  const run = commands(t, await temporary(t))
  const dir = dirname((db as OpenNode)[CONTROL].socketPath!)
  const concord = (...args: string[]) =>
    run([...args, '--data', dir, '--output', 'table'], { env: { CONCORD_TIMEOUT: '60s' } })
  assert.match((await concord('members')).stdout, /^a +process .*\nb +process /m)
  await until('a has the report of b', async () =>
    (await db.cluster.status()).every(({ reachable }) => reachable),
  )
  assert.match((await concord('status', '--cluster')).stdout, /^b +process .* yes /m)
  const { stdout } = await concord('status')
  assert.match(stdout, /^cluster +\S+, 2 processes\nstate +ready\nrevision /m)
  assert.match(stdout, /^storage +PostgreSQL at 127\.0\.0\.1:\d+\/app, schema concord/m)
  assert.ok(!stdout.includes(server.password))

  const get = async (path: string): Promise<unknown> =>
    (await fetch(`${db.plugin('http').url}/api/v1${path}`)).json()
  assert.deepEqual(await get('/cluster/members'), { status: 'ok', data: await db.cluster.members() })
  const { data } = (await get('/status')) as { data: { storage: object; cluster: object } }
  assert.partialDeepStrictEqual(data.cluster, { nodes: [{ status: 'process' }, { status: 'process' }] })
  assert.deepEqual(data.storage, { kind: 'postgres', fsync: 'always', size: 0 })
})

test('changes of members and of the leader are UNSUPPORTED', async (t) => {
  const { cluster } = await newStore(t).start('a')
  const calls = [
    cluster.addMember('127.0.0.1:1'),
    cluster.removeMember('a'),
    cluster.promote('a'),
    cluster.demote('a'),
    cluster.transferLeadership(),
  ]
  const expected = { code: 'UNSUPPORTED', outcome: 'not-applied', message: /on PostgreSQL/ }
  await Promise.all(calls.map((call) => assert.rejects(call, expected)))
})

test('a rolling deploy: a slice, and then its next version, wait for the last old process', async (t) => {
  const store = newStore(t)
  const [old, first] = [await store.start('old'), await store.start('first', withCounter(counter))]
  const missing = { code: 'SLICE_MISSING', outcome: 'not-applied', message: /old cannot apply its commands/ }
  await assert.rejects(first.plugin(counter).count(), missing)
  await old.put('k', 1)
  await leave(old)
  assert.equal(await first.plugin(counter).count(), 1)
  await assert.rejects(store.start('old'), { code: 'SLICE_MISSING' })

  const second = await store.start('second', withCounter(counter2))
  await assert.rejects(second.plugin(counter2).count(), { message: /first cannot apply .* it has version 1/ })
  assert.equal(await first.plugin(counter).count(), 2)
  await leave(first)
  assert.equal(await second.plugin(counter2).count(), 3)
  assert.deepEqual(await names(second), ['second'])
})

test('a plugin that every member needs changes values after the last process without it has left', async (t) => {
  const store = newStore(t)
  const [old, first] = [await store.start('old'), await store.start('first', withWrapping)]
  await assert.rejects(wraps(first), { code: 'NOT_READY', message: /"wrapping" would change.*old/ })
  assert.equal(await old.get('secret/probe'), undefined)
  const members = await first.cluster.status()
  assert.deepEqual(
    members.map(({ state }) => state?.valuePlugins),
    [[], ['wrapping']],
  )
  await leave(old)
  assert.equal(await wraps(await store.start('second', withWrapping)), true)
  assert.equal(await wraps(first), true)
  await assert.rejects(store.start('old'), { code: 'SLICE_MISSING', message: /needs the plugin "wrapping"/ })
})

test('the rule of a slice without commands holds from the first write of each process', async (t) => {
  const change = (_: unknown, { value }: SliceChange) => (value === 'bad' ? 'a bad value' : undefined)
  const slice = { version: 1, apply() {}, change }
  const rule = definePlugin({ name: 'rule', version: '1.0.0', apiVersion: 1, slice, setup() {} })
  const store = newStore(t)
  const writeFirst = async (id: string): Promise<void> => {
    const db = await store.start(id, { use: [rule], plugins: { rule: true } as never })
    await assert.rejects(db.put('k', 'bad'), { code: 'RULE_BROKEN' })
  }
  await Promise.all(['a', 'b', 'c'].map(writeFirst))
  await assert.rejects(store.start('old'), { code: 'SLICE_MISSING' })
})

test('an old process that starts during the first command of a slice either prevents it, or does not open', async (t) => {
  for (let round = 0; round < 6; round++) {
    const store = newStore(t)
    const db = await store.start('new', withCounter(counter))
    const opening = store.start('old').catch((error: Error) => error)
    for (let reads = 0; reads < round * 4; reads++) await db.get('k')
    const counted = await db
      .plugin(counter)
      .count()
      .catch((error: Error) => error)
    const old = await opening
    assert.equal(codeOf(counted === 1 ? old : counted), 'SLICE_MISSING')
    if (counted !== 1) await (old as Concord).put('k', 1)
    await Promise.all([db.close(), old instanceof Error || old.close()])
  }
})

test('a process does not open while another one announces a slice that it lacks', async (t) => {
  const store = newStore(t)
  await store.start('a')
  const announced = [{ kind: 'slice', name: 'counter', version: 1 }]
  await store.leaveRow('new', 'a', -60_000, () => ({ announced }))
  let isOpen = false
  const opening = store.start('old').then(() => (isOpen = true))
  const first = await until('it is listed', () => store.row('old'))
  await until('its next heartbeat', async () => (await store.row('old'))!.seen_ms > first.seen_ms)
  assert.equal(isOpen, false)
  await store.remove('new')
  await opening
})

test('a process that was taken for dead stops at a slice that it lacks', async (t) => {
  const store = newStore(t)
  const [old, db] = [await store.start('old'), await store.start('new', withCounter(counter))]
  await until('the slice is active', async () => {
    await store.remove('old')
    return db
      .plugin(counter)
      .count()
      .catch(() => false)
  })
  assert.equal(codeOf((await old.closed).error), 'SLICE_MISSING')
})

test('the first command of a slice does not wait for a silent process that has it', async (t) => {
  const store = newStore(t)
  const db = await store.start('new', withCounter(counter))
  await stopServerClock(t)
  await store.leaveRow('silent', 'new', 20_000)
  assert.equal(await db.plugin(counter).count(), 1)
  assert.partialDeepStrictEqual(await db.cluster.status(), [{ name: 'silent', reachable: false }])
})

test('a silent process is removed only by one that has reached the database meanwhile', async (t) => {
  const store = newStore(t)
  const db = await store.start('new', withCounter(counter))
  await store.leaveRow('old', 'new', 300_000, withoutSlices)
  // As after an outage: this process has been running for long, but has been silent, too.
  await store.set('new', 'since_ms = since_ms - 900000, seen_ms = seen_ms - 300000')
  const { seen_ms: before } = (await store.row('new'))!
  await until('a heartbeat', async () => (await names(db)) && (await store.row('new'))!.seen_ms > before)
  assert.partialDeepStrictEqual(await db.cluster.status(), [
    { name: 'old', reachable: false, state: null },
    { name: 'new', reachable: true },
  ])
  await assert.rejects(db.plugin(counter).count(), { code: 'NOT_READY', message: /old: .* it is silent/ })

  await store.set('new', 'since_ms = since_ms - 21000')
  await until('it is removed', async () => (await names(db)).length === 1)
  assert.equal(await db.plugin(counter).count(), 1)
})

test('a process that has just started removes a silent one, and its first call waits for that', async (t) => {
  const store = newStore(t)
  const first = await store.start('first')
  await store.leaveRow('old', 'first', 35_000)
  await leave(first)
  await store.set('old', 'since_ms = 0')
  await store.age()
  // Otherwise the notice that the start gives could run out before a slow start ends.
  const serverClock = await stopServerClock(t)
  const db = await store.start('job', withCounter(counter))
  assert.deepEqual(await names(db), ['old', 'job'])
  assert.equal((await store.row('old'))!.since_ms, serverClock.nowMs + NOTICE_MS)
  await serverClock.resume()
  assert.equal(await db.plugin(counter).count(), 1)
  assert.deepEqual(await names(db), ['job'])
})

test('a notice to a silent process outlives the process that gave it, and a heartbeat withdraws it', async (t) => {
  const store = newStore(t)
  const living = await store.start('living')
  await store.leaveRow('old', 'living', 35_000)
  await leave(await store.start('job'))
  const noticed = (await store.row('old'))!
  assert.ok(noticed.since_ms > noticed.seen_ms)

  const expiredNotice = 'seen_ms = concord.now_ms() - 35000, since_ms = concord.now_ms() - 1'
  await store.set('living', expiredNotice)
  await until('the notice is withdrawn', async () => {
    await names(living)
    const { since_ms, seen_ms } = (await store.row('living'))!
    return since_ms <= seen_ms
  })
  // Only now: once the store is aged, any heartbeat removes the row of `old` 2.5 s after its notice.
  await store.age()
  await store.set('old', expiredNotice)
  assert.deepEqual(await names(await store.start('next')), ['living', 'next'])
})

test('a notice from before a restart of the database removes no process', async (t) => {
  const store = newStore(t)
  const first = await store.start('first')
  await store.age()
  await store.leaveRow('slow', 'first', -60_000)
  await leave(first)
  await store.set('slow', 'seen_ms = concord.now_ms() - 35000, since_ms = concord.now_ms() - 10000')
  await server.stop()
  await server.start()
  assert.deepEqual(await names(await store.start('job')), ['slow', 'job'])
})

test('a process that has seen an outage gives the silent ones 20 s to return', async (t) => {
  const store = newStore(t)
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  const db = await store.start('witness', {}, { url: proxy.url })
  await store.age()
  proxy.refuse()
  await until('the database is away', async () => (await db.status()).leader === null)
  const awayAtMs = performance.now()
  await store.leaveRow('slow', 'witness', 35_000)
  await store.set('slow', 'since_ms = concord.now_ms()')
  const { since_ms: before } = (await store.row('slow'))!
  await until('it has missed a heartbeat', () => performance.now() - awayAtMs > HEARTBEAT_MS)
  proxy.restore()
  await until('the notice is extended', async () => (await store.row('slow'))!.since_ms > before + REMOVE_MS)
  assert.deepEqual(await names(db), ['slow', 'witness'])
})

test('what an idle process receives does not grow with the number of processes', async (t) => {
  const store = newStore(t)
  const relay = await countingRelay(t)
  // With a shorter timeout, a slow statement would add the bytes of a second connection.
  const db = await store.start('a', {}, { url: relay.url, pollMs: 10_000, timeoutMs: 600_000 })
  /** Lists the members until that has included a heartbeat, and returns the largest answer. */
  const largestAnswer = async (): Promise<number> => {
    const { seen_ms: before } = (await store.row('a'))!
    let largest = 0
    let counted = relay.bytes
    await until('a heartbeat', async () => {
      const hasBeaten = (await store.row('a'))!.seen_ms > before
      await names(db)
      largest = Math.max(largest, relay.bytes - counted)
      counted = relay.bytes
      return hasBeaten
    })
    return largest
  }
  const others = 100
  await store.leaveRow('other', 'a', -60_000)
  await server.query(`insert into concord.processes select store, 'other/' || generate_series(1, ${others - 1}),
    started_ms, since_ms, seen_ms, report from concord.processes where id = 'other/0'`)
  await until('all are listed', async () => (await names(db)).length === others + 1)
  const bytes = await largestAnswer()
  // Room for a poll and a second reading; the ids of the processes alone would not fit.
  assert.ok(bytes < 12 * others, `an answer has ${bytes} B`)
})

test('a process is understood although the report of its plugin resembles the fields around it', async (t) => {
  const store = newStore(t)
  const db = await store.start('a', withCounter(counter))
  const reports = { odd: { a: 1, support: {}, state: {}, memory: { quotaBytes: 1 }, hashes: [[0, 'x']] } }
  await store.leaveRow('odd', 'a', -60_000, ({ state }) => ({ state: { reports, ...state } }))
  assert.equal(await db.plugin(counter).count(), 1)
  assert.ok((await db.status()).memory.quotaBytes > 1)
})

test('a starting process removes abandoned rows, and those of ended processes of its machine', async (t) => {
  const store = newStore(t)
  const a = await store.start('a')
  const { pid } = spawnSync('true')
  await store.leaveRow('abandoned', 'a', 700_000)
  await store.leaveRow('killed', 'a', 0, ({ place }) => ({ place: { ...place, pid } }))
  await store.leaveRow('remote', 'a', -60_000, ({ place }) => ({
    place: { ...place, pid, machine: 'other' },
  }))
  await leave(a)
  assert.deepEqual(await names(await store.start('b')), ['remote', 'b'])
  assert.deepEqual([await store.row('abandoned'), await store.row('killed')], [undefined, undefined])
})

test('a process refuses to start beside one that is too old, and warns of one that starts later', async (t) => {
  const store = newStore(t)
  const db = await store.start('new')
  const leaveRowOf = (version: string): Promise<void> =>
    store.leaveRow(version, 'new', -60_000, ({ support, state }) => ({
      support: { ...support, bounds: { ...support.bounds, applyVersion: [1, 7] } },
      state: { ...state, version },
    }))
  await leaveRowOf('0.1.4')
  await store.start('second')
  await leaveRowOf('0.1.3')
  const message = /^the process 0\.1\.3 \(pid \d+ on .+\) runs concord-kv 0\.1\.3, .* upgrade through 0\.1\.4/
  const isWarnedOf = async (): Promise<boolean> =>
    (await db.status()).unsafe.some((line) => message.test(line))
  await until('the running process warns', isWarnedOf)
  await withPatientLeave(() => assert.rejects(store.start('third'), { code: 'UNSUPPORTED', message }))
  assert.equal(await store.row('third'), undefined)
  await db.put('k', 1)
  await store.remove('0.1.3')
  await store.start('third')
})

test('limits and replicated options take effect when every process has them', async (t) => {
  const store = newStore(t)
  const old = await store.start('old', { ...withStep(1), limits: { batch: 7 } })
  const db = await store.start('new', { ...withStep(2), limits: { batch: 9 } })
  const inEffect = async () => [(await db.status()).settings['batch'], await db.plugin(stepper).step()].join()
  assert.equal(await inEffect(), '7,1')
  await old.close()
  await until('the new values are in effect', async () => (await inEffect()) === '9,2')
})

test('after a retirement a process opens without the plugin, and one with it does not bring the slice back', async (t) => {
  const store = newStore(t)
  const [a, b] = [await store.start('a', withStep(1)), await store.start('b', withStep(1))]
  await b.plugin(stepper).step()
  const done = await a.cluster.retire('stepper')
  assert.deepEqual([done.retired, done.pending], [true, undefined])
  await store.start('c', withStep(1))
  await (await store.start('without')).put('k', 1)
})

test('a full store still grants a lock', async (t) => {
  const config = { limits: { memoryBytes: MiB }, plugins: { coordination: true } }
  const db = await newStore(t).start('a', config)
  for (const size of [100_000, 5000, 100]) {
    const fill = async (): Promise<void> => {
      for (let n = 0; n < 100; n++) await db.put(`${size}/${n}`, new Uint8Array(size))
    }
    await assert.rejects(fill(), { code: 'MEMORY_FULL' })
  }
  assert.equal(await db.lock('checkout', { value: 'v'.repeat(1000) }, () => 'held'), 'held')
})

test('a process that starts beside a smaller one keeps to its memory quota', async (t) => {
  const store = newStore(t)
  const small = await store.start('small', { limits: { memoryBytes: 16 * MiB } })
  const large = await store.start('large')
  const fill = async (): Promise<void> => {
    for (let n = 0; n < 20; n++) await large.put(`k${n}`, new Uint8Array(MiB - 100))
  }
  await assert.rejects(fill(), { code: 'MEMORY_FULL', message: /that small has for data/ })
  await leave(small)
  await names(large)
  await fill()
})

test('a command that was rejected by a faulty slice is not applied by a later process with repaired code', async (t) => {
  const store = newStore(t)
  const faulty = counterOf(1, NaN)
  const first = await store.start('first', withCounter(faulty))
  await assert.rejects(first.plugin(faulty).count(), { code: 'PLUGIN_FAILED', outcome: 'not-applied' })
  await leave(first)
  const second = await store.start('second', withCounter(counter))
  assert.equal(await second.plugin(counter).count(), 1)
})

test('of two processes with different states none takes a snapshot; a third decides which one stops', async (t) => {
  const store = newStore(t)
  const faulty = await store.start('faulty', withCounter(counterOf(1, 1)))
  const sound = await store.start('sound', withCounter(counter))
  await sound.plugin(counter).count()
  await until('each has seen the hash of the other', async () => {
    await Promise.all([faulty.get('k'), sound.get('k')])
    const states = (await Promise.all([faulty.cluster.status(), sound.cluster.status()])).flat()
    const { index } = (await sound.status()).stateHash
    return states.every(({ state }) => state?.stateHash.index === index)
  })
  for (const db of [faulty, sound]) await assert.rejects(db.cluster.snapshot(), { code: 'NOT_READY' })

  await store.start('third', withCounter(counter))
  await until('the faulty process has stopped', () =>
    names(faulty).then(
      () => false,
      () => true,
    ),
  )
  assert.equal(codeOf((await faulty.closed).error), 'DIVERGED')
  await names(sound)
  await sound.cluster.snapshot()
})

test('a snapshot on request succeeds as soon as the process with the other state has left', async (t) => {
  const store = newStore(t)
  const faulty = await store.start('faulty', withCounter(counterOf(1, 1)))
  const differences: unknown[] = []
  const observer = definePlugin({
    name: 'observer',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ telemetry }) => void telemetry.on('state.differs', (event) => differences.push(event)),
  })
  const config = { use: [counter, observer], plugins: { counter: true, observer: true } }
  const sound = await store.start('sound', config as Config)
  await sound.plugin(counter).count()
  await until('the difference is reported', async () => {
    await Promise.all([names(faulty), names(sound)])
    return differences.length > 0
  })
  await assert.rejects(sound.cluster.snapshot(), { code: 'NOT_READY', message: /different states/ })
  await leave(faulty)
  await sound.cluster.snapshot()
})

test('without the database the members are those last seen, and they are still listed after its crash', async (t) => {
  const store = newStore(t)
  await store.start('a', withCounter(counter))
  const db = await store.start('b', withCounter(counter))
  await server.crash()
  try {
    const lastSeen = (await db.cluster.members()).map(({ name }) => name)
    assert.deepEqual(lastSeen, ['a', 'b'])
    assert.equal((await db.cluster.status()).length, 2)
  } finally {
    await server.start()
  }
  assert.equal(await db.plugin(counter).count(), 1)
  await until('both are listed', async () => (await store.row('a')) && (await store.row('b')))
})
