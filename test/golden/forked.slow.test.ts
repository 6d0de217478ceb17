/** The lineage and the choice that earlier clusters have stored decide which history continues. See forked-workload.ts. */
import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Concord } from '../../runtime/index.ts'
import { localCluster } from '../support/local-cluster.ts'
import { temporary } from '../support/node.ts'
import { until } from '../support/until.ts'
import { CLUSTER } from './autopilot-workload.ts'
import { unpack } from './files.ts'
import { pluginsWith } from './stopped-workload.ts'

const CHOSEN = '3ikt0dmVTM16iKP_tLXpl'
const GIVEN_UP = '9I-UruH4O3WI2NLMZnvN3'
const CHOICE = 'concord_choice_1.ba6f8572.json'

/** @param without a file that is deleted from the backup destination first. */
async function start(t: TestContext, disk: string, without?: string): Promise<Concord> {
  const place = await temporary(t)
  unpack('forked/backups', place)
  if (without !== undefined) rmSync(join(place, without))
  const members = await localCluster(t, ['n1'], { cluster: CLUSTER, plugins: pluginsWith(place) })
  if (disk !== 'empty') unpack(`forked/${disk}`, join(members.dir, 'n1'))
  return members.start('n1')
}

for (const disk of ['empty', 'chosen']) {
  test(`an instance with the ${disk} disk continues the chosen history`, async (t) => {
    const db = await start(t, disk)
    await until('it is ready', async () => (await db.status()).ready)
    const orders = await db.getMany(['first', 'second', 'chosen', 'given-up'].map((name) => `order/${name}`))
    assert.deepEqual(orders, ['paid', 'paid', 'paid', undefined])
    assert.equal((await db.status()).clusterId === CHOSEN, disk === 'chosen')
  })
}

async function assertWaitsAtFork(db: Concord): Promise<void> {
  await until('it reports the fork', async () => (await db.status()).waitsFor?.includes('has forked'))
  const { ready, waitsFor } = await db.status()
  assert.equal(ready, false)
  for (const side of [CHOSEN, GIVEN_UP]) assert.match(waitsFor!, new RegExp(`cluster ${side}`))
}

test('an instance with the disk of the side that was given up waits', async (t) => {
  await assertWaitsAtFork(await start(t, 'given-up'))
})

test('without the choice, the lineage shows the fork and both of its sides', async (t) => {
  await assertWaitsAtFork(await start(t, 'empty', CHOICE))
})
