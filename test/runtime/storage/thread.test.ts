// The calls that a write or a vote waits for run on a thread of the node, whatever the application does with the thread pool.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import { join } from 'node:path'
import { suite, test, type TestContext } from 'node:test'
import { Worker } from 'node:worker_threads'

import { nodeDisk, syncFile, writeAll } from '../../../runtime/storage/file/disk.ts'
import { openFileStorage } from '../../../runtime/storage/file/storage.ts'
import { type ThreadDisk, threadDisk } from '../../../runtime/storage/file/thread/thread-disk.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { ManualClock } from '../../support/clock.ts'
import { command, metaAt, seededEntropy, takeSnapshot } from './fixtures.ts'
import { needs } from '../../support/features.ts'

/** A named pipe: opening it for reading blocks until `unblock` is called. */
async function pipe(t: TestContext) {
  const path = join(await temporary(t), 'pipe')
  execFileSync('mkfifo', [path])
  let fd: number | undefined
  const unblock = (): void => void (fd ??= fs.openSync(path, 'r+'))
  t.signal.addEventListener('abort', unblock)
  atEnd(t, async () => fs.closeSync(fd!))
  return { path, unblock }
}

function diskOf(t: TestContext): ThreadDisk {
  const disk = threadDisk(false)
  atEnd(t, () => disk.release())
  return disk
}

async function fileOf(t: TestContext, disk: ThreadDisk) {
  const path = join(await temporary(t), 'file')
  const file = await disk.open(path, 'create')
  atEnd(t, () => file.close())
  return { path, file }
}

suite('the disk thread', needs('FIFOs'), () => {
  for (const fsync of ['always', 'interval'] as const) {
    test(`fsync ${fsync}: appends, new segments, a reset and the identity do not wait for the thread pool`, async (t) => {
      const { path, unblock } = await pipe(t)
      const clock = new ManualClock()
      const dir = await temporary(t)
      const options = { dir, name: 'n1', clock, fsync, segmentBytes: 32_768, entropy: seededEntropy(1) }
      const storage = await openFileStorage(options)
      const { log, identity } = storage
      await log.recover(0)
      storage.watch([], () => undefined)
      await takeSnapshot(storage, metaAt(20, 2), Buffer.from('state'))

      const threads = Number(process.env['UV_THREADPOOL_SIZE'] ?? 4)
      let hasPoolRun = false
      const blocking = Array.from({ length: threads }, () => nodeDisk.open(path, 'read'))
      void fs.promises.stat(dir).then(() => (hasPoolRun = true))
      const hardState = { term: 2, votedFor: 'n2' }
      const append = (index: number): Promise<void> =>
        log.append({ entries: [command(index, 2, Buffer.alloc(20_000, index))], mustSync: false })
      for (let index = 1; index <= 5; index++) {
        await append(index)
        await clock.advance(1000)
      }
      await log.append({ entries: [], hardState, mustSync: true })
      await identity.update({ promisedMs: 3000 })
      await log.reset(metaAt(20, 2), hardState)
      await append(21)
      assert.deepEqual([hasPoolRun, log.hasRoom(1000)], [false, true])

      unblock()
      for (const file of await Promise.all(blocking)) await file.close()
      await storage.close(true)
      const again = await openFileStorage({ ...options, entropy: seededEntropy(2) })
      atEnd(t, () => again.close(true))
      const found = await again.log.recover(20, 2)
      assert.deepEqual([found.hardState.votedFor, again.identity.promisedMs], ['n2', 3000])
      assert.deepEqual(
        found.entries.map(({ data }) => Buffer.from(data)),
        [Buffer.alloc(20_000, 21)],
      )
    })
  }

  test('a call that hangs does not delay the writes of another node', async (t) => {
    const { path, unblock } = await pipe(t)
    const hanging = diskOf(t).open(path, 'read')
    const other = await fileOf(t, diskOf(t))
    await writeAll(other.file, Buffer.from('written'), 0)
    assert.equal(fs.readFileSync(other.path, 'utf8'), 'written')
    unblock()
    await (await hanging).close()
  })

  test('results and errors equal those of the thread pool', async (t) => {
    const disk = diskOf(t)
    const { path, file } = await fileOf(t, disk)
    // Larger than the shared memory.
    const large = Buffer.alloc(9 * 1024 * 1024, 'abcdefg')
    await writeAll(file, large.subarray(1), 3)
    assert.ok(fs.readFileSync(path).subarray(3).equals(large.subarray(1)))
    await file.resize(6)
    await syncFile(file)
    const read = Buffer.alloc(5, '-')
    assert.deepEqual([await file.size(), await file.read(read, 3), String(read)], [6, 3, 'bcd--'])
    assert.deepEqual(await disk.stat!(path), await nodeDisk.stat!(path))
    const missing = `${path}.missing`
    assert.equal(await disk.stat!(missing), undefined)
    const { code, errno, syscall, message } = await nodeDisk.open(missing, 'read').catch((error) => error)
    await assert.rejects(disk.open(missing, 'read'), { code, errno, syscall, message })
  })

  test('writes that follow each other let the event loop turn', async (t) => {
    const disk = diskOf(t)
    const { path, file } = await fileOf(t, disk)
    let hasTurned = false
    setImmediate(() => (hasTurned = true))
    let writes = 0
    for (let round = 0; round < 3; round++) {
      for (; !hasTurned; writes++) {
        const written = writeAll(file, Buffer.of(1), writes)
        // Busy until the reply is about to arrive, as with the application's work after a write.
        while (fs.statSync(path).size <= writes);
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2)
        await written
      }
      hasTurned = false
      setImmediate(() => (hasTurned = true))
    }
    // One reply on each port in a poll; a few polls in a pass.
    assert.ok(writes <= 30, `${writes} writes in three passes`)
  })

  test('the log fails when its thread ends, and the directory opens again', async (t) => {
    const dir = await temporary(t)
    const options = { dir, name: 'n1', clock: new ManualClock(), entropy: seededEntropy(1) }
    const storage = await openFileStorage(options)
    await storage.log.recover(0)
    const append = (index: number): Promise<void> =>
      storage.log.append({ entries: [command(index, 1, Buffer.from('a'))], mustSync: true })
    const ref = t.mock.method(Worker.prototype, 'ref')
    await append(1)
    await (ref.mock.calls.at(-1)!.this as Worker).terminate()
    await assert.rejects(append(2), { code: 'STORAGE_FAILED', message: /the disk thread has ended/ })
    await storage.close(true)
    const again = await openFileStorage({ ...options, entropy: seededEntropy(2) })
    atEnd(t, () => again.close(true))
    assert.equal((await again.log.recover(0)).entries.length, 1)
  })

  test('uses the thread pool under the permission model', async (t) => {
    Object.assign(process, { permission: {} })
    const disk = diskOf(t)
    Reflect.deleteProperty(process, 'permission')
    const write = t.mock.method(fs, 'write')
    const { path, file } = await fileOf(t, disk)
    await writeAll(file, Buffer.from('written'), 0)
    assert.deepEqual([write.mock.callCount(), fs.readFileSync(path, 'utf8')], [1, 'written'])
  })
})
