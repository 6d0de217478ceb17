// Where an option of the config and a call take the same kind of input, both refuse the same values.
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { test } from 'node:test'
import { type Config, open } from '../../../runtime/index.ts'
import { commands } from '../../support/cli/command.ts'
import { memoryNode, temporary } from '../../support/node.ts'

const refusedConfig = (config: Config, message: RegExp): Promise<void> =>
  assert.rejects(
    async () => (await open({ storage: 'memory', log: { level: 'silent' }, ...config })).close(),
    {
      code: 'CONFIG_INVALID',
      message,
    },
  )

const ODD_PATHS = [
  ['~/backups', /only a shell replaces ~/],
  ['$NOT_SET/backups', /nothing replaces \$NOT_SET/],
  ['"backups"', /the quotes would be part of the name/],
  ['s3://key:secret@bucket', /found a URL that begins with s3:\/\/, expected a path/],
] as const

test('times of backups and of schedules, also where no backup is planned', async (t) => {
  const dir = await temporary(t)
  const db = await memoryNode(t, { plugins: { coordination: true } })
  for (const [cron, timeZone, message] of [
    ['0 3 * * *', 'BST', /timeZone: found "BST".*abbreviation/],
    [undefined, 'Mars/Olympus', /timeZone: found "Mars\/Olympus"/],
    ['daily', 'UTC', /found "daily", expected a cron expression/],
  ] as const) {
    await assert.rejects(
      db.schedule('job', cron ?? '0 3 * * *', () => undefined, { timeZone }),
      { message },
    )
    for (const atFounding of [undefined, 'drill'] as const)
      await refusedConfig({ plugins: { backup: { dir, schedule: cron, timeZone, atFounding } } }, message)
  }
})

test('directories of the config, of calls and of commands', async (t) => {
  const cwd = await temporary(t)
  const db = await memoryNode(t, { plugins: { backup: { dir: await temporary(t) } } })
  const run = commands(t, cwd)
  for (const [path, message] of ODD_PATHS) {
    await refusedConfig({ plugins: { backup: { dir: path } } }, message)
    await assert.rejects(db.backup.list({ path }), { code: 'INVALID_ARGUMENT', message })
    assert.match((await run(['backup', 'list', '--path', path])).stderr, message)
    assert.match((await run(['tls', 'init', '--dir', path])).stderr, message)
  }
  assert.deepEqual(readdirSync(cwd), [])
})

test('the retention of backups', async (t) => {
  const dir = await temporary(t)
  const db = await memoryNode(t, { plugins: { backup: { dir } } })
  const run = commands(t, dir)
  for (const [rule, flag, message] of [
    [{ keepCount: 1e6 }, '--keep-count', /100000\b/],
    [{ keepDays: 1e6 }, '--keep-days', /36500/],
  ] as const) {
    await refusedConfig({ plugins: { backup: { dir, ...rule } } }, message)
    await assert.rejects(db.backup.cleanup(rule), { message })
    assert.match((await run(['backup', 'cleanup', '--path', dir, flag, '1000000', '--yes'])).stderr, message)
  }
})

test('the names and prefixes of indexes', async (t) => {
  const db = await memoryNode(t, { plugins: { query: true } })
  for (const [fields, message] of [
    [{ name: '😀'.repeat(60) }, /1 to 100 characters/],
    [{ name: '\ud800' }, /lone surrogates/],
    [{ prefix: '\ud800' }, /lone surrogates/],
  ] as const) {
    const index = { name: 'by-age', path: 'age', ...fields }
    await assert.rejects(db.indexes.create(index), { message })
    await refusedConfig({ plugins: { query: { indexes: [index] } } }, message)
  }
})

test('the addresses of nodes', async (t) => {
  const db = await memoryNode(t)
  const cluster = { name: 'shop', listen: '127.0.0.1:0', expect: 1, discovery: { dns: ['localhost:1'] } }
  for (const address of ['localhost:99999', 'localhost:0', '::1:4100']) {
    await assert.rejects(db.cluster.addMember(address), { message: /expected host:port/ })
    await refusedConfig({ cluster: { ...cluster, advertise: address } }, /cluster\.advertise/)
    await refusedConfig({ cluster: { ...cluster, discovery: { dns: [address] } } }, /discovery\.dns/)
  }
  for (const advertise of ['http://localhost:99999', 'http://ada:secret@localhost'])
    await refusedConfig({ plugins: { http: { port: 0, advertise } } }, /^plugins\.http\.advertise: found a/)
})
