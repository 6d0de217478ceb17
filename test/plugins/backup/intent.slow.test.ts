// What a founding records, and what it makes of a backup destination that is late, incomplete, copied or read-only.
import assert from 'node:assert/strict'
import { extname } from 'node:path'
import { Readable } from 'node:stream'
import { type TestContext, test } from 'node:test'
import type { Header } from '../../../plugins/backup/format/header.ts'
import type { BackupOptions } from '../../../plugins/backup/options.ts'
import type { Concord } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { rounds } from '../../support/repeats.ts'
import { until as eventually } from '../../support/until.ts'
import { withHeader } from './edit-backup.ts'
import { memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

const refuse = (): Promise<never> => Promise.reject(new Error('access denied'))

/** Clusters of one instance each, in simulated time. */
async function fleetOf(t: TestContext) {
  const place = memoryPlace()
  const cluster = await testCluster({ nodes: 0, discovery: { expect: 1 } })
  t.after(() => cluster.close())
  const until = (condition: () => boolean | Promise<boolean>) => cluster.until(condition)
  const start = async (name: string, backup: BackupOptions = {}): Promise<Concord> =>
    (
      await cluster.start(
        name,
        {},
        { plugins: { autopilot: true, backup: { place: () => place, ...backup } } },
      )
    ).db
  /** Resolves with the order, or with the reason for which the instance waits. */
  const outcome = async (db: Concord): Promise<string> => {
    let reason: string | undefined
    await until(async () => {
      const { ready, waitsFor } = await db.status()
      reason = /to be restored: |has forked/.test(waitsFor ?? '') ? waitsFor! : undefined
      return ready || reason !== undefined
    })
    return reason ?? `${await db.get<string>('order')}`
  }
  /** Resolves when the cluster is ready, and the record of its founding is stored. */
  const recorded = async (db: Concord): Promise<Concord> => {
    await until(async () => {
      const { ready, unsafe } = await db.status()
      return ready && !unsafe.join().includes('is not recorded')
    })
    return db
  }
  const retire = async (name: string): Promise<void> => {
    await cluster.stop(name)
    cluster.remove(name)
  }
  /** A cluster makes a backup of each order, and is lost. Resolves with their names. */
  const lostWith = async (orders: readonly string[], backup?: BackupOptions): Promise<string[]> => {
    const db = await recorded(await start(orders[0]!, backup))
    const names: string[] = []
    for (const order of orders) {
      await db.put('order', order)
      names.push((await db.backup.create()).name)
    }
    cluster.remove(orders[0]!)
    return names
  }
  const files = (kind: string): string[] =>
    [...place.files.keys()].filter((name) => name.startsWith(`concord_${kind}_`))
  const upload = (db: Concord, name: string, bytes: Buffer) =>
    cluster.settle(db.plugin('backup').receive(name, Readable.from([bytes]), t.signal))
  return { place, cluster, until, start, recorded, outcome, retire, lostWith, files, upload }
}

test('a founding is not ready before it has recorded how it began, and then deletes the earlier record', async (t) => {
  const place = memoryPlace()
  const kinds = (): string[] =>
    [...place.files.keys()].flatMap((name) => (name.startsWith('concord_founding_') ? extname(name) : []))
  for (const kind of ['.empty', '.restored', '.requested']) {
    const backup: BackupOptions = {
      place: () => place,
      atFounding: kind === '.requested' ? 'empty' : 'restore',
    }
    const cluster = await localCluster(t, ['a'], { plugins: { autopilot: true, backup } })
    const readiness: boolean[] = []
    place.before = async (name) => {
      if (extname(name) === kind) readiness.push((await (await started).status()).ready)
    }
    const started = cluster.start('a')
    const db = await started
    await db.ready()
    assert.deepEqual(readiness, [false])
    await eventually('only its record is left', () => kinds().join() === kind)
    await db.close()
  }
})

for (const atFounding of ['restore', 'empty'] as const) {
  test(`with atFounding ${atFounding}, a cluster starts at a read-only destination, and is unsafe until it is recorded`, async (t) => {
    const { place, until, start, outcome, lostWith, files } = await fleetOf(t)
    await lostWith(['paid'])
    place.before = refuse
    const db = await start('next', { atFounding })
    assert.equal(await outcome(db), atFounding === 'empty' ? 'undefined' : 'paid')
    const { unsafe, clusterId } = await db.status()
    assert.match(unsafe.join(), /not recorded in memory/)
    await until(async () => (await db.status()).unsafe.join().includes('access denied'))
    place.before = () => undefined
    await until(async () => !(await db.status()).unsafe.join().includes('not recorded'))
    assert.ok(files('founding').some((name) => name.includes(clusterId)))
  })
}

test('a requested empty start goes on beside a destination that never answers', async (t) => {
  const { place, start } = await fleetOf(t)
  place.list = () => new Promise(() => undefined)
  const db = await start('next', { atFounding: 'empty' })
  await db.ready({ timeoutMs: 60_000 })
  assert.match((await db.status()).unsafe.join(), /not recorded in memory: no answer/)
})

test('a history that began at a wrong destination supersedes nothing, also after another founding and without records', async (t) => {
  const { place, start, outcome, lostWith } = await fleetOf(t)
  await lostWith(['paid'])
  const wrong = memoryPlace()
  await lostWith(['first'], { place: () => wrong })
  const [name] = await lostWith(['second'], { place: () => wrong })
  place.files.set(name!, wrong.files.get(name!)!)
  assert.match(await outcome(await start('next')), /has forked/)
})

test('an upload holds up no restart, and is neither restored nor ignored by a founder that has nothing else', async (t) => {
  const { place, cluster, start, outcome, lostWith, files, upload } = await fleetOf(t)
  await (await start('moved')).put('order', 'paid')
  cluster.crash('moved')
  const there = memoryPlace()
  const [name] = await lostWith(['open'], { place: () => there })
  const moved = await start('moved')
  await moved.ready()
  await upload(moved, name!, there.files.get(name!)!)
  cluster.crash('moved')
  assert.equal(await outcome(await start('moved')), 'paid')
  cluster.remove('moved')
  const next = await start('next')
  assert.match(await outcome(next), /was uploaded.*backup restore concord_backup_/)
  // As if the backup had been copied there.
  place.files.delete(files('upload')[0]!)
  assert.equal(await next.get('order'), 'open')
})

for (const order of ['paid', 'open']) {
  test(`a founder waits for the only backup of the former cluster until ${order === 'paid' ? 'it is back' : 'its marks are deleted'}`, async (t) => {
    const { place, start, recorded, outcome, retire, lostWith, files } = await fleetOf(t)
    await lostWith(['open'])
    await (await recorded(await start('second'))).put('order', 'paid')
    await retire('second')
    const last = files('backup').at(-1)!
    const bytes = place.files.get(last)!
    place.files.delete(last)
    const next = await start('next')
    const reason = await outcome(next)
    assert.ok(reason.includes(last), reason)
    if (order === 'paid') place.files.set(last, bytes)
    else for (const name of /delete (.+) to accept/.exec(reason)![1]!.split(', ')) place.files.delete(name)
    assert.equal(await next.get('order'), order)
  })
}

test('a backup that its own cluster gets back by an upload is restored', async (t) => {
  const { place, cluster, start, recorded, outcome, upload } = await fleetOf(t)
  const db = await recorded(await start('first'))
  await db.put('order', 'paid')
  const { name } = await db.backup.create()
  const bytes = place.files.get(name)!
  place.files.delete(name)
  await upload(db, name, bytes)
  cluster.remove('first')
  assert.equal(await outcome(await start('next')), 'paid')
})

test('an unreadable backup holds up a founder only if it is the newest, whatever the file times', async (t) => {
  const { place, cluster, start, outcome, lostWith } = await fleetOf(t)
  const names = await lostWith(['open', 'paid'])
  const plain = { ...place }
  place.list = async () => (await plain.list()).map((file, at) => ({ ...file, modifiedMs: 1000 - at }))
  for (const [at, expected] of [/^paid$/, /the key is disabled/].entries()) {
    place.read = (name, range) => {
      if (name === names[at]) throw new Error('the key is disabled')
      return plain.read(name, range)
    }
    assert.match(await outcome(await start(`next${at}`)), expected)
    cluster.remove(`next${at}`)
  }
})

for (const step of ['header', 'download', 'drill']) {
  const title =
    step === 'drill'
      ? 'a drill keeps its download although a newer backup replaces it'
      : `a backup that is replaced before its ${step} is read is no failure`
  test(title, async (t) => {
    const { place, start, outcome, lostWith } = await fleetOf(t)
    const [older, newer] = (await lostWith(['open', 'paid'])) as [string, string]
    const bytes = place.files.get(newer)!
    place.files.delete(newer)
    const read = place.read.bind(place)
    const replace = (): unknown => place.files.set(newer, bytes).delete(older)
    place.read = async function* (name, range) {
      // Earlier readers fail, so that the founder knows no header yet.
      if (step === 'header' && (await (await started).status()).role !== 'leader') await refuse()
      if (step === (range === undefined ? 'download' : 'header')) replace()
      yield* read(name, range)
      if (range === undefined) replace()
    }
    const started = start('next', step === 'drill' ? { atFounding: 'drill' } : {})
    assert.equal(await outcome(await started), step === 'drill' ? 'open' : 'paid')
  })
}

test('a founder waits if the chosen cluster has no backup, and restores the other once that is chosen', async (t) => {
  const { place, cluster, start, outcome, lostWith } = await fleetOf(t)
  const old = await start('old')
  await old.ready()
  const { name } = await old.backup.create()
  await old.put('order', 'open')
  cluster.crash('old')
  await lostWith(['paid'])
  place.files.delete(name)
  const chooseAsPrinted = async (db: Concord): Promise<Concord> => {
    const [, id, over] = /backup choose ([\w-]+)(?: --over ([\w-]+))?/.exec(await outcome(db))!
    await cluster.settle(db.plugin('backup').choose(id!, over))
    return db
  }
  await chooseAsPrinted(await start('old'))
  cluster.remove('old')
  const next = await start('next')
  assert.match(await outcome(next), /which has no backup/)
  assert.equal(await (await chooseAsPrinted(next)).get('order'), 'paid')
})

test('retention deletes a backup from more than 100 foundings ago, although all between are gone', async (t) => {
  const { place, until, start, outcome, retire, lostWith, files } = await fleetOf(t)
  const [first] = await lostWith(['paid'])
  const lives = rounds(8, 104)
  // The other foundings exist only in a header. The lists reach their limit in those that run.
  const skipped = Array.from({ length: 104 - lives }, (_, at) => `skipped${at}`)
  const withSkipped = (header: Header): Header => {
    const { branches, restoredMs } = header.ancestry!
    const points = skipped.map((cluster) => ({ ...branches[0]!, cluster, createdMs: restoredMs! }))
    const ancestry = { ...header.ancestry!, branches: [...points, ...branches] }
    return { ...header, formerClusters: [...skipped, ...header.formerClusters!], ancestry }
  }
  for (let life = 0; life < lives; life++) {
    await (await start(`n${life}`, { keepCount: 1, keepDays: 0 })).put('life', life)
    await retire(`n${life}`)
    const name = files('backup').at(-1)!
    if (life === 0) place.files.set(name, withHeader(place.files.get(name)!, withSkipped))
  }
  // A quick stop interrupts retention, and a backup that it leaves may still name the first cluster.
  for (const name of files('backup').slice(1, -1)) place.files.delete(name)
  const last = await start('last')
  assert.equal(await outcome(last), 'paid')
  assert.ok((await last.backup.cleanup({ keepCount: 1, keepDays: 0 })).removed.includes(first!))
  assert.equal(files('backup').length, 1)
  await until(() => files('founding').length === 1)
})

test('the retention of a cluster that was given up keeps the backup that the chosen one has restored', async (t) => {
  const { cluster, start, files } = await fleetOf(t)
  const old = await start('old')
  await old.ready()
  const { name } = await old.backup.create()
  cluster.crash('old')
  const second = await start('second')
  await second.put('order', 'paid')
  cluster.partition(['old'], ['second'])
  const back = await start('old')
  await back.put('order', 'open')
  for (const db of [back, back, second]) await db.backup.create()
  await cluster.settle(second.plugin('backup').choose((await second.status()).clusterId))
  assert.equal((await back.backup.cleanup({ keepCount: 1, keepDays: 0 })).removed.length, 1)
  assert.ok(files('backup').includes(name))
})

/** Three clusters that continue each other. The third runs, and has no backup. `chooseOn` chooses the first over the second. */
async function threeInLine(t: TestContext) {
  const fleet = await fleetOf(t)
  const { cluster, start, recorded, lostWith } = fleet
  await lostWith(['open'])
  await lostWith(['paid'])
  const third = await recorded(await start('third'))
  const [second, first] = await third.backup.list()
  const chooseOn = (db: Concord) =>
    cluster.settle(db.plugin('backup').choose(first!.cluster!, second!.cluster!))
  return { ...fleet, third, chooseOn }
}

test('retention keeps the backup of the chosen cluster while its own continues only one that was given up', async (t) => {
  const { cluster, start, outcome, third, chooseOn } = await threeInLine(t)
  await chooseOn(third)
  await third.backup.cleanup({ keepCount: 1, keepDays: 0 })
  cluster.remove('third')
  assert.equal(await outcome(await start('next')), 'open')
})

test('a choice also gives up a successor of the other side that has no backup yet, but its repetition no new one', async (t) => {
  const { cluster, start, outcome, third, chooseOn } = await threeInLine(t)
  await chooseOn(third)
  await chooseOn(third)
  await third.backup.create()
  await third.backup.cleanup({ keepCount: 1, keepDays: 0 })
  cluster.remove('third')
  const fourth = await start('fourth')
  assert.equal(await outcome(fourth), 'open')
  await chooseOn(fourth)
  await fourth.put('order', 'sent')
  await fourth.backup.create()
  cluster.remove('fourth')
  assert.equal(await outcome(await start('fifth')), 'sent')
})

test('a repeated choice still gives up a cluster without a backup whose record is gone', async (t) => {
  const { place, cluster, start, outcome, third, chooseOn, files } = await threeInLine(t)
  await chooseOn(third)
  // The next cluster does that once it is ready.
  assert.notDeepEqual(files('founding'), [])
  for (const name of files('founding')) place.files.delete(name)
  await chooseOn(third)
  await third.backup.create()
  cluster.remove('third')
  assert.equal(await outcome(await start('next')), 'open')
})

for (const end of ['a later cluster has a backup', 'its mark is deleted']) {
  test(`retention keeps a former cluster's last backup from after the restore until ${end}`, async (t) => {
    const { place, cluster, start, outcome, retire, files } = await fleetOf(t)
    const cleanUp = (db: Concord) => db.backup.cleanup({ keepCount: 1, keepDays: 0 })
    await (await start('old')).put('order', 'open')
    await cluster.stop('old')
    // The second cluster begins at a copy of the destination, so the old one continues, and stops again without a write.
    const copy = memoryPlace()
    for (const [name, bytes] of place.files) copy.files.set(name, bytes)
    let db = await start('second', { place: () => copy })
    await db.put('order', 'paid')
    const { name: own } = await db.backup.create()
    cluster.crash('second')
    assert.equal(await outcome(await start('old')), 'open')
    await retire('old')
    const last = files('backup').at(-1)!
    place.files.set(own, copy.files.get(own)!)
    db = await start('second')
    await db.ready()
    let newest = await db.backup.create()
    // The third cluster has no backup, so the fourth restores that of the second too.
    for (const next of ['third', 'fourth']) {
      await cleanUp(db)
      cluster.remove(cluster.nodes[0]!.name)
      db = await start(next)
      assert.equal(await outcome(db), 'paid')
    }
    assert.deepEqual(files('backup'), [last, newest.name])
    if (end === 'its mark is deleted') for (const name of files('end')) place.files.delete(name)
    else newest = await db.backup.create()
    await cleanUp(db)
    assert.deepEqual(files('backup'), [newest.name])
  })
}

test('a disk that started empty at a wrong destination waits at the right one', async (t) => {
  const { cluster, start, outcome, lostWith } = await fleetOf(t)
  await lostWith(['paid'])
  const wrong = memoryPlace()
  await (await start('stray', { place: () => wrong })).put('order', 'stray')
  await cluster.stop('stray')
  assert.match(await outcome(await start('stray')), /has forked/)
})

test('a founder waits for the marked backup that a lost cluster had restored, until the named file is deleted', async (t) => {
  const { place, start, recorded, outcome, lostWith, retire, files } = await fleetOf(t)
  await (await recorded(await start('first'))).put('order', 'open')
  await retire('first')
  const earlier = files('founding')
  await lostWith(['paid'])
  for (const name of [...files('backup'), ...earlier]) place.files.delete(name)
  const next = await start('next')
  const [, record] = /missing.* delete (\S+) to accept/.exec(await outcome(next))!
  place.files.delete(record!)
  assert.equal(await next.get('order'), undefined)
})

test('with afterChangeMs and no schedule, a cluster reports the history that appears after its start', async (t) => {
  const { place, cluster, until, start, lostWith, files } = await fleetOf(t)
  const real = memoryPlace()
  await lostWith(['paid'], { place: () => real })
  const db = await start('early', { afterChangeMs: 1000 })
  await db.put('order', 'stray')
  await until(() => files('backup').length > 0)
  await cluster.advance(300_000)
  for (const [name, bytes] of real.files) place.files.set(name, bytes)
  await until(async () => {
    await db.increment('writes')
    return (await db.status()).unsafe.join().includes('has forked')
  })
})
