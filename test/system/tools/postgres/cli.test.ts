/** The command line, and the plugins that expect a data directory or a leader, on a store in PostgreSQL. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, rmSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, test, type TestContext } from 'node:test'
import { CONTROL } from '../../../../engine/calls/store/internal.ts'
import { builtins } from '../../../../plugins/index.ts'
import { resolveConfig } from '../../../../runtime/config/index.ts'
import { type Concord, type Config, connect, open } from '../../../../runtime/index.ts'
import { openResolved } from '../../../../runtime/lifecycle/open.ts'
import { commands, type Run, startNode } from '../../../support/cli/command.ts'
import { ManualClock } from '../../../support/clock.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { startPostgres, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'
import { rejection } from '../../../support/outcome.ts'

const server = await startPostgres()
after(() => server.close())

const configOf = (postgres: object, more: Config = {}): Config => ({
  storage: { postgres: { url: server.url, ...postgres } },
  log: { level: 'silent' },
  timeoutMs: 60_000,
  ...more,
})

async function opened(t: TestContext, config: Config): Promise<Concord> {
  const db = await open(config)
  atEnd(t, () => db.close())
  return db
}

/** A directory with this config, and commands in it whose output is searched for the password. */
async function project(
  t: TestContext,
  config: Config,
): Promise<{ readonly cwd: string; readonly tmp: string; readonly run: Run }> {
  const cwd = await temporary(t)
  const tmp = join(cwd, 'tmp')
  await mkdir(tmp)
  await writeFile(join(cwd, 'concord.config.json'), JSON.stringify(config))
  const command = commands(t, cwd)
  const run: Run = async (args, options) => {
    const ran = await command(args, { env: { TMPDIR: tmp, CONCORD_TIMEOUT: '60s', ...options?.env } })
    assert.ok(!(ran.stdout + ran.stderr).includes(server.password), args.join(' '))
    return ran
  }
  return { cwd, tmp, run }
}

async function doctor(
  run: Run,
): Promise<Record<string, { readonly result: string; readonly found: string }>> {
  const rows = JSON.parse((await run(['doctor'])).stdout) as {
    check: string
    result: string
    found: string
  }[]
  return Object.fromEntries(rows.map((row) => [row.check, row]))
}

test('verbs reach a process of this machine by the config, also after another one was killed', async (t) => {
  // On an overloaded machine a process may be out of contact for longer than the default allows.
  const plugins = { auth: { staleMs: 60_000 }, backup: { dir: 'backups' } }
  const { cwd, tmp, run } = await project(t, configOf({ name: 'verbs' }, { plugins }))
  const alone = await run(['get', 'a'])
  assert.equal(alone.code, 5)
  assert.match(alone.stderr, /no process of this user on this machine has opened the store .*store verbs/)

  const first = await startNode(t, cwd, ['-o', 'table'], { TMPDIR: tmp })
  assert.match(
    await first.ready,
    /PostgreSQL at 127\.0\.0\.1:\d+\/app, schema concord, store verbs +\(0 keys\)/,
  )
  assert.match(await first.ready, /npx --no-install concord-kv token create --bootstrap$/m)
  const { token } = JSON.parse((await run(['token', 'create', '--bootstrap'])).stdout) as { token: string }
  const asAdmin: Run = (args) => run(args, { env: { CONCORD_TOKEN: token } })
  assert.equal((await run(['put', 'a', '1'])).code, 4)
  assert.equal((await asAdmin(['put', 'a', 'kept'])).code, 0)
  assert.match((await asAdmin(['health', '-o', 'table'])).stdout, /database +responds\ncluster +serves/)
  assert.match(
    (await asAdmin(['leader', 'show', '-o', 'table'])).stdout,
    /^PostgreSQL orders the writes, and responds/,
  )
  assert.equal((await asAdmin(['backup', 'create'])).code, 0)
  assert.equal((await asAdmin(['put', 'a', 'lost'])).code, 0)
  assert.equal(JSON.parse((await asAdmin(['status'])).stdout).storage.kind, 'postgres')
  const checks = await doctor(asAdmin)
  for (const name of ['node', 'processes', 'database', 'store', 'connections', 'backup destination'])
    assert.equal(checks[name]?.result, 'ok', name)
  for (const name of ['memory quota', 'metrics']) assert.equal(checks[name]?.result, 'advice', name)
  for (const name of ['volume', 'voters', 'backups', 'backup volume'])
    assert.equal(checks[name], undefined, name)

  first.child.kill('SIGKILL')
  await first.ended
  const [left] = readdirSync(tmp)
  assert.equal((await asAdmin(['get', 'a'])).code, 5)
  const second = await startNode(t, cwd, ['-o', 'json'], { TMPDIR: tmp })
  assert.ok(!existsSync(join(tmp, left!)))
  assert.equal((await asAdmin(['get', 'a', '--raw'])).stdout, 'lost')
  second.child.kill('SIGTERM')
  assert.equal((await second.ended).code, 0)
  assert.deepEqual(readdirSync(tmp), [])

  const backup = join(cwd, 'backups', readdirSync(join(cwd, 'backups'))[0]!)
  const misdirected = await run(['backup', 'restore', backup, '--force', '--data', 'data'])
  assert.match(misdirected.stderr, /--data names a directory, but the config has storage.postgres/)
  const restored = await run(['backup', 'restore', backup, '--force'])
  assert.equal(restored.code, 0, restored.stderr)
  const db = await opened(t, configOf({ name: 'verbs' }, { plugins: { auth: false } }))
  assert.equal(await db.get('a'), 'kept')
})

test('a restore into the directory of CONCORD_DATA_DIR leaves the database of the config alone', async (t) => {
  const config = configOf({ name: 'drill' }, { plugins: { backup: { dir: 'backups' } } })
  const { cwd, run } = await project(t, config)
  const db = await opened(t, { ...config, plugins: { backup: { dir: join(cwd, 'backups') } } })
  const { name } = await db.backup.create()
  await db.put('a', 'live')
  const env = { CONCORD_DATA_DIR: 'drill' }
  const { code, stderr } = await run(['backup', 'restore', join(cwd, 'backups', name), '--yes'], { env })
  assert.equal(await db.get('a'), 'live')
  assert.match(stderr, /CONCORD_DATA_DIR names a directory, but the config has storage.postgres/)
  assert.equal(code, 2)
})

test('verbs for a data directory refuse, and doctor checks the database without a node', async (t) => {
  const { run } = await project(t, configOf({ schema: 'not yet' }))
  for (const args of [['fsck'], ['recover', '--yes']]) {
    const { code, stderr } = await run(args)
    assert.equal(code, 2)
    assert.match(stderr, /works on a data directory, but the store is in PostgreSQL/)
  }
  assert.match((await run(['config', 'print'])).stdout, /"url": ?"\[secret\]"/)
  await server.configure({ full_page_writes: 'off' })
  atEnd(t, () => server.configure({ full_page_writes: null }))
  const checks = await doctor(run)
  assert.match(checks['store']!.found, /does not exist yet/)
  assert.match(checks['safety']!.found, /full_page_writes/)
  assert.deepEqual(await server.query(`select from pg_namespace where nspname = 'not yet'`), [])

  await server.query(`create role guest login password '${server.password}'`)
  const guest = await project(
    t,
    configOf({ url: server.url.replace('//app:', '//guest:'), schema: 'theirs' }),
  )
  assert.match((await doctor(guest.run))['store']!.found, /the role may not create its tables/)
  await server.query('create schema theirs authorization guest')
  await server.query('alter role guest set default_transaction_read_only = on')
  const { store, database } = await doctor(guest.run)
  assert.equal(store!.result, 'ok')
  assert.equal(database!.result, 'failed')
  assert.match(database!.found, /is read-only/)

  const wrong = await project(t, configOf({ url: server.url.replace('@', 'x@') }))
  assert.match((await doctor(wrong.run))['database']!.found, /password authentication failed/)
  assert.equal((await wrong.run(['doctor'])).code, 9)
})

test('connect() finds a node on a thread by the directory of its config', async (t) => {
  const config = configOf({ name: 'thread' }, { thread: true })
  const { cwd } = await project(t, config)
  const db = await open({ ...config, thread: true })
  atEnd(t, () => db.close())
  await db.put('a', 1)
  const client = await connect(cwd, { timeoutMs: 60_000 })
  atEnd(t, () => client.close())
  assert.equal(await client.get('a'), 1)
})

test('commands and connect() choose a process that has the plugin, although another is younger', async (t) => {
  const having = (plugins: Config['plugins']): Config => configOf({ name: 'mixed' }, { plugins })
  await opened(t, having({ 'audit-log': { dir: await temporary(t) } }))
  await opened(t, having({ query: true }))
  await opened(t, having({}))
  const { cwd, run } = await project(t, having({ query: true }))
  const client = await connect(cwd, { timeoutMs: 60_000 })
  atEnd(t, () => client.close())
  assert.equal(await client.count({ prefix: 'a' }), 0)
  const { code, stderr } = await run(['audit', 'stats'], { env: { TMPDIR: tmpdir() } })
  assert.equal(code, 0, stderr)
})

test('a deleted socket is created again', async () => {
  const clock = new ManualClock()
  const node = await openResolved(await resolveConfig(configOf({ name: 'cleaned' }), { builtins }), { clock })
  const dir = dirname(node[CONTROL].socketPath!)
  rmSync(dir, { recursive: true })
  await clock.advance(60_000)
  await until('the socket is back', () => existsSync(join(dir, 'endpoint')))
  await node.close()
  assert.ok(!existsSync(dir))
})

test('a process whose config forgets auth does not bypass the tokens of the store', async (t) => {
  const guarded = await opened(t, configOf({ name: 'forgotten' }, { plugins: { auth: true } }))
  await guarded.plugin('auth').bootstrap()
  const forgetful = await opened(t, configOf({ name: 'forgotten' }))
  assert.match((await rejection(forgetful.get('a'))).message, /plugins.auth is not on here/)
})

test('an audit log needs a directory, in which its entries outlive the process', async (t) => {
  const withAudit = (options: object): Config =>
    configOf({ name: 'audit' }, { plugins: { 'audit-log': options } })
  const { code, message } = await rejection(open(withAudit({})))
  assert.equal(code, 'CONFIG_INVALID')
  assert.match(message, /plugins\.audit-log\.dir: found none/)
  const config = withAudit({ dir: await temporary(t) })
  const first = await opened(t, config)
  await first.put('a', 1)
  await first.close()
  const second = await opened(t, config)
  assert.equal((await second.audit.query({ operation: 'put' }).toArray()).length, 1)
  assert.deepEqual((await second.status()).unsafe, [])
})

test('HTTP redirects to no leader, probes follow the database, and metrics report no quorum', async (t) => {
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  const plugins = { http: { port: 0 }, prometheus: { port: 0 } }
  const db = await opened(t, configOf({ url: proxy.url, name: 'http' }, { plugins }))
  const { url } = db.plugin('http')
  const status = async (path: string, init?: RequestInit): Promise<number> => {
    const response = await fetch(`${url}${path}`, init)
    await response.arrayBuffer()
    return response.status
  }
  const put = { method: 'PUT', headers: { 'content-type': 'application/json' }, body: '{"value":1}' }
  assert.ok((await status('/api/v1/kv/a?forward=never', put)) < 300)
  assert.equal(await db.get('a'), 1)
  assert.doesNotMatch(await (await fetch(`${url}/api/v1/status`)).text(), /schema concord/)

  const page = await (await fetch(db.plugin('prometheus').url!)).text()
  assert.match(page, /^concord_raft_members\{role="process"\} 1$/m)
  assert.match(page, /^concord_raft_has_leader 1$/m)
  assert.doesNotMatch(page, /^concord_(?:raft_failures_tolerated|member_|clock_skew)/m)

  assert.equal(await status('/readyz'), 200)
  proxy.refuse()
  await until('the process is not ready', async () => (await status('/readyz')) === 503)
  assert.equal(await status('/livez'), 200)
  const text = async (path: string): Promise<string> => (await fetch(`${url}${path}`)).text()
  assert.equal(await text('/readyz'), 'not ready: database, applied\n')
  assert.doesNotMatch(await text('/readyz?verbose=true'), /leader/)
  for (const name of ['database', 'leader'])
    assert.equal(await status(`/readyz?exclude=${name},applied`), 200)
  assert.match(await text('/health'), /"status":"no database"/)
  for (const call of [db.get('a', { timeoutMs: 1 }), db.put('a', 2, { timeoutMs: 1 })].map(rejection)) {
    const { code, message } = await call
    assert.equal(code, 'NO_LEADER')
    assert.match(message, /^the database at /)
  }
  proxy.restore()
  await until('the process is ready again', async () => (await status('/readyz')) === 200)
})
