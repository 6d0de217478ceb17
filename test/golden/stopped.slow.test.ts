/** What an earlier cluster left after an orderly stop of all decides who goes on. README.md describes how it was made. */
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { extname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { slicesOf } from '../../engine/plugin-host/host.ts'
import { builtins } from '../../plugins/index.ts'
import { examine } from '../../runtime/cli/offline/examine.ts'
import { resolveConfig } from '../../runtime/config/index.ts'
import type { Concord } from '../../runtime/index.ts'
import { localCluster } from '../support/local-cluster.ts'
import { temporary } from '../support/node.ts'
import { until } from '../support/until.ts'
import { CLUSTER } from './autopilot-workload.ts'
import { assertSame, textOf, unpack } from './files.ts'
import { RATE } from './reserves-workload.ts'
import { LAST_VOTER, NAMES, pluginsWith } from './stopped-workload.ts'

const { clusterId } = JSON.parse(textOf('stopped/n3.fsck.json')) as { readonly clusterId: string }
const LAST_BACKUP = 'concord_backup_20261230T015305.463Z.backup'
/** How the names of the marks of the second stop begin: the cluster, its term, and the time of the last backup. */
const SECOND_STOP = `concord_end_${clusterId}.3.1798595585463.`
const ORDERS = ['early', ...['first', 'second'].flatMap((stop) => NAMES.map((name) => `${stop}/${name}`))]

/** Three instances with the golden place for backups. */
async function instances(t: TestContext) {
  const place = await temporary(t)
  unpack('stopped/backups', place)
  const members = await localCluster(t, NAMES, { cluster: CLUSTER, plugins: pluginsWith(place) })
  return {
    /** Resolves when the instance is ready. */
    async start(name: string, disk: 'old' | 'empty'): Promise<Concord> {
      members.wipe(name)
      if (disk === 'old') unpack(`stopped/${name}`, join(members.dir, name))
      const db = await members.start(name)
      await until(`${name} is ready`, async () => (await db.status()).ready)
      return db
    },
    hasMark: (kind: string): boolean =>
      readdirSync(place).some((name) => name.startsWith(SECOND_STOP) && extname(name) === `.${kind}`),
  }
}

async function assertAllWrites(db: Concord): Promise<void> {
  const values = await db.getMany(ORDERS.map((order) => `order/${order}`))
  assert.deepEqual(
    ORDERS.filter((_, at) => values[at] !== 'paid'),
    [],
  )
  // Unlike a bucket, a window of 95 years frees nothing as the data gets older.
  assert.equal((await db.limit('api', { ...RATE, algorithm: 'sliding-window', cost: 0 })).used, 3)
  assert.equal((await db.schedules.list({ prefix: 'report' }))[0]?.isPaused, true)
}

/** Resolves with the id of the new cluster. */
async function assertFoundedAnew(db: Concord): Promise<string> {
  await assertAllWrites(db)
  const status = await db.status()
  assert.notEqual(status.clusterId, clusterId)
  const { foundedFrom } = status.reports['backup'] as { foundedFrom: { name: string; damaged: string[] } }
  assert.deepEqual([foundedFrom.name, foundedFrom.damaged], [LAST_BACKUP, []])
  return status.clusterId
}

test('the directories of three members that stopped in order have their state', async (t) => {
  const dir = await temporary(t)
  unpack('stopped', dir)
  const { definitions } = await resolveConfig({ plugins: { coordination: true } }, { builtins })
  const slices = slicesOf(Object.values(definitions))
  for (const name of NAMES)
    assertSame(await examine(join(dir, name), async () => slices), `stopped/${name}.fsck.json`)
})

test('empty instances restore the last backup, and the last voter joins them when its disk returns', async (t) => {
  const all = await instances(t)
  const [db, , successor] = await Promise.all(NAMES.map((name) => all.start(name, 'empty')))
  const newId = await assertFoundedAnew(db!)
  assert.ok(all.hasMark('replaced'))
  await db!.put('order/new', 'sent')

  await successor!.close()
  const returned = await all.start(LAST_VOTER, 'old')
  assert.equal(await assertFoundedAnew(returned), newId)
  assert.equal(await returned.get('order/new'), 'sent')
})

test('the mark of the end lets instances with old disks found a new cluster without the disk of the last voter', async (t) => {
  const all = await instances(t)
  const nodes = await Promise.all(NAMES.map((name) => all.start(name, name === LAST_VOTER ? 'empty' : 'old')))
  const ids = await Promise.all(nodes.map(assertFoundedAnew))
  assert.equal(new Set(ids).size, 1)
  assert.ok(all.hasMark('replaced'))
})

test('the last voter takes the end back, and continues the cluster with the others', async (t) => {
  const all = await instances(t)
  assert.equal(all.hasMark('resumed'), false)
  for (const name of NAMES.toReversed()) {
    const db = await all.start(name, 'old')
    assert.equal((await db.status()).clusterId, clusterId)
    await assertAllWrites(db)
  }
  assert.deepEqual([all.hasMark('resumed'), all.hasMark('replaced')], [true, false])
})
