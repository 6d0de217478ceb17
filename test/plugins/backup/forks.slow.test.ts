// Two histories in one place: which one continues, who waits, and the command that chooses.
import assert from 'node:assert/strict'
import { readdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { BackupOptions } from '../../../plugins/backup/options.ts'
import type { Concord } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { SimulatedDns } from '../../../runtime/testing/dns.ts'
import { commands } from '../../support/cli/command.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { temporary } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { until } from '../../support/until.ts'
import { memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

/** Clusters in simulated time, which `expect` instances found. The instance `a` has made a backup in which the order is open. */
async function fleetOf(t: TestContext, expect = 1) {
  const place = memoryPlace()
  const cluster = await testCluster({ nodes: 0, discovery: { expect } })
  t.after(() => cluster.close())
  const start = async (name: string, backup: BackupOptions = {}): Promise<Concord> => {
    const plugins = { autopilot: { promoteAfterMs: 0 }, backup: { place: () => place, ...backup } }
    return (await cluster.start(name, {}, { plugins })).db
  }
  /** Resolves with the reason. */
  const waits = async (db: Concord, reason: RegExp): Promise<string> => {
    let text = ''
    await cluster.until(async () => {
      const { ready, waitsFor } = await db.status()
      assert.equal(ready, false)
      return reason.test((text = waitsFor ?? ''))
    })
    return text
  }
  const retire = async (name: string): Promise<void> => {
    await cluster.stop(name)
    cluster.remove(name)
  }
  const [first] = await Promise.all(['a', 'b', 'c'].slice(0, expect).map((name) => start(name)))
  await first!.put('order', 'open')
  await first!.backup.create()
  const firstId = (await first!.status()).clusterId
  const forgetMarks = (): void => {
    for (const name of place.files.keys()) if (!name.endsWith('.backup')) place.files.delete(name)
  }
  return { place, cluster, start, waits, retire, forgetMarks, first: first!, firstId }
}

test('a second cluster that has written nothing is not restored in place of the first, which went on', async (t) => {
  const { cluster, start, retire } = await fleetOf(t)
  cluster.crash('a')
  const second = await start('second')
  assert.equal(await second.get('order'), 'open')
  await second.backup.create()
  await retire('second')
  await (await start('a')).put('order', 'paid')
  await retire('a')
  assert.equal(await (await start('next')).get('order'), 'paid')
})

for (const side of ['first', 'second']) {
  test(`a new cluster waits at a fork, names both sides, and restores the ${side} once that is chosen`, async (t) => {
    const { cluster, place, start, waits, retire, firstId } = await fleetOf(t)
    cluster.crash('a')
    const second = await start('second')
    await second.put('order', 'second')
    const secondId = (await second.status()).clusterId
    cluster.partition(['a'], ['second'])
    const first = await start('a')
    await first.put('order', 'first')
    await retire('a')
    cluster.heal()
    const ofFirst = [...place.files.keys()]
    await second.backup.create()
    assert.deepEqual((await second.backup.cleanup({ keepCount: 1, keepDays: 0 })).removed, [])
    assert.ok(ofFirst.every((name) => !name.endsWith('.backup') || place.files.has(name)))
    await retire('second')

    const next = await start('next')
    const reason = await waits(next, /has forked.*npx --no-install concord-kv backup choose /)
    assert.ok(reason.includes(firstId) && reason.includes(secondId), reason)
    await cluster.settle(next.plugin('backup').choose(side === 'first' ? firstId : secondId))
    assert.equal(await next.get('order'), side)
    await retire('next')
    assert.equal(await (await start('last')).get('order'), side)
  })
}

test('a sole voter waits beside the writes of a later cluster, and continues once it is chosen', async (t) => {
  const { cluster, start, waits, retire, first, firstId } = await fleetOf(t)
  await first.put('order', 'paid')
  cluster.crash('a')
  await (await start('second')).put('order', 'cancelled')
  await retire('second')
  const back = await start('a')
  const reason = await waits(back, new RegExp(`has forked.*backup choose ${firstId} --over `))
  const [, secondId] = /--over ([\w-]+)/.exec(reason)!
  await assert.rejects(back.get('order'), { code: 'NO_LEADER', message: /has forked/ })
  await assert.rejects(cluster.settle(back.plugin('backup').choose('typo')), {
    code: 'INVALID_ARGUMENT',
    message: new RegExp(firstId),
  })
  // The id alone may have been printed before the second cluster continued the first.
  await assert.rejects(cluster.settle(back.plugin('backup').choose(firstId)), {
    message: /which has continued it/,
  })
  await cluster.settle(back.plugin('backup').choose(firstId, secondId))
  assert.equal(await back.get('order'), 'paid')
})

test('a last voter that returns after all marks have expired gives way to the later cluster', async (t) => {
  const { cluster, start, retire, forgetMarks, firstId } = await fleetOf(t)
  await cluster.stop('a')
  await (await start('second')).put('order', 'paid')
  await retire('second')
  forgetMarks()
  const back = await start('a')
  await back.ready()
  assert.equal(await back.get('order'), 'paid')
  assert.notEqual((await back.status()).clusterId, firstId)
})

test('a voter that starts while the place fails waits, and goes on by itself', async (t) => {
  const { cluster, place, start, waits } = await fleetOf(t)
  cluster.crash('a')
  const list = t.mock.method(place, 'list', () => Promise.reject(new Error('access denied')))
  const back = await start('a')
  await waits(back, /to show that its data is current: .*access denied/)
  list.mock.restore()
  assert.equal(await back.get('order'), 'open')
})

test('a cluster that has kept a running member elects a leader while the place never answers', async (t) => {
  const { cluster, place, start, first } = await fleetOf(t, 3)
  for (const name of ['b', 'c']) cluster.crash(name)
  await cluster.until(async () => (await first.status()).leader === null)
  t.mock.method(place, 'list', () => new Promise(() => undefined))
  await start('b')
  await first.put('order', 'paid', { timeoutMs: 15_000 })
})

test('a member that has kept running elects no leader once the place shows a later cluster', async (t) => {
  const listed = t.mock.method(SimulatedDns.prototype, 'list')
  const { cluster, start, waits, first } = await fleetOf(t, 3)
  await first.put('other', 1)
  for (const name of ['b', 'c']) cluster.crash(name)
  const dns = listed.mock.calls[0]!.this as SimulatedDns
  dns.unlist('a')
  await cluster.advance(5000)
  const names = ['x', 'y', 'z']
  const [second] = await Promise.all(names.map((name) => start(name)))
  cluster.partition(['a'], names)
  await second!.put('order', 'paid')
  await second!.backup.create()
  for (const name of names) cluster.remove(name)
  cluster.heal()
  dns.list('a')
  await waits(first, /has forked/)
  await assert.rejects((await start('b')).get('order', { timeoutMs: 10_000 }), { message: /has forked/ })
})

test('a voter waits only for an unreadable backup that is later than its data', async (t) => {
  const { cluster, place, start, waits, first } = await fleetOf(t)
  const [name, bytes] = [...place.files].find(([file]) => file.endsWith('.backup'))!
  const dated = (year: number): string => name.replace(/_\d{4}/, `_${year}`)
  for (let year = 1700; year < 2000; year++) place.files.set(dated(year), bytes)
  await first.put('order', 'paid')
  cluster.crash('a')
  const read = place.read.bind(place)
  place.read = (file, range) => {
    if (file === dated(1999) || file === dated(2100)) throw new Error('access denied')
    // It reads only the newest headers: this one never arrives.
    if (file === dated(1700))
      return { [Symbol.asyncIterator]: () => ({ next: () => new Promise(() => undefined) }) }
    return read(file, range)
  }
  place.files.set(dated(2100), bytes)
  const back = await start('a')
  await waits(back, /its data is current: concord_backup_2100.*access denied/)
  place.files.delete(dated(2100))
  assert.equal(await back.get('order'), 'paid')
})

test('a member that lacks the writes of the newest backup votes for one that has them', async (t) => {
  const { cluster, start, first } = await fleetOf(t, 3)
  cluster.crash('c')
  await first.put('order', 'paid')
  await first.backup.create()
  for (const name of ['a', 'b']) cluster.crash(name)
  const [behind] = await Promise.all([start('c'), start('a')])
  await behind.ready()
  assert.equal(await behind.get('order'), 'paid')
})

test('a damaged backup that was passed over does not count as a fork', async (t) => {
  const { cluster, place, start, retire, first } = await fleetOf(t)
  await first.put('order', 'paid')
  const bytes = place.files.get((await first.backup.create()).name)!
  bytes[bytes.indexOf('\n') + 10]! ^= 1
  cluster.remove('a')
  await (await start('second')).put('order', 'cancelled')
  await retire('second')
  const next = await start('next')
  await cluster.until(async () => {
    const { ready, waitsFor } = await next.status()
    assert.doesNotMatch(waitsFor ?? '', /forked/)
    return ready
  })
  assert.equal(await next.get('order'), 'cancelled')
})

test('the disk of a cluster that stopped before its restore gives way without an operator', async (t) => {
  const { cluster, place, start, waits, retire } = await fleetOf(t)
  cluster.remove('a')
  const read = place.read.bind(place)
  const refusal = t.mock.method(place, 'read', (...[name, range]: Parameters<typeof read>) => {
    if (range === undefined) throw new Error('access denied')
    return read(name, range)
  })
  await waits(await start('empty'), /to be restored.*access denied/)
  await cluster.stop('empty')
  refusal.mock.restore()
  await (await start('second')).put('order', 'paid')
  await retire('second')
  const back = await start('empty')
  await back.ready()
  assert.equal(await back.get('order'), 'paid')
})

test('a drill restores the newest backup, and changes nothing in the place', async (t) => {
  const { cluster, place, start, retire } = await fleetOf(t)
  await cluster.stop('a')
  const before = [...place.files.keys()]
  const drill = await start('drill', {
    atFounding: 'drill',
    schedule: '* * * * * *',
    keepCount: 1,
    keepDays: 0,
  })
  assert.equal(await drill.get('order'), 'open')
  assert.deepEqual(Object.keys((await drill.status()).reports['backup']!), [
    'place',
    'isDrill',
    'foundedFrom',
  ])
  await drill.put('order', 'tried')
  await cluster.advance(3000)
  await assert.rejects(drill.backup.create(), { message: /read-only during a restore drill/ })
  await retire('drill')
  assert.deepEqual([...place.files.keys()], before)
  assert.equal(await (await start('a')).get('order'), 'open')
})

/** One voter with real files, whose place is a directory. It has made a backup in which the order is open. */
async function voterOf(t: TestContext, learners: readonly string[] = []) {
  const dir = await temporary(t)
  const plugins = { autopilot: true, backup: { dir } }
  const cluster = await localCluster(t, ['a', ...learners], { plugins, shutdownMs: 10_000 })
  const all = await cluster.startAll()
  const first = all[0]!
  await first.put('order', 'open')
  await first.backup.create()
  const waitsFor = (db: Concord, reason: RegExp): Promise<RegExpExecArray> =>
    until(`it waits for ${reason}`, async () => reason.exec((await db.status()).waitsFor ?? ''))
  const run = commands(t, cluster.dir)
  const config = {
    node: { id: 'a' },
    storage: { dir: 'a' },
    cluster: { name: 'test', members: cluster.members, secret: 'a secret of some length' },
    plugins,
  }
  writeFileSync(join(cluster.dir, 'concord.config.json'), JSON.stringify(config))
  return { dir, cluster, all, first, waitsFor, run }
}

test('an older copy of the only voter’s disk serves nothing', async (t) => {
  const { dir, cluster, first, waitsFor } = await voterOf(t)
  cluster.copy('a', 'older')
  await first.put('order', 'paid')
  await first.close()
  for (const name of readdirSync(dir)) if (!name.endsWith('.backup')) rmSync(join(dir, name))
  cluster.wipe('a')
  cluster.copy('older', 'a')
  const older = await cluster.start('a')
  await assert.rejects(older.get('order', { timeoutMs: 2000 }), { code: 'NO_LEADER' })
  await waitsFor(older, /is older than concord_backup_.*move its data directory aside/)
})

test('the command that a waiting node prints lets it continue, and doctor reports a cluster that was given up', async (t) => {
  const { dir, cluster, first, waitsFor, run } = await voterOf(t)
  await first.put('order', 'paid')
  cluster.copy('a', 'first')
  const kept = readdirSync(dir)
  await first.close()
  // As if it had been killed.
  for (const name of readdirSync(dir)) if (!kept.includes(name)) rmSync(join(dir, name))
  cluster.wipe('a')
  const second = await cluster.start('a')
  await second.put('order', 'cancelled')
  const secondId = (await second.status()).clusterId
  await second.close()
  cluster.wipe('a')
  cluster.copy('first', 'a')
  const back = await cluster.start('a')
  const [, command] = await waitsFor(back, /`npx --no-install concord-kv (backup choose [^`]+)`/)
  assert.equal((await run(command!.split(' '))).code, 2, 'it asks first')
  const { code, stdout, stderr } = await run([...command!.split(' '), '--yes'])
  assert.equal(code, 0, stderr)
  assert.deepEqual(JSON.parse(stdout).givenUp, [secondId])
  await back.ready({ timeoutMs: 30_000 })
  assert.equal(await back.get('order'), 'paid')

  assert.doesNotMatch((await run(['doctor'])).stdout, /"history"/)
  await back.plugin('backup').choose(secondId)
  assert.match((await run(['doctor'])).stdout, /has given up this cluster/)
})

test('a cluster that was recovered from a disk continues, and is the next to be restored', async (t) => {
  const { dir, cluster, all, run } = await voterOf(t, ['b'])
  const stopAndWipe = async (nodes: readonly Concord[]): Promise<void> => {
    await Promise.all(nodes.map((node) => node.close()))
    for (const name of ['a', 'b']) cluster.wipe(name)
  }
  await stopAndWipe(all)
  const second = await cluster.startAll()
  await second[0]!.put('order', 'paid')
  cluster.copy('a', 'survivor')
  await stopAndWipe(second)
  cluster.copy('survivor', 'a')
  const { code, stderr } = await run(['recover', '--yes'])
  assert.equal(code, 0, stderr)
  const recovered = await cluster.start('a')
  await recovered.ready()
  const { clusterId } = await recovered.status()
  assert.ok(readdirSync(dir).some((name) => name.includes(clusterId) && name.endsWith('.requested')))
  await recovered.put('order', 'sent')
  await stopAndWipe([recovered])
  assert.equal(await (await cluster.startAll())[0]!.get('order'), 'sent')
})
