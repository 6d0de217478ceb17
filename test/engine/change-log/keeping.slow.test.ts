// Which changes are kept, and for how long: after restarts, beyond the limits, and on a disk that fails.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { CrashDisk, errorWith } from '../../../runtime/testing/disk.ts'
import { openMemoryStorage } from '../../../runtime/storage/memory.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { openOn } from '../../runtime/storage/fixtures.ts'
import { seeded } from '../../support/seeds.ts'
import { rejection } from '../../support/outcome.ts'
import { entriesOf, Kept, keptOn, START, upTo } from './kept.ts'
import { keeper, plainOf, readTo } from './node.ts'

const MiB = 1024 * 1024

test('a restarted node reads the same changes, also those before its snapshot', async (t) => {
  const dir = await temporary(t)
  const kept = keeper()
  const config = { use: [kept.plugin], plugins: { keeper: true } } as never
  const first = await fileNode(t, dir, config)
  for (let i = 0; i < 20; i++) await first.put(`k${i % 3}`, { i })
  await first.cluster.snapshot()
  const { revision } = await first.put('last', 1)
  const before = (await readTo(kept.log, 0, revision)).map(plainOf)
  await first.close()
  const second = await fileNode(t, dir, config)
  atEnd(t, () => second.close())
  assert.equal(before.length, 21)
  assert.deepEqual((await readTo(kept.log, 0, revision)).map(plainOf), before)
})

test('changes made without the plugin are COMPACTED', async (t) => {
  const dir = await temporary(t)
  const kept = keeper()
  const config = { use: [kept.plugin], plugins: { keeper: true } } as never
  const first = await fileNode(t, dir, config)
  const { revision: known } = await first.put('a', 1)
  await first.close()
  const without = await fileNode(t, dir)
  await without.put('a', 2)
  await without.cluster.snapshot()
  await without.close()
  const second = await fileNode(t, dir, config)
  await second.put('a', 3)
  const error = await rejection(kept.log.read({ after: known })[Symbol.asyncIterator]().next())
  const { oldest } = (error as unknown as { details: { oldest: number } }).details
  assert.equal(error.code, 'COMPACTED')
  assert.ok(oldest > known)
  const [batch] = await readTo(kept.log, oldest, oldest + 1)
  assert.equal(batch!.changes[0]!.previous, 2)
})

describe('the change log is bounded', () => {
  test('retention drops the oldest changes and leaves no gap', async () => {
    const entries = entriesOf(3000, 1000)
    const kept = await keptOn(new CrashDisk(), entries, { retainBytes: MiB })
    const early = kept.log.read({ after: 0 })[Symbol.asyncIterator]()
    kept.apply(entries.slice(0, 10))
    assert.equal((await early.next()).value?.revision, 1)
    for (let at = 10; at < entries.length; at += 100) {
      kept.apply(entries.slice(at, at + 100))
      await kept.saved()
    }
    const { oldest, newest } = kept.log.range
    assert.equal(newest, 3000)
    // With the previous value, a change takes twice the space.
    assert.ok(oldest > 2300 && oldest < 2700, `${oldest}`)
    assert.deepEqual(await kept.revisions(), upTo(3000, oldest + 1))
    const seen: number[] = []
    const error = await rejection(
      (async () => {
        for (let next = await early.next(); next.done !== true; next = await early.next())
          seen.push(next.value.revision)
      })(),
    )
    assert.equal(error.code, 'COMPACTED')
    assert.deepEqual(seen, upTo(seen.length + 1, 2), 'no change before it is skipped')
  })

  test('changes younger than the minimum age are kept', async () => {
    const entries = entriesOf(600, 4000)
    const retention = { retainBytes: 4096, retainMs: 300_000 }
    const kept = await keptOn(new CrashDisk(), entries, retention)
    for (let at = 0; at < entries.length; at += 20) {
      kept.apply(entries.slice(at, at + 20))
      await kept.saved()
    }
    const { oldest } = kept.log.range
    assert.ok(oldest <= 300 && oldest > 250, `${oldest}`)
  })

  test('in memory, only the size counts', async () => {
    const kept = new Kept(openMemoryStorage().changes, { retainBytes: MiB, retainMs: 1e12 })
    const entries = entriesOf(3000, 1000)
    await kept.log.recover({ machine: kept.machine, snapshot: START, entries: [] })
    for (let at = 0; at < entries.length; at += 100) {
      kept.apply(entries.slice(at, at + 100))
      await kept.saved()
    }
    const { oldest } = kept.log.range
    assert.ok(oldest > 2300, `${oldest}`)
    assert.deepEqual(await kept.revisions(), upTo(3000, oldest + 1))
  })
})

describe('the change log on a disk', () => {
  test('a full volume costs a part of the history, and the node continues', async () => {
    const disk = new CrashDisk()
    const entries = entriesOf(900, 1000)
    const kept = await keptOn(disk, entries)
    kept.apply(entries.slice(0, 300))
    await kept.saved()
    disk.faults.write = (path) => {
      if (path.includes('changes')) throw errorWith('ENOSPC', 'no space')
      return undefined
    }
    kept.apply(entries.slice(300, 600))
    await kept.saved()
    disk.faults = {}
    kept.apply(entries.slice(600))
    await kept.saved()
    assert.equal(kept.failure, undefined)
    const { oldest } = kept.log.range
    assert.ok(oldest >= 300 && oldest <= 600, `${oldest}`)
    assert.deepEqual(await kept.revisions(), upTo(900, oldest + 1))
  })

  test('a failed write of a large block leaves nothing that a restart takes for that block', async () => {
    const disk = new CrashDisk()
    const puts = entriesOf(12, 1_000_000)
    // The last six puts share an entry, and so a block, which is too large to be written together with others.
    const large = { ...puts[6]!, data: Buffer.concat(puts.slice(6).map(({ data }) => data)) }
    const entries = [...puts.slice(0, 6), large]
    const storage = await openOn(disk)
    const first = new Kept(storage.changes)
    await first.log.recover({ machine: first.machine, snapshot: START, entries })
    first.apply(entries.slice(0, 6))
    await first.saved()
    const failedIn: string[] = []
    disk.faults.write = (path, bytes) => {
      if (bytes < 5 * MiB) return undefined
      // More data lowers the size limit of the files, so the second attempt begins a new file. Then the process ends.
      if (failedIn.push(path) === 1) storage.log.expectSnapshot!(450 * MiB, false)
      else disk.crash()
      throw errorWith('ENOSPC', 'no space')
    }
    first.apply(entries.slice(6))
    first.log.close()
    await Promise.race([first.log.flush(), disk.crashed])
    assert.equal(new Set(failedIn).size, 2, 'the attempts went to different files')
    const second = await keptOn(disk.processCrash(), entries)
    second.apply(entries)
    assert.deepEqual(await second.revisions(0), upTo(12))
    assert.equal(second.log.range.oldest, 0)
  })

  test('blocks that were changed on disk are reported as compacted, not returned', async () => {
    const disk = new CrashDisk()
    const entries = entriesOf(900, 1000)
    const kept = await keptOn(disk, entries)
    kept.apply(entries)
    await kept.saved()
    const path = [...disk.names.keys()].find((name) => name.includes('changes-'))!
    const file = await disk.open(path, 'update')
    await new Promise<void>((resolve) => file.write(new Uint8Array(64), 64, 60_000, () => resolve()))
    const error = await rejection(kept.revisions(0))
    assert.equal(error.code, 'COMPACTED')
    assert.equal(kept.failure, undefined)
    assert.deepEqual(await kept.revisions(), upTo(900, kept.log.range.oldest + 1))
  })

  for (const ofPower of [false, true]) {
    test(`after a crash of ${ofPower ? 'the machine' : 'the process'}, a replay completes the change log`, async () => {
      for (let seed = 1; seed <= 8; seed++) {
        const chance = seeded(seed)
        const entries = entriesOf(400, 1500)
        let disk = new CrashDisk()
        const first = await keptOn(disk, entries)
        const savedAt = Math.floor(chance() * 300)
        first.apply(entries.slice(0, savedAt))
        await first.saved()
        first.apply(entries.slice(savedAt, 400))
        first.log.close()
        disk.crashAt = disk.operations + 1 + Math.floor(chance() * 12)
        await Promise.race([first.log.flush(), disk.crashed])
        disk = ofPower ? disk.powerLoss(chance) : disk.processCrash()
        const second = new Kept((await openOn(disk)).changes)
        // A snapshot was taken at the last flush of the blocks: nothing before it is replayed.
        first.machine.revision = savedAt
        second.machine.revision = savedAt
        second.machine.appliedIndex = savedAt
        const snapshot = { index: savedAt, term: savedAt === 0 ? 0 : 1 }
        const left = entries.slice(savedAt)
        await second.log.recover({ machine: second.machine, snapshot, entries: left })
        second.apply(left)
        assert.equal(second.log.range.oldest, 0, `seed ${seed}`)
        assert.deepEqual(await second.revisions(), upTo(400), `seed ${seed}`)
      }
    })
  }

  test('blocks that end before the snapshot leave a gap', async () => {
    const disk = new CrashDisk()
    const entries = entriesOf(300, 100)
    const first = await keptOn(disk, entries)
    first.apply(entries.slice(0, 100))
    await first.saved()
    const second = new Kept((await openOn(disk.processCrash())).changes)
    Object.assign(second.machine, { revision: 200, appliedIndex: 200 })
    await second.log.recover({ machine: second.machine, snapshot: { index: 200, term: 1 }, entries })
    second.apply(entries.slice(200))
    assert.equal(second.log.range.oldest, 200)
    assert.notEqual(second.log.gap, undefined)
    assert.deepEqual(await second.revisions(), upTo(300, 201))
  })

  test('changes of lost entries are replaced', async () => {
    const disk = new CrashDisk()
    const entries = entriesOf(300, 1500)
    const first = await keptOn(disk, entries)
    first.apply(entries)
    await first.saved()
    const others = [...entries.slice(0, 200), ...entriesOf(100, 7, 2, 200)]
    const second = await keptOn(disk.processCrash(), others)
    second.apply(others)
    const batches = await readTo(second.log, 0, 300)
    assert.deepEqual(
      batches.map(({ revision }) => revision),
      upTo(300),
    )
    assert.equal(batches[250]!.changes[0]!.value, `251 ${'x'.repeat(7)}`)
  })
})

test('previous values that would overflow the queue of the disk are omitted, and no change is lost', async () => {
  const kept = new Kept(openMemoryStorage().changes, { retainBytes: 1024 * MiB })
  await kept.log.recover({ machine: kept.machine, snapshot: START, entries: [] })
  // In one turn, as on a node that catches up: 110 MB are recorded, and then 50 MB replaced.
  kept.apply([...entriesOf(80, 1_000_000), ...entriesOf(50, 1, 1, 80)])
  assert.deepEqual(await kept.revisions(0), upTo(130))
})

test('a flush that waits for blocks ends when the log stops', async () => {
  const entries = entriesOf(3, 20)
  const kept = await keptOn(new CrashDisk(), entries)
  for (const entry of entries) {
    kept.apply([entry])
    kept.log.close()
  }
  await Promise.all([assert.rejects(kept.log.flush(), { code: 'STOPPED' }), kept.log.stop()])
})
