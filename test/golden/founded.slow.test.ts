/** The records of foundings and uploads that earlier clusters have stored still count. See founded-workload.ts. */
import assert from 'node:assert/strict'
import { readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Concord } from '../../runtime/index.ts'
import { localCluster } from '../support/local-cluster.ts'
import { temporary } from '../support/node.ts'
import { until } from '../support/until.ts'
import { CLUSTER } from './autopilot-workload.ts'
import { unpack } from './files.ts'
import { pluginsWith } from './stopped-workload.ts'

/** A copy of a cluster's backup destination, without the files that match. */
async function placeOf(t: TestContext, kind: string, without?: RegExp): Promise<string> {
  const place = await temporary(t)
  unpack(`founded/${kind}/backups`, place)
  for (const name of readdirSync(place)) if (without?.test(name)) rmSync(join(place, name))
  return place
}

async function start(t: TestContext, place: string, disk?: string): Promise<Concord> {
  const members = await localCluster(t, ['n1'], { cluster: CLUSTER, plugins: pluginsWith(place) })
  if (disk !== undefined) unpack(`founded/${disk}/data`, join(members.dir, 'n1'))
  return members.start('n1')
}

async function orderOf(db: Concord): Promise<unknown> {
  await until('it is ready', async () => (await db.status()).ready)
  return db.get('order')
}

const recordIn = (place: string, kind: string): string | undefined =>
  readdirSync(place).find((name) => name.endsWith(`.${kind}`))

async function assertWaitsFor(db: Concord, text: string): Promise<void> {
  await until(`it reports "${text}"`, async () => (await db.status()).waitsFor?.includes(text))
  assert.equal((await db.status()).ready, false)
}

for (const kind of ['empty', 'restored', 'requested']) {
  test(`a disk continues, and replaces its lost record of the kind ${kind}`, async (t) => {
    const place = await placeOf(t, kind)
    const lost = recordIn(place, kind)!
    rmSync(join(place, lost))
    assert.equal(await orderOf(await start(t, place, kind)), kind)
    await until('the new record', () => recordIn(place, kind) !== undefined)
    assert.deepEqual(recordIn(place, kind)!.split('.', 2), lost.split('.', 2), 'the same name and cluster')
  })
}

test('a new cluster restores a backup after a change, and deletes the record of its writer', async (t) => {
  const place = await placeOf(t, 'empty')
  assert.equal(await orderOf(await start(t, place)), 'empty')
  await until('the record is deleted', () => recordIn(place, 'empty') === undefined)
})

test('a new cluster begins above the revision that only a record shows', async (t) => {
  const place = await placeOf(t, 'requested', /(?<!\.requested)$/)
  const recorded = Number(recordIn(place, 'requested')!.split('.')[3])
  const db = await start(t, place)
  assert.equal(await orderOf(db), undefined)
  assert.ok(recorded > 1e9 && (await db.status()).revision > recorded)
})

test('the record of a restore makes a new cluster wait for the missing backup', async (t) => {
  const place = await placeOf(t, 'restored', /\.backup$/)
  await assertWaitsFor(await start(t, place), recordIn(place, 'restored')!)
})

test('the record of an upload keeps that backup out of the history', async (t) => {
  assert.equal(await orderOf(await start(t, await placeOf(t, 'restored'))), 'first')
})

test('without that record, the backup of a cluster that started empty unasked is a fork', async (t) => {
  await assertWaitsFor(await start(t, await placeOf(t, 'restored', /\.uploaded$/)), 'has forked')
})
