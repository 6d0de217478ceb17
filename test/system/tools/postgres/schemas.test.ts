// What administrators do to a store's schema: rename it, restore a copy beside it, and grant access to it.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { type TestContext, after, describe, test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { checkDatabase } from '../../../../runtime/cli/commands/doctor-database.ts'
import { type Concord, open } from '../../../../runtime/index.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'

const server = await startPostgres()
after(() => server.close())
await server.query(`create role narrow login password '${server.password}'`)
const NARROW_URL = server.url.replace('//app:', '//narrow:')

async function node(t: TestContext, schema: string, url = server.url): Promise<Concord> {
  const db = await open({
    log: { level: 'silent' },
    timeoutMs: 60_000,
    storage: { postgres: { url, schema, pollMs: 10_000 } },
    plugins: { coordination: true },
  })
  atEnd(t, () => db.close())
  return db
}

/** What `concord doctor` warns of, apart from the speed of the machine. */
async function warnings(schema: string, url = server.url): Promise<string> {
  const results = await checkDatabase({
    url,
    schema,
    name: 'default',
    pollMs: 250,
    timeoutMs: 60_000,
    onLostHistory: 'stop',
  })
  const found = results.filter(({ check, result }) => result !== 'ok' && check !== 'round trip')
  return found.map((each) => each.found).join('\n')
}

/** Lets `narrow` use the tables, but change no definition. */
const grantUse = (schema: string, role = 'narrow'): Promise<unknown> =>
  server.query(`grant usage on schema ${schema} to ${role};
    grant select, insert, update, delete on all tables in schema ${schema} to ${role};
    grant usage, update on all sequences in schema ${schema} to ${role}`)

describe('a renamed schema', () => {
  const DUMP = gunzipSync(
    readFileSync(new URL('../../../golden/postgres-coordination.sql.gz', import.meta.url)),
  )

  /** Restores a dump of an earlier version, which creates the schema `concord`, and then gives it this name. */
  async function restore(t: TestContext, schema: string): Promise<void> {
    await server.query(`set role app; ${DUMP.toString()}`)
    if (schema !== 'concord') await server.query(`alter schema concord rename to ${schema}`)
    atEnd(t, () => server.query(`drop schema if exists ${schema} cascade`))
  }

  test('uses its own tables beside a restored copy under its old name', async (t) => {
    await restore(t, 'live')
    await restore(t, 'concord')
    const [live, second, copy] = await Promise.all([node(t, 'live'), node(t, 'live'), node(t, 'concord')])
    await live.put('k', 'live')
    await live.cluster.snapshot()
    assert.deepEqual([await second.get('k'), await copy.get('k')], ['live', undefined])
    assert.deepEqual(await (await node(t, 'live')).getMany(['k', 'count']), ['live', 4])
  })

  test('is refused to a role without DDL rights until its owner has opened it', async (t) => {
    await restore(t, 'concord')
    await grantUse('concord')
    const before = await node(t, 'concord', NARROW_URL)
    await before.put('k', 1)
    await before.close()
    await server.query('alter schema concord rename to moved')
    await restore(t, 'concord')
    await grantUse('concord')
    await assert.rejects(node(t, 'moved', NARROW_URL), {
      code: 'STORAGE_FAILED',
      message: /"moved" at .* has been renamed.*as the role that owns them/,
    })
    assert.match(await warnings('moved', NARROW_URL), /has been renamed/)
    await node(t, 'moved')
    assert.equal(await (await node(t, 'moved', NARROW_URL)).get('k'), 1)
    assert.equal(await warnings('moved', NARROW_URL), '')
  })

  test('that takes the place of the schema of a running process does not lead it to other tables', async (t) => {
    await restore(t, 'swapped')
    const db = await node(t, 'swapped')
    // `concord` now has the log of the process, and the functions of `swapped` name `concord`.
    await server.query('alter schema swapped rename to parked')
    await restore(t, 'swapped')
    await server.query('alter schema parked rename to concord')
    atEnd(t, () => server.query('drop schema concord cascade'))
    const head = (): Promise<unknown> => server.query('select max(idx) from concord.log')
    const before = await head()
    await assert.rejects(db.put('k', 1))
    assert.match((await db.closed).error!.message, /its schema replaced/)
    assert.deepEqual(await head(), before)
  })

  test('of a later format keeps its functions', async (t) => {
    await restore(t, 'later')
    await server.query('update later.concord_format set version = 2')
    await assert.rejects(node(t, 'later'), {
      code: 'UNSUPPORTED',
      message: /has been renamed, and has format 2/,
    })
  })
})

describe('tables that other roles can read', () => {
  const unsafe = async (t: TestContext, schema: string, url?: string): Promise<string> =>
    (await (await node(t, schema, url)).status()).unsafe.join('\n')

  test('default privileges in the schema public are reported before and after the tables exist', async (t) => {
    await server.query(`create role anon; create role authenticator login; grant anon to authenticator, app;
      create table public.orders (); grant select on public.orders to public;
      alter default privileges for role app in schema public grant all on tables to anon`)
    assert.match(
      await warnings('public'),
      /other roles \(anon\) will be able to read the tables in the schema "public"/,
    )
    const exposed =
      /other roles \(anon, authenticator\) can read the tables changes, .*log, .* in the schema "public"/
    assert.match(await unsafe(t, 'public'), exposed)
    assert.match(await warnings('public'), exposed)
    await server.query('revoke all on all tables in schema public from anon')
    assert.equal(await unsafe(t, 'public'), '')
  })

  test('grants to PUBLIC and on columns are reported for the roles that can enter the schema', async (t) => {
    assert.equal(await unsafe(t, 'grants'), '')
    await server.query('grant select (data) on grants.log to public')
    assert.equal(await warnings('grants'), '')
    await server.query('grant usage on schema grants to narrow')
    assert.match(await warnings('grants'), /other roles \(narrow\) can read the tables log in/)
    await server.query('grant usage on schema grants to public')
    assert.match(await warnings('grants'), /all roles \(PUBLIC\) can read the tables log in/)
    await server.query('alter table grants.log enable row level security')
    assert.equal(await warnings('grants'), '')
  })

  test('the group that gives a process its access is reported once it has another member', async (t) => {
    await node(t, 'grouped')
    await server.query('create role writers; grant writers to narrow')
    await grantUse('grouped', 'writers')
    assert.equal(await unsafe(t, 'grouped', NARROW_URL), '')
    await server.query('create role analyst login in role writers')
    assert.match(await unsafe(t, 'grouped', NARROW_URL), /other roles \(analyst, writers\) can read/)
  })
})

describe('a hardened server', () => {
  test('without md5() opens new schemas, and those of an earlier version with any role', async (t) => {
    const dump = readFileSync(new URL('../../../golden/postgres-coordination.sql.gz', import.meta.url))
    await server.query(`set role app; ${gunzipSync(dump).toString()}`)
    atEnd(t, () => server.query('drop schema concord cascade'))
    await grantUse('concord')
    await server.query(`alter function pg_catalog.md5(text) rename to md5_disabled;
      create function pg_catalog.md5(text) returns text language plpgsql as $$begin raise 'disabled for FIPS'; end$$`)
    atEnd(t, () =>
      server.query(
        'drop function pg_catalog.md5(text); alter function pg_catalog.md5_disabled(text) rename to md5',
      ),
    )
    await (await node(t, 'fips')).put('k', 1)
    assert.equal(await (await node(t, 'concord', NARROW_URL)).get('count'), 4)

    const another = () =>
      open({ log: { level: 'silent' }, storage: { postgres: { url: NARROW_URL, name: 'new' } } })
    await assert.rejects(another(), /md5\(\), which this server refuses\. Open a store once as the role/)
    assert.equal(await (await node(t, 'concord')).get('count'), 4)
    await (await another()).close()
  })

  test('that hides its catalogs causes warnings, and the store works', async (t) => {
    const views = 'pg_stat_replication, pg_stat_activity, pg_stat_database, pg_roles'
    await server.query(`revoke select on ${views} from public`)
    atEnd(t, () => server.query(`grant select on ${views} to public`))
    await server.configure({ full_page_writes: 'off' })
    atEnd(t, () => server.configure({ full_page_writes: null }))
    const db = await node(t, 'hidden')
    const expected = /full_page_writes off.*cannot check whether .* standbys.*cannot check which roles/s
    assert.match((await db.status()).unsafe.join('\n'), expected)
    assert.match(await warnings('hidden'), /^cannot count them: .*permission denied.*full_page_writes off/s)
    await server.resetConnections()
    await db.put('k', 1)
  })
})
