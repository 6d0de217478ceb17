// Snapshots on disk and in memory: complete or absent, read in checked pieces, and kept while they are read.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { join } from 'node:path'

import { ConcordError } from '../../../core/errors.ts'
import type { SnapshotStore } from '../../../engine/ports.ts'
import { RUN_BYTES } from '../../../runtime/storage/file/snapshots/snapshot-file.ts'
import { openMemoryStorage } from '../../../runtime/storage/memory.ts'
import { CrashDisk, errorWith } from '../../../runtime/testing/disk.ts'
import { omitStacks } from '../../support/stacks.ts'
import { seeded } from '../../support/seeds.ts'
import { until } from '../../support/until.ts'
import { contentsOf, copyDisk, replaceFile } from '../../support/disk-files.ts'
import { command, DIR, metaAt, openOn, readSnapshot, recoverOn, takeSnapshot } from './fixtures.ts'

const SNAPSHOT = (index: number, term: number) =>
  `${DIR}/snapshots/snapshot-${String(index).padStart(16, '0')}-${String(term).padStart(16, '0')}.snap`
const bytesOf = (n: number) => Buffer.from(Array.from({ length: n }, (_, i) => (i * 31 + (i >> 8)) & 0xff))

const stores: Record<string, () => Promise<SnapshotStore>> = {
  file: async () => (await openOn(new CrashDisk())).snapshots,
  memory: async () => openMemoryStorage().snapshots,
}

for (const [name, open] of Object.entries(stores)) {
  describe(`${name}: a snapshot`, () => {
    for (const end of ['commit', 'abort'] as const) {
      test(`is complete although another one at its index is written meanwhile, and ends with ${end}`, async () => {
        const store = await open()
        const bytes = bytesOf(1_000_000)
        const own = await store.create(metaAt(7, 3))
        await own.write(bytes)
        const received = await store.create(metaAt(7, 3))
        await received.write(bytes)
        await Promise.all([received[end](), own.commit()])
        assert.ok((await readSnapshot((await store.latest())!)).equals(bytes))
      })
    }

    for (const size of [0, 1, 65_535, 65_536, 65_537, 1_000_000]) {
      test(`of ${size} bytes is read as it was written, whole and in pieces`, async () => {
        const store = await open()
        const bytes = bytesOf(size)
        const writer = await store.create(metaAt(7, 3))
        // The buffer is reused: a writer copies what it gets.
        const piece = Buffer.alloc(30_011)
        for (let at = 0; at < size; at += piece.length) {
          await writer.write(piece.subarray(0, bytes.copy(piece, 0, at, at + piece.length)))
          piece.fill(0xff)
        }
        await writer.commit()
        const reader = await store.latest()
        assert.ok(reader)
        assert.deepEqual(reader.meta, metaAt(7, 3))
        assert.equal(reader.sizeBytes, size)
        assert.ok((await readSnapshot(reader)).equals(bytes))
        for (const [offset, length] of [
          [0, 10],
          [65_530, 12],
          [size - 5, 100],
          [500_000, 200_000],
        ] as const) {
          if (offset < 0) continue
          const found: Buffer = Buffer.from(await reader.read(offset, length))
          assert.ok(found.equals(bytes.subarray(offset, offset + length)), `${length} bytes from ${offset}`)
        }
        await reader.close()
      })
    }

    test('that was aborted or not committed does not exist; latest() returns the newest one', async () => {
      const store = await open()
      assert.equal(await store.latest(), undefined)
      const aborted = await store.create(metaAt(9, 1))
      await aborted.write(Buffer.from('no'))
      await aborted.abort()
      await takeBoth(store)
      const unfinished = await store.create(metaAt(20, 1))
      await unfinished.write(Buffer.from('not yet'))
      const reader = await store.latest()
      assert.equal(reader?.meta.index, 8)
      await reader.close()
    })
  })
}

async function takeBoth(store: SnapshotStore): Promise<void> {
  for (const index of [5, 8]) {
    const writer = await store.create(metaAt(index, 1))
    await writer.write(Buffer.from(`at ${index}`))
    await writer.commit()
  }
}

test('H38: a half-written snapshot is removed at the next start, and other files are left alone', async () => {
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk)
  const writer = await storage.snapshots.create(metaAt(3, 1))
  await writer.write(bytesOf(600_000))
  // The first storage stays open, so its background work must end before the second one starts on the same disk.
  // Otherwise the second would delete a temporary file that the first is about to rename.
  const spareFiles = () => [...disk.names.keys()].filter((path) => /spare-\d+\.zeros$/.test(path))
  await until('both spare files exist', () => spareFiles().length === 2)
  await until('a run is written', () => contentsOf(disk, `${SNAPSHOT(3, 1)}.tmp`).length > RUN_BYTES)
  replaceFile(disk, `${DIR}/snapshots/snapshot-3.snap`, Buffer.from('none of ours'))
  replaceFile(disk, `${DIR}/snapshots/notes.tmp`, Buffer.from('none of ours either'))
  const { snapshot } = await recoverOn(disk, { seed: 2 })
  assert.equal(snapshot, undefined)
  assert.ok(!disk.names.has(`${SNAPSHOT(3, 1)}.tmp`))
  assert.ok(
    disk.names.has(`${DIR}/snapshots/snapshot-3.snap`) && disk.names.has(`${DIR}/snapshots/notes.tmp`),
  )
})

test('H38: a snapshot damaged or truncated at any offset is not read', async (t) => {
  omitStacks(t)
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk)
  await storage.log.append({ entries: [command(1, 1, 'a')], mustSync: true })
  await takeSnapshot(storage, metaAt(1, 1), bytesOf(70_000))
  const bytes = contentsOf(disk, SNAPSHOT(1, 1))
  const unreadable = async (content: Buffer, what: string) => {
    const copy = copyDisk(disk)
    replaceFile(copy, SNAPSHOT(1, 1), content)
    const { snapshots } = await openOn(copy, { seed: 2 })
    assert.equal(await snapshots.latest(), undefined, what)
  }
  for (let at = 0; at < bytes.length; at += at < 400 || at > bytes.length - 100 ? 1 : 499) {
    const bent = Buffer.from(bytes)
    bent[at]! ^= 0x10
    await unreadable(bent, `bent at ${at}`)
    await unreadable(bytes.subarray(0, at), `cut at ${at}`)
  }
})

test('H38: an older snapshot is used when the log covers the gap; otherwise the damaged newer one is reported', async () => {
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk)
  const append = async (from: number, to: number) => {
    for (let index = from; index <= to; index++) {
      await storage.log.append({ entries: [command(index, 1, Buffer.alloc(5000))], mustSync: false })
    }
  }
  await append(1, 10)
  await takeSnapshot(storage, metaAt(8, 1), Buffer.from('older'))
  await append(11, 30)
  await takeSnapshot(storage, metaAt(28, 1), Buffer.from('newer'))
  const bent = contentsOf(disk, SNAPSHOT(28, 1))
  bent[bent.indexOf('newer')]! ^= 1
  replaceFile(disk, SNAPSHOT(28, 1), bent)

  const covered = await recoverOn(copyDisk(disk), { seed: 2 })
  assert.equal(covered.snapshot?.meta.index, 8)
  assert.equal(covered.log.entries.at(-1)?.index, 30)

  await storage.log.compact(25)
  await assert.rejects(recoverOn(disk, { seed: 3 }), (error) => {
    assert.ok(ConcordError.is(error))
    assert.equal(error.code, 'CORRUPTED')
    assert.equal(error.details?.['file'], join(SNAPSHOT(28, 1)))
    assert.equal(typeof error.details?.['offset'], 'number')
    return true
  })
})

test('H35: a snapshot is fsynced before its rename, and its directory before the snapshot counts', async () => {
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk)
  await storage.log.append({ entries: [command(1, 1, 'a')], mustSync: true })
  const journal = (disk.journal = [] as string[])
  await takeSnapshot(storage, metaAt(1, 1), bytesOf(100_000))
  // The ballast is written in the background, into the same directory.
  const steps = journal.filter((step) => step.includes('snap') && !step.includes('ballast'))
  const at = (prefix: string) => steps.findLastIndex((step) => step.startsWith(prefix))
  assert.ok(at('write') < at('sync '), steps.join('\n'))
  assert.ok(at('sync ') < at('rename') && at('rename') < at('syncDir'), steps.join('\n'))
  for (let seed = 1; seed < 10; seed++) {
    const { snapshot } = await recoverOn(disk.powerLoss(seeded(seed)), { seed: 2 })
    assert.equal(snapshot?.meta.index, 1)
  }
})

test('H51: a snapshot is not pruned while it is read, but afterwards', async () => {
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk)
  await takeSnapshot(storage, metaAt(5, 1), bytesOf(200_000))
  const reader = await storage.snapshots.latest()
  assert.ok(reader)
  await takeSnapshot(storage, metaAt(8, 1), Buffer.from('newer'))
  await storage.snapshots.prune()
  assert.ok(disk.names.has(SNAPSHOT(5, 1)))
  assert.ok((await readSnapshot(reader)).equals(bytesOf(200_000)))
  await reader.close()
  assert.ok(!disk.names.has(SNAPSHOT(5, 1)) && disk.names.has(SNAPSHOT(8, 1)))
})

test('H51: a snapshot is not pruned while it is being opened', async (t) => {
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk)
  await takeSnapshot(storage, metaAt(5, 1), bytesOf(1000))
  const pruned = Promise.withResolvers<void>()
  const open = disk.open.bind(disk)
  t.mock.method(disk, 'open', async (...args: Parameters<typeof open>) => {
    if (args[1] === 'read') await pruned.promise
    return open(...args)
  })
  const opening = storage.snapshots.latest()
  await takeSnapshot(storage, metaAt(8, 1), Buffer.from('newer'))
  await storage.snapshots.prune()
  pruned.resolve()
  assert.ok((await readSnapshot((await opening)!)).equals(bytesOf(1000)))
})

test('H34: after a failed fsync of a snapshot no more snapshots are taken, and that one does not exist', async () => {
  const disk = new CrashDisk()
  const { storage } = await recoverOn(disk)
  const writer = await storage.snapshots.create(metaAt(5, 1))
  await writer.write(bytesOf(1000))
  disk.faults.sync = (path) => {
    if (path.includes('.snap')) throw errorWith('EIO', 'i/o error')
  }
  await assert.rejects(writer.commit(), { code: 'STORAGE_FAILED' })
  disk.faults = {}
  await assert.rejects(storage.snapshots.create(metaAt(6, 1)), { code: 'STORAGE_FAILED' })
  assert.equal(await (await openOn(disk, { seed: 2 })).snapshots.latest(), undefined)
})
