// H37: another program takes every byte that becomes free, also that of the ballast. A node that has to record something in
// its identity keeps running, and records it when there is space again. A node that has no space for a mark at the end of its
// log goes on without the mark.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'

import { readIdentity } from '../../../runtime/storage/file/identity-files.ts'
import { Computer, DIRECTORY } from '../../../runtime/testing/computer.ts'
import { type CrashDisk, errorWith } from '../../../runtime/testing/disk.ts'
import { testCluster, type TestClusterOptions } from '../../../runtime/testing/index.ts'
import { contentsOf, copyDisk, fillUp, removeFile } from '../../support/disk-files.ts'

/** A cluster, and the current disk of each of its nodes. */
async function clusterWithDisks(context: TestContext, options: TestClusterOptions) {
  const { mock } = context.mock.method(Computer.prototype, 'open')
  const cluster = await testCluster(options)
  context.after(() => cluster.close())
  const diskOf = (name: string): CrashDisk =>
    mock.calls.map((call) => call.this as Computer).find((computer) => computer.name === name)!.disk
  const onDisk = async (name: string) =>
    (await cluster.settle(readIdentity(copyDisk(diskOf(name)), DIRECTORY)))!
  return { cluster, diskOf, onDisk }
}

/** Takes all free space before each write, while `isActive` holds. Returns a function that frees the space. */
function keepFull(disk: CrashDisk, isActive = () => true): () => void {
  const files: string[] = []
  disk.totalBytes = 16 * 1024 * 1024
  disk.faults.write = () => {
    if (!isActive()) return undefined
    files.push(`/other-${files.length}`)
    fillUp(disk, files.at(-1)!)
    return undefined
  }
  return () => {
    disk.faults = {}
    for (const file of files) removeFile(disk, file)
  }
}

test('a member that learns the name of its cluster on a full volume keeps running', async (context) => {
  const { cluster, diskOf, onDisk } = await clusterWithDisks(context, { nodes: 3 })
  const leader = await cluster.leader()
  const { db } = await cluster.start('n4')
  const disk = diskOf('n4')
  const hasJoined = () => /"clusterId": "[^"]/.test(contentsOf(disk, `${DIRECTORY}/identity`).toString())
  const free = keepFull(disk, hasJoined)
  await leader.db.cluster.addMember('n4:4100')
  await db.ready()
  await cluster.advance(20_000)
  assert.equal(cluster.node('n4').isUp, true)
  assert.equal((await onDisk('n4')).identity.clusterName, undefined)

  free()
  await cluster.until(async () => (await onDisk('n4')).identity.clusterName !== undefined)
  await cluster.until(() => db.put('a', 1).then(Boolean, () => false))
})

test('a member that catches up after a power loss on a full volume keeps running', async (context) => {
  const config = { storage: { fsync: 'never' } } as const
  const { cluster, diskOf, onDisk } = await clusterWithDisks(context, { config })
  await cluster.node('n3').db.put('a', 1)
  cluster.crash('n3', { power: true })
  const { db } = await cluster.start('n3')
  const free = keepFull(diskOf('n3'))
  await cluster.advance(20_000)
  assert.equal(await db.get('a'), 1)
  assert.equal((await onDisk('n3')).dirtyRelaxed, true)

  free()
  await cluster.until(async () => !(await onDisk('n3')).dirtyRelaxed)
})

test('a member whose lease was shortened keeps running on a full volume', async (context) => {
  const { cluster, diskOf, onDisk } = await clusterWithDisks(context, {})
  const { promisedMs } = (await onDisk('n3')).identity
  await cluster.stop('n3')
  const { db } = await cluster.start('n3', {}, { raft: { leaseMs: 100 } })
  const free = keepFull(diskOf('n3'))
  await cluster.advance(20_000)
  assert.equal(await db.get('a'), undefined)
  assert.equal((await onDisk('n3')).identity.promisedMs, promisedMs)

  free()
  await cluster.until(async () => (await onDisk('n3')).identity.promisedMs === 100)
})

/**
 * A single node with `fsync: 'interval'` that has just written the key `a`. The node has been restarted, so it treats its
 * segment as sparse, and expects that a write to the segment may find the disk full.
 */
async function nodeAfterWrite(context: TestContext) {
  const config = { storage: { fsync: 'interval' } } as const
  const { cluster, diskOf } = await clusterWithDisks(context, { nodes: 1, config })
  await cluster.stop('n1')
  const { db } = await cluster.start('n1')
  await db.put('a', 1)
  return { cluster, db, disk: diskOf('n1') }
}

/** Makes the next write or fsync of a segment fail with `code`. Returns a function that tells whether it has failed. */
function failOnce(disk: CrashDisk, operation: 'write' | 'sync', code: string): () => boolean {
  let hasFailed = false
  disk.faults[operation] = (path: string): undefined => {
    if (hasFailed || !path.includes('/segment-')) return
    hasFailed = true
    throw errorWith(code, 'planted by the test')
  }
  return () => hasFailed
}

test('a node that has no space for its idle mark keeps running', async (context) => {
  const { cluster, db, disk } = await nodeAfterWrite(context)
  await cluster.until(failOnce(disk, 'write', 'ENOSPC'))
  await cluster.advance(5000)
  assert.equal(cluster.node('n1').isUp, true)
  await db.put('b', 2)
  await cluster.stop('n1')
  const again = await cluster.start('n1')
  assert.deepEqual([await again.db.get('a'), await again.db.get('b')], [1, 2])
})

test('a node stops if its idle mark meets another disk error', async (context) => {
  const { cluster, db, disk } = await nodeAfterWrite(context)
  await cluster.until(failOnce(disk, 'write', 'EIO'))
  await cluster.until(() => !cluster.node('n1').isUp)
  await assert.rejects(db.put('b', 2))
})

test('a node stops if an fsync finds the disk full, and can start again', async (context) => {
  const { cluster, db, disk } = await nodeAfterWrite(context)
  // The first write after an idle mark waits for an fsync.
  await cluster.advance(5000)
  failOnce(disk, 'sync', 'ENOSPC')
  await assert.rejects(db.put('b', 2), { code: 'STOPPED' })
  await cluster.until(() => !cluster.node('n1').isUp)
  const again = await cluster.start('n1')
  assert.equal(await again.db.get('a'), 1)
})
