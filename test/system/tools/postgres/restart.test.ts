// A node that starts again behind the same `db`, after the database was restored to an earlier time.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { type TestContext, after, test } from 'node:test'
import { type Concord, type ConcordError, type Config, connect, open } from '../../../../runtime/index.ts'
import { CONTROL } from '../../../../engine/calls/store/internal.ts'
import type { NodeHandle } from '../../../../runtime/lifecycle/restart/restarting-handle.ts'
import { bin } from '../../../support/cli/command.ts'
import { gc } from '../../../support/garbage.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { startPostgres, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const server = await startPostgres()
after(() => server.close())

/** A store behind a proxy of its own, whose database can lose the end of the log. */
async function storeOf(t: TestContext, name: string, more: Config = {}) {
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  const postgres = { url: proxy.url, name, pollMs: 20 }
  const config = { log: { level: 'silent' }, timeoutMs: 60_000, storage: { postgres }, ...more } as const
  const ofStore = `store = (select id from concord.stores where name = '${name}')`
  const head = async (): Promise<string> =>
    (await server.query<{ max: string }>(`select max(idx) from concord.log where ${ofStore}`))[0]!.max
  return {
    proxy,
    config: config as Config,
    /** Returns a function that restores the log as it is now. */
    async mark(): Promise<() => Promise<unknown>> {
      const index = await head()
      return () => server.query(`delete from concord.log where ${ofStore} and idx > ${index}`)
    },
    /** Holds back the start of the next node, until the returned function is called. */
    holdStart(): () => void {
      const { promise, resolve } = Promise.withResolvers<void>()
      proxy.beforeStatement = (text) => (text.includes('concord_format') ? promise : undefined)
      atEnd(t, async () => resolve())
      return resolve
    },
  }
}

async function opened(t: TestContext, config: Config): Promise<Concord> {
  const db = await open(config)
  atEnd(t, () => db.close())
  return db
}

type Restart = { readonly reason: string; readonly error: Error }

/** Writes the key `lost`, lets the database lose it, and resolves when the node has noticed. */
async function loseWrite(db: Concord, mark: () => Promise<() => Promise<unknown>>): Promise<Restart> {
  const restore = await mark()
  await db.put('lost', true)
  const { promise, resolve } = Promise.withResolvers<Restart>()
  const off = db.on('restart', resolve)
  await restore()
  return promise.finally(off)
}

const codeOf = (error: unknown): string | undefined => (error as ConcordError | undefined)?.code

for (const thread of [false, true]) {
  test(`what the application holds goes on with the next node, thread: ${thread}`, async (t) => {
    const plugins = { coordination: true, 'event-stream': true, prometheus: { port: 0 } }
    const { config, mark } = await storeOf(t, `holds-${thread}`, { plugins, thread })
    const db = await opened(t, config)
    const view = db.with({ consistency: 'strong' })
    await view.put('kept', 1)
    const mirror = await db.mirror({ prefix: '' })
    const lock = await db.lock('job', { ttl: 600 })
    const tokens: number[] = []
    await db.elect('boss', { ttl: 600, onLeader: ({ token }) => void tokens.push(token) })
    await until('it leads', () => tokens.length === 1)
    const observer = await db.observeLeader('boss')
    const restore = await mark()
    await db.register('api', { address: 'here', ttl: 600 })

    const { reason, error } = await loseWrite(db, async () => restore)
    assert.deepEqual([reason, codeOf(error)], ['history-lost', 'DIVERGED'])
    assert.equal(codeOf(lock.signal.reason), 'LOCK_LOST')
    assert.deepEqual(await view.getMany(['kept', 'lost']), [1, undefined])
    await view.put('new', 2)
    await until('the mirror has the new history', () => mirror.has('new') && !mirror.has('lost'))
    await until('it leads again', () => tokens[1]! > tokens[0]!)
    await until('the observer knows', () => observer.leader?.token === tokens.at(-1) && !observer.isStale)
    await until(
      'it is listed again',
      async () => (await db.entries({ prefix: 'services/' }).toArray()).length === 1,
    )
    await db.close()
    assert.deepEqual(await db.closed, { reason: 'closed' })
  })
}

test('a cache serves no item, and stores no load, whose deletion the database has lost', async (t) => {
  const { config, mark } = await storeOf(t, 'cache', { plugins: { cache: true } })
  const db = await opened(t, config)
  const [full, empty] = [db.cache('full'), db.cache('empty')]
  await full.set('k', 'old')
  const { ticket } = await empty.lookup('k')
  const restore = await mark()
  await Promise.all([full.delete('k'), empty.delete('k')])
  await loseWrite(db, async () => restore)
  assert.equal(await full.get('k'), undefined)
  await until('the caches are cleared', async () => (await db.caches.list()).caches.length === 0)
  assert.equal(await empty.set('k', 'old', { ticket }), false)
  await until('loads are stored again', async () =>
    empty.set('k', 'new', { ticket: (await empty.lookup('k')).ticket }),
  )
})

test('a process that sees the hashes of the new history before it sees the loss starts again too', async (t) => {
  const { config, mark } = await storeOf(t, 'hashes')
  const late = await opened(t, {
    ...config,
    storage: { postgres: { url: server.url, name: 'hashes', pollMs: 10_000 } },
  })
  const restore = await mark()
  for (let count = 0; count < 10; count++) await late.put('lost', count)
  const end = Promise.race([
    new Promise((resolve) => late.on('restart', ({ reason }) => resolve(reason))),
    late.closed.then(({ error }) => error),
  ])
  await restore()
  const first = await opened(t, config)
  await first.put('new', 1)
  await opened(t, config)
  // The call reads the table of processes, and not the log.
  let hasEnded = false
  void end.then(() => (hasEnded = true))
  await until('it has noticed', async () => {
    await Promise.allSettled([first.cluster.members(), late.cluster.members()])
    return hasEnded
  })
  assert.equal(await end, 'history-lost')
  assert.deepEqual(await late.getMany(['lost', 'new']), [undefined, 1])
})

for (const kind of ['open', 'thread', 'connect']) {
  test(`callers learn of a loss whose revision another process has repeated: ${kind}`, async (t) => {
    const name = `repeated-${kind}`
    const plugins = { coordination: true, 'event-stream': true }
    const { config, mark, proxy } = await storeOf(t, name, { plugins })
    const http = kind === 'connect' && { port: 0 }
    const node = await opened(t, { ...config, plugins: { ...plugins, http }, thread: kind === 'thread' })
    const db = http ? await connect(node.plugin('http').url!, { timeoutMs: 60_000 }) : node
    atEnd(t, () => db.close())
    const limit = () => db.limit('login', { limit: 5, window: 60 })
    await limit()
    const mirror = await db.mirror({ prefix: 'k/' })
    const observer = await db.observeLeader('boss')
    const restore = await mark()
    const [waiting, busy] = [db.watch({ prefix: 'none/' }), db.watch({ prefix: 'k/' })]
    await busy.next()
    const lost = await db.put('k/lost', 1)
    await mirror.reached(lost.revision, { timeoutMs: 60_000 })
    const endOf = async (watch: AsyncIterable<unknown>): Promise<unknown[]> => {
      try {
        for await (const _ of watch);
        return []
      } catch (error) {
        return [codeOf(error), (error as ConcordError).details?.['reason']]
      }
    }
    const ended = endOf(waiting)
    proxy.refuse()
    proxy.reset()
    await restore()
    const fresh = await opened(t, { ...config, storage: { postgres: { url: server.url, name } } })
    assert.equal((await fresh.put('k/early', 1)).revision, lost.revision)
    const calls = Promise.all([limit().catch(codeOf), db.get('k/lost').catch(codeOf)])
    // Its answer shows that the node has received those calls.
    await db.get('k/lost', { consistency: 'eventual' })
    proxy.restore()
    // With `thread`, the read is repeated at the next node.
    assert.deepEqual(await calls, ['CONNECTION_LOST', kind === 'thread' ? undefined : 'NOT_READY'])

    await node.put('k/new', 1)
    await until('the mirror has the new key', () => mirror.has('k/new'))
    assert.deepEqual([...mirror.keys()].sort(), ['k/early', 'k/new'])
    for (const end of [ended, endOf(busy)]) assert.deepEqual(await end, ['STOPPED', 'history-lost'])
    await node.elect('boss', { ttl: 600, onLeader: () => undefined })
    await until('the observer goes on', () => observer.leader !== undefined && !observer.isStale)
  })
}

test('a restart is logged and counted, ends watches, and keeps ports, services and listeners', async (t) => {
  const lines: string[] = []
  const { pino } = await import('pino')
  const logger = pino({ level: 'error' }, { write: (line) => void lines.push(line) })
  const plugins = { 'event-stream': true, prometheus: { port: 0 } }
  const { config, mark } = await storeOf(t, 'counted', { plugins, log: { logger } })
  const db = await opened(t, config)
  const { local } = db
  const service = db.plugin('prometheus')
  const url = service.url!
  const events: unknown[] = []
  db.on('leader', ({ leader }) => events.push(leader))
  for (const event of ['ready', 'stopped'] as const) db.on(event, () => events.push(event))
  const withReason = { code: 'STOPPED', message: /the database has lost / }
  const ended = Promise.all([
    assert.rejects(async () => {
      for await (const _ of db.watch());
    }, withReason),
    assert.rejects(db.plugin('event-stream').subscribe(() => undefined).ended, withReason),
  ])
  // An unhandled rejection of its `ended` would fail this test, as it would end an application.
  db.plugin('event-stream').subscribe(() => undefined, { prefix: 'flags/' })
  const first = new WeakRef((db as NodeHandle)[CONTROL])
  const unused = db.with({ timeoutMs: 60_000 })
  await unused.put('kept', 1)

  for (const count of [1, 2]) {
    await loseWrite(db, mark)
    await db.ready()
    assert.match(
      await (await fetch(url)).text(),
      new RegExp(`restarts_total{reason="history-lost"} ${count}`),
    )
  }
  await ended
  assert.deepEqual([local.get('kept'), local.get('lost'), service.url], [1, undefined, url])
  assert.match(await service.text(), /restarts_total{reason="history-lost"} 2/)
  assert.deepEqual(events, ['ready', null, 'postgres', null, 'postgres'])
  assert.equal(lines.length, 4)
  assert.equal(lines.filter((line) => /a subscription has ended.*Subscribe again/.test(line)).length, 2)
  assert.match(lines[0]!, /"level":50.*the node starts again: the database has lost /)
  await until('the first node is collected', async () => {
    await gc({ type: 'major', execution: 'async' })
    return first.deref() === undefined
  })
  assert.equal(await unused.get('kept'), 1)
})

test('calls wait for the next node in their order, and within their deadlines', async (t) => {
  const more = { plugins: { 'event-stream': true }, limits: { queueBytes: 32 * 1024 * 1024 } }
  const { config, mark, holdStart } = await storeOf(t, 'waiting', more)
  const db = await opened(t, config)
  const letStart = holdStart()
  await loseWrite(db, mark)
  const refused = { code: 'NOT_READY', retryable: true, outcome: 'not-applied' }
  await assert.rejects(db.put('late', 1, { timeoutMs: 20 }), refused)
  assert.throws(() => db.local.get('lost'), refused)
  await assert.rejects(db.put('aborted', 1, { signal: AbortSignal.abort() }), { name: 'AbortError' })
  const watch = db.watch({ prefix: 'order' })
  const value = { at: 1 }
  const calls = [db.put('order', value), db.putIf('order', 2, { expected: { at: 1 } })]
  value.at = -1
  const listed = db.entries({ prefix: 'l' }).toArray()
  const giveUp = new AbortController()
  const large = db.put('large', new Uint8Array(33 * 1024 * 1024), { signal: giveUp.signal })
  await assert.rejects(db.put('more', 1), { code: 'OVERLOADED' })
  giveUp.abort()
  await assert.rejects(large, { name: 'AbortError' })
  letStart()
  await Promise.all(calls)
  assert.deepEqual(await db.getMany(['order', 'late', 'aborted']), [2, undefined, undefined])
  assert.deepEqual(await listed, [])
  for await (const { changes } of watch) {
    if (changes.length === 0) continue
    assert.deepEqual(changes[0]!.value, { at: 1 })
    break
  }
})

test('a call that meets the loss can be repeated, and attempts go on while the database is away', async (t) => {
  const { config, mark, proxy } = await storeOf(t, 'away')
  const postgres = { ...(config.storage as { postgres: object }).postgres, pollMs: 10_000 }
  const db = await opened(t, { ...config, storage: { postgres } })
  const restore = await mark()
  await db.put('lost', 1)
  db.on('restart', () => proxy.refuse())
  await restore()
  await assert.rejects(db.get('lost', { timeoutMs: 30_000 }), { code: 'NOT_READY', retryable: true })
  await until('an attempt has failed', () =>
    db.get('lost', { timeoutMs: 20 }).catch((error: Error) => codeOf(error.cause) === 'CANNOT_CONNECT'),
  )
  proxy.restore()
  assert.equal(await db.get('lost'), undefined)
})

test('operations and services of plugins do not tell their callers to give up', async (t) => {
  const plugins = { coordination: true, query: true }
  const { config, mark, proxy, holdStart } = await storeOf(t, 'operations', { plugins })
  const db = await opened(t, config)
  const limit = () => db.limit('login', { limit: 5, window: 60 })
  await limit()
  const restore = await mark()
  await db.put('lost', 1)
  proxy.refuse()
  proxy.reset()
  await restore()
  const limited = assert.rejects(limit(), { code: 'CONNECTION_LOST', outcome: 'unknown' })
  const start = holdStart()
  proxy.restore()
  await limited
  await assert.rejects(db.plugin('query').count({ prefix: '' }), { code: 'NOT_READY' })
  start()
  assert.equal((await limit()).used, 2)
})

for (const moment of ['at once', 'while the database does not answer']) {
  test(`close() ends a restart ${moment}`, async (t) => {
    const { config, mark, proxy, holdStart } = await storeOf(t, `closed-${moment.length}`)
    const db = await opened(t, config)
    holdStart()
    const { accepted } = proxy
    await loseWrite(db, mark)
    if (moment !== 'at once') await until('the next node has connected', () => proxy.accepted > accepted)
    const waiting = assert.rejects(db.get('k'), { code: 'STOPPED' })
    await db.close()
    await waiting
    assert.deepEqual(await db.closed, { reason: 'closed' })
    await assert.rejects(db.put('k', 1), { code: 'STOPPED' })
  })
}

test('H103: a node does not start again on another store, and creates none', async (t) => {
  const { config, mark, holdStart } = await storeOf(t, 'replaced')
  const db = await opened(t, config)
  const letStart = holdStart()
  await loseWrite(db, mark)
  await server.query(`update concord.stores set name = 'parked' where name = 'replaced'`)
  letStart()
  await until('it has found no store', () =>
    db.get('k', { timeoutMs: 20 }).catch((error: Error) => error.message.includes('no longer exists')),
  )
  await opened(t, config)
  assert.equal(codeOf((await db.closed).error), 'IDENTITY_MISMATCH')
  await assert.rejects(db.get('k'), { code: 'STOPPED', message: /has been replaced/ })
})

test('concord start serves its clients again, by socket and HTTP', async (t) => {
  const token = `sk_concord_${'s'.repeat(32)}`
  const plugins = { http: { port: 0 }, auth: { bootstrapToken: token, staleMs: 60_000 } }
  const { config, mark } = await storeOf(t, 'started', { plugins })
  const dir = await temporary(t)
  await writeFile(join(dir, 'concord.config.json'), JSON.stringify(config))
  const child = spawn(process.execPath, [bin, 'start', '--output', 'json'], {
    cwd: dir,
    stdio: ['ignore', 'pipe', 'ignore'],
  })
  const exited = once(child, 'exit')
  atEnd(t, async () => child.kill('SIGKILL'))
  const [line] = (await once(createInterface(child.stdout), 'line')) as [string]
  const { http } = JSON.parse(line) as { readonly http: string }
  const clients = [await connect(http, { token, lazy: true }), await connect(dir, { token, lazy: true })]
  atEnd(t, () => Promise.all(clients.map((client) => client.close())))
  await until('the token exists', () => clients[0]!.put('kept', 1).catch(() => undefined))
  const restore = await mark()
  await clients[1]!.put('lost', 1, { timeoutMs: 60_000 })
  await restore()
  for (const client of clients) {
    const values = await until('it serves again', () =>
      client.getMany(['kept', 'lost']).catch(() => undefined),
    )
    assert.deepEqual(values, [1, undefined])
  }
  child.kill('SIGTERM')
  assert.deepEqual(await exited, [0, null])
})
