// An application that has used up its file descriptors closes some of them again: until then nothing new is written, and nothing fails.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { createSegment } from '../../../runtime/storage/file/log/open-segment.ts'
import { CrashDisk, errorWith } from '../../../runtime/testing/disk.ts'
import { ManualClock, settled } from '../../support/clock.ts'
import { command, metaAt, openOn, recoverOn, takeSnapshot } from './fixtures.ts'

/** A disk on which nothing can be opened while `isUsedUp`. */
function limitedDisk() {
  const disk = new CrashDisk()
  const state = { disk, code: 'EMFILE', isUsedUp: false }
  for (const call of ['open', 'syncDir', 'list', 'space'] as const) {
    const real = disk[call].bind(disk) as (...args: unknown[]) => Promise<never>
    const limited = (...args: unknown[]): Promise<never> => {
      if (!state.isUsedUp) return real(...args)
      return Promise.reject(Object.assign(new Error(`${state.code}: ${call}`), { code: state.code }))
    }
    Object.assign(disk, { [call]: limited })
  }
  return state
}

for (const code of ['EMFILE', 'ENFILE']) {
  test(`${code}: new commands are refused, and writes under way complete when descriptors are free again`, async () => {
    const limited = limitedDisk()
    limited.code = code
    const clock = new ManualClock()
    const { storage } = await recoverOn(limited.disk, { clock })
    await settled()
    const { log } = storage
    assert.deepEqual([log.hasRoom(1000), log.isOutOfFiles], [true, false])
    limited.isUsedUp = true
    let index = 1
    let isWaiting = false
    while (!isWaiting) {
      const appending = log.append({ entries: [command(index++, 1, Buffer.alloc(20_000))], mustSync: true })
      isWaiting = await Promise.race([appending.then(() => false), settled().then(() => true)])
      if (!isWaiting) continue
      assert.deepEqual([log.hasRoom(1), log.isOutOfFiles, log.room().commandBytes < 0], [false, true, true])
      await clock.advance(5000)
      assert.equal(log.hasRoom(1), false)
      limited.isUsedUp = false
      for (let i = 0; i < 5; i++) await clock.advance(1000)
      await appending
    }
    assert.ok(index > 2)
    assert.deepEqual([log.hasRoom(1000), log.isOutOfFiles], [true, false])
    await takeSnapshot(storage, metaAt(index - 1, 1), Buffer.from('state'))
    await storage.close(true)
    const again = await recoverOn(limited.disk, { seed: 2 })
    assert.equal(again.snapshot?.meta.index, index - 1)
    await again.storage.close(true)
  })
}

test('without free descriptors, start fails and close does not wait', async () => {
  const limited = limitedDisk()
  const clock = new ManualClock()
  const { storage } = await recoverOn(limited.disk, { clock })
  await settled()
  limited.isUsedUp = true
  const snapshot = storage.snapshots.create(metaAt(1, 1))
  await settled()
  const refused = assert.rejects(snapshot, { code: 'STORAGE_FAILED' })
  await storage.close(false).catch(() => undefined)
  await refused
  await assert.rejects(openOn(limited.disk, { seed: 2 }), {
    code: 'STORAGE_FAILED',
    message: /EMFILE.*Too many files are open/,
  })
})

/** A disk with the paths of its open files. */
function countingDisk() {
  const disk = new CrashDisk()
  const open = new Map<object, string>()
  const real = disk.open.bind(disk)
  disk.open = async (path, ...more) => {
    const file = await real(path, ...more)
    const close = file.close.bind(file)
    open.set(file, path)
    file.close = () => (open.delete(file), close())
    return file
  }
  return { disk, open }
}

test('a file that cannot be written for lack of space is closed', async () => {
  const { disk, open } = countingDisk()
  const { storage } = await recoverOn(disk)
  await settled()
  const before = [...open.values()]
  let isFull = true
  disk.faults.write = (path) => {
    if (!path.includes('identity') || !isFull) return undefined
    // Once: the node then releases the space that it has reserved.
    isFull = false
    throw errorWith('ENOSPC', 'no space')
  }
  await storage.identity.update({ promisedMs: 3000 })
  assert.equal(isFull, false)
  assert.deepEqual([...open.values()], before)
  await storage.close(true)
  assert.deepEqual([...open.values()], [])
})

test('a segment that cannot be written for lack of space is closed', async () => {
  const { disk, open } = countingDisk()
  await disk.makeDir('/log')
  const spare = { path: '/log/spare', bytes: 65_536 }
  await (await disk.open(spare.path, 'create')).close()
  disk.faults.write = () => {
    throw errorWith('ENOSPC', 'no space')
  }
  const header = { salt: 1, sequence: 1, firstIndex: 1, clusterId: 'c', incarnation: 'i' }
  const hardState = { term: 1, votedFor: null }
  const place = { disk, dir: '/log', durable: true }
  await assert.rejects(createSegment(place, spare, header, hardState), { code: 'ENOSPC' })
  assert.deepEqual([...open.values()], [])
})
