/** The directories and the backup of an earlier cluster with `autopilot` stay usable. README.md describes how they were made. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { slicesOf } from '../../engine/plugin-host/host.ts'
import { builtins } from '../../plugins/index.ts'
import { examine } from '../../runtime/cli/offline/examine.ts'
import { resolveConfig } from '../../runtime/config/index.ts'
import { CommitFile } from '../../runtime/storage/file/commit-file.ts'
import { nodeDisk } from '../../runtime/storage/file/disk.ts'
import { localCluster, rolesOf } from '../support/local-cluster.ts'
import { temporary } from '../support/node.ts'
import { assertHistory, assertReportGoesOn, assertSchedulesGoOn, assertSeats } from './autopilot-checks.ts'
import { CLUSTER, configWith } from './autopilot-workload.ts'
import { assertSame, textOf, unpack } from './files.ts'

const NAMES = ['n1', 'n2', 'n3']
const { clusterId } = JSON.parse(textOf('autopilot/n1.fsck.json')) as { readonly clusterId: string }

/** Members with empty directories, whose place for backups has the golden one. */
async function clusterOf(t: TestContext, capacity: number) {
  const old = await temporary(t)
  unpack('autopilot', old)
  const config = configWith(capacity, join(old, 'backups'))
  return localCluster(t, NAMES, { cluster: CLUSTER, ...config })
}

test('the directories of three killed members have their state and the record of their last commit', async (t) => {
  const dir = await temporary(t)
  unpack('autopilot', dir)
  const { definitions } = await resolveConfig(configWith(10), { builtins })
  const firstTerm = { index: 1, term: 1, clusterTime: 0, wallTime: 1_798_450_567_688 }
  for (const name of NAMES) {
    const examined = await examine(join(dir, name), async () => slicesOf(Object.values(definitions)))
    assertSame(examined, `autopilot/${name}.fsck.json`)
    const { incarnation } = examined.content!.identity
    const committed = new CommitFile(nodeDisk, join(dir, name), () => ({ clusterId, incarnation }))
    await committed.open()
    assert.deepEqual(committed.recovered?.entry, { index: 36, term: 1 }, name)
    assert.deepEqual(committed.recovered?.termStarts, [firstTerm], name)
  }
})

test('three killed members go on with their schedules, the settings of their slice and their compacted history', async (t) => {
  const members = await clusterOf(t, 10)
  for (const name of NAMES) unpack(`autopilot/${name}`, join(members.dir, name))
  // The members disagree, so the capacity in their data stays in effect.
  const nodes = await Promise.all(
    NAMES.map((name, at) => members.start(name, configWith(20 + at, join(members.dir, 'backups')))),
  )
  for (const db of nodes) {
    await db.ready()
    assert.equal((await db.status()).clusterId, clusterId)
    await assertSeats(db, 5)
    await assertHistory(db, 12)
  }
  assert.deepEqual(await rolesOf(nodes[0]!), { voters: NAMES, learners: [] })
  await assertSchedulesGoOn(nodes[1]!, 1_798_450_572_000)
})

test('a new cluster with autopilot restores the backup of the earlier one', async (t) => {
  const members = await clusterOf(t, 20)
  const [db] = await members.startAll()
  assert.notEqual((await db!.status()).clusterId, clusterId)
  const { value, revision } = (await db!.getEntry('password'))!
  assert.equal(value, 'second')
  assert.ok(revision > 1e9, `revisions keep rising, and this one is ${revision}`)
  // The seats are those of the backup, and the capacity is that of the new cluster.
  await assertSeats(db!, 17)
  await assertReportGoesOn(db!)
})
