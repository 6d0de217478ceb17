// The file `committed`: what a start finds after a stop, after damage, and after a loss of power.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import type { CommitRecord } from '../../../core/raft/types.ts'
import { commitPath } from '../../../runtime/storage/file/layout.ts'
import { CrashDisk, errorWith } from '../../../runtime/testing/disk.ts'
import { contentsOf, copyDisk, replaceFile } from '../../support/disk-files.ts'
import { DIR, recoverOn } from './fixtures.ts'

const PATH = commitPath(DIR)

const recordAt = (index: number): CommitRecord => ({
  entry: { index, term: 2 },
  termStarts: [{ index: 1, term: 2, clusterTime: 0.1, wallTime: 1e12 }],
})

/** A disk after a run that has written these records and was killed. */
async function withRecords(
  indexes: number[],
  options: Parameters<typeof recoverOn>[1] = {},
): Promise<CrashDisk> {
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk, { seed: 1, ...options })
  assert.equal(storage.commits.recovered, undefined)
  for (const index of indexes) await storage.commits.write(recordAt(index))
  return copyDisk(disk)
}

const recoveredFrom = async (disk: CrashDisk, options = {}): Promise<CommitRecord | undefined> =>
  (await recoverOn(disk, { seed: 2, ...options })).storage.commits.recovered

test('a start finds the last commit record, in either slot', async () => {
  assert.deepEqual(await recoveredFrom(await withRecords([5, 9])), recordAt(9))
  assert.deepEqual(await recoveredFrom(await withRecords([5, 9, 7])), recordAt(7))
})

test('a damaged commit record leaves the one before it', async () => {
  const disk = await withRecords([5, 9])
  const bytes = contentsOf(disk, PATH)
  for (const at of [0, 8, 12, 15, 16, 30]) {
    const damaged = copyDisk(disk)
    replaceFile(
      damaged,
      PATH,
      bytes.map((byte, offset) => (offset === at ? byte ^ 0x40 : byte)),
    )
    assert.deepEqual(await recoveredFrom(damaged), recordAt(5), `byte ${at}`)
  }
  replaceFile(disk, PATH, bytes.subarray(0, 10))
  assert.equal(await recoveredFrom(disk), undefined)
})

test('the commit record of another incarnation is ignored', async () => {
  const disk = await withRecords([], { seed: 3 })
  replaceFile(disk, PATH, contentsOf(await withRecords([5]), PATH))
  assert.equal(await recoveredFrom(disk), undefined)
})

test('a log in doubt keeps its term starts and forgets its committed entry, so that a loss can be accepted', async () => {
  const disk = await withRecords([5], { fsync: 'never' })
  assert.deepEqual(await recoveredFrom(copyDisk(disk)), recordAt(5))
  const found = await recoveredFrom(disk, { bootId: 'another boot' })
  assert.deepEqual(found, { ...recordAt(5), entry: { index: 0, term: 0 } })
})

test('a failed write of a commit record can be repeated', async () => {
  const disk = await withRecords([5])
  const { storage } = await recoverOn(disk, { seed: 2 })
  disk.faults.sync = () => {
    throw errorWith('EIO', 'input/output error')
  }
  await assert.rejects(storage.commits.write(recordAt(6)), { code: 'EIO' })
  disk.faults = {}
  await storage.commits.write(recordAt(7))
  assert.deepEqual(await recoveredFrom(copyDisk(disk)), recordAt(7))
})
