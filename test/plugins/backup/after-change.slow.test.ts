// The option `afterChangeMs`, in simulated time.
import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { type TestContext, test } from 'node:test'

import type { BackupOptions } from '../../../plugins/backup/options.ts'
import type { BackupPlace } from '../../../plugins/backup/targets/place.ts'
import { type TestCluster, type TestNode, testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { type MemoryPlace, memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

const GAUGE = 'concord_backup_unsaved_age_seconds'

interface Report {
  readonly lastGood: string | null
  readonly foundedFrom?: { readonly name: string }
  readonly afterChange?: { readonly made: number; readonly failed: number; readonly unsavedSeconds: number }
}

const reportOf = async ({ db }: TestNode): Promise<Report> => (await db.status()).reports['backup'] as Report
const refuse = (): Promise<never> => Promise.reject(new Error('access denied'))

/** Instances that come and go, with one backup destination. */
class Fleet {
  place!: MemoryPlace
  cluster!: TestCluster
  #size = 1
  #count = 0

  static async of(t: TestContext, { size = 1, seed = 1, place = memoryPlace() } = {}): Promise<Fleet> {
    const fleet = new Fleet()
    fleet.place = place
    fleet.#size = size
    fleet.cluster = await testCluster({ nodes: 0, seed, discovery: { expect: size } })
    t.after(() => fleet.cluster.close())
    return fleet
  }

  get recent(): string[] {
    return [...this.place.files.keys()].filter((name) => /\.recent-\w+\.backup$/.test(name)).toSorted()
  }

  start(options: BackupOptions = {}): Promise<TestNode> {
    const backup = { place: () => this.place, afterChangeMs: 1000, ...options }
    const plugins = { autopilot: true, coordination: true, backup }
    return this.cluster.start(`i${++this.#count}`, {}, { plugins, limits: { memoryBytes: 2 ** 21 } })
  }

  /** Returns the leader. */
  async found(options: BackupOptions = {}): Promise<TestNode> {
    const nodes = await Promise.all(Array.from({ length: this.#size }, () => this.start(options)))
    for (const { db } of nodes) await db.ready()
    return this.cluster.leader()
  }

  async lose(): Promise<void> {
    for (const { name } of this.cluster.nodes) this.cluster.remove(name)
    await this.cluster.advance(1000)
  }

  /** Some waits take minutes, and all conditions last, so it checks less often than `cluster.until`. */
  async until(condition: () => boolean | Promise<boolean>): Promise<void> {
    while (!(await this.cluster.settle(condition()))) await this.cluster.advance(200)
  }

  /** Waits until the leader has noticed all changes, and has saved them. */
  async saved(leader: TestNode): Promise<void> {
    await this.cluster.advance(1100)
    await this.until(() => leader.metric(GAUGE) === 0)
  }

  /** One backup for each value of the key `a`. */
  async save(leader: TestNode, ...values: number[]): Promise<void> {
    for (const value of values) {
      await leader.db.put('a', value)
      await this.saved(leader)
    }
  }
}

test('a change costs one upload and one deletion, and an unchanged store makes no request', async (t) => {
  const fleet = await Fleet.of(t, { size: 3 })
  const leader = await fleet.found()
  await fleet.save(leader, 1, 2, 3, 4)
  const methods = ['write', 'remove', 'list', 'read'] as const
  const spies = methods.map((method) => t.mock.method(fleet.place as BackupPlace, method))
  const requests = (): number[] => spies.map(({ mock }) => mock.callCount())
  const { revision } = await leader.db.put('a', 5)
  await fleet.saved(leader)
  assert.deepEqual(requests(), [1, 1, 0, 0])
  await fleet.cluster.advance(120_000)
  assert.deepEqual(requests(), [1, 1, 0, 0])
  assert.equal((await leader.db.status()).revision, revision)
  assert.equal(fleet.recent.length, 3)
  assert.equal((await reportOf(leader)).lastGood, null, 'they must not hide that scheduled backups fail')
})

test('a new leader saves while the upload of the former one hangs, whose late arrival loses nothing', async (t) => {
  const fleet = await Fleet.of(t, { size: 3 })
  const former = await fleet.found()
  await fleet.save(former, 1, 2, 3)
  const [begun, released] = [Promise.withResolvers<string>(), Promise.withResolvers<void>()]
  fleet.place.before = (name) => {
    fleet.place.before = () => undefined
    begun.resolve(name)
    return released.promise
  }
  await former.db.put('a', 4)
  const late = await fleet.cluster.settle(begun.promise)
  await fleet.cluster.advance(10_000)
  assert.ok(former.metric(GAUGE)! >= 10)
  const next = fleet.cluster.nodes.find(({ name }) => name !== former.name)!
  await former.db.cluster.transferLeadership(next.name)
  await fleet.save(next, 5)
  assert.deepEqual([fleet.recent.length, former.metric(GAUGE)], [3, 0])
  released.resolve()
  await fleet.until(() => fleet.place.files.has(late))
  await fleet.lose()
  assert.equal(await (await fleet.found()).db.get('a'), 5)
})

/** Loses a cluster whose backup of `a = 2` appears only after the next one has restored `a = 1`. */
async function foundBeforeUpload(
  fleet: Fleet,
  downMs = 0,
  count = 1,
): Promise<{ node: TestNode; late: string }> {
  const killed = await fleet.found()
  await fleet.save(killed, 1)
  // Further recent backups would displace this one.
  if (count > 1) await killed.db.backup.create()
  await fleet.save(killed, ...[4, 3, 2].slice(-count))
  await fleet.lose()
  const { files } = fleet.place
  const hidden = fleet.recent.slice(-count).map((name) => [name, files.get(name)!] as const)
  for (const [name] of hidden) files.delete(name)
  await fleet.cluster.advance(downMs)
  const node = await fleet.found()
  assert.equal(await node.db.get('a'), 1)
  for (const [name, bytes] of hidden) files.set(name, bytes)
  return { node, late: hidden.at(-1)![0] }
}

test('the late upload of a killed cluster is no fork, also once the backups of its successor are deleted', async (t) => {
  const fleet = await Fleet.of(t)
  const { node: successor, late } = await foundBeforeUpload(fleet)
  let node = successor
  for (let value = 3; value < 7; value++) {
    await fleet.save(node, -1, -2, value)
    await fleet.lose()
    node = await fleet.start()
    await fleet.until(async () => {
      const { ready, waitsFor } = await node.db.status()
      assert.doesNotMatch(waitsFor ?? '', /forked/)
      return ready
    })
    assert.equal(await node.db.get('a'), value)
  }
  await fleet.save(node, 1, 2, 3)
  assert.deepEqual([fleet.recent.length, fleet.recent[0]], [5, late], 'the only copy of a write stays')
})

for (const [what, downMs, count] of [
  ['too old', 300_000, 1],
  ['too many', 0, 3],
] as const)
  test(`backups that are ${what} for a late upload are a fork`, async (t) => {
    const fleet = await Fleet.of(t)
    await fleet.save((await foundBeforeUpload(fleet, downMs, count)).node, 3)
    await fleet.lose()
    const { db } = await fleet.start()
    await fleet.until(async () => {
      const { ready, waitsFor } = await db.status()
      assert.equal(ready, false)
      return /forked/.test(waitsFor ?? '')
    })
  })

test('lost clusters leave a bounded number of files, and requested backups and copies stay', async (t) => {
  const fleet = await Fleet.of(t)
  let node = await fleet.found()
  await fleet.save(node, 0)
  const { name } = await node.db.backup.create()
  fleet.place.files.set('copy.backup', fleet.place.files.get(fleet.recent[0]!)!)
  for (let loss = 0; loss < 5; loss++) {
    await fleet.lose()
    node = await fleet.found()
    assert.equal(await node.db.get('a'), loss)
    await fleet.save(node, -1, -2, loss + 1)
  }
  assert.equal(fleet.recent.length, 4)
  for (const kept of [name, 'copy.backup', (await reportOf(node)).foundedFrom!.name])
    assert.ok(fleet.place.files.has(kept), kept)
})

test('a recent backup that an operator has uploaded again stays', async (t) => {
  const fleet = await Fleet.of(t)
  const node = await fleet.found()
  await fleet.save(node, 1)
  const name = fleet.recent[0]!
  const content = Readable.from([fleet.place.files.get(name)!])
  await fleet.save(node, 2, 3, 4)
  await fleet.cluster.settle(node.db.plugin('backup').receive(name, content, t.signal))
  // A failed upload is followed by a sweep.
  t.mock.method(fleet.place, 'write', refuse, { times: 1 })
  await fleet.save(node, 5, 6)
  assert.deepEqual([fleet.recent.length, fleet.recent[0]], [4, name])
})

test('the backups of another cluster stay', async (t) => {
  const other = await Fleet.of(t)
  await other.save(await other.found(), 1, 2, 3)
  const theirs = other.recent
  const fleet = await Fleet.of(t, { seed: 2, place: other.place })
  await fleet.save(await fleet.found({ atFounding: 'empty' }), 1, 2, 3, 4)
  assert.equal(fleet.recent.length, 6)
  assert.ok(theirs.every((name) => fleet.recent.includes(name)))
})

test('failed uploads delete nothing, and are repeated without a further change', async (t) => {
  const fleet = await Fleet.of(t)
  const node = await fleet.found()
  await fleet.save(node, 1, 2, 3)
  const before = fleet.recent
  fleet.place.before = refuse
  await node.db.put('a', 4)
  await fleet.until(async () => (await reportOf(node)).afterChange!.failed >= 5)
  assert.ok(node.metric(GAUGE)! >= 1 + 2 + 4 + 8)
  assert.deepEqual(fleet.recent, before)
  fleet.place.before = () => undefined
  await fleet.saved(node)
  await fleet.lose()
  assert.equal(await (await fleet.found()).db.get('a'), 4)
})

test('backups slow down once a hundred cannot be deleted, until deleting works again', async (t) => {
  const fleet = await Fleet.of(t)
  const node = await fleet.found()
  const remove = t.mock.method(fleet.place, 'remove', refuse)
  while (fleet.recent.length <= 100) await fleet.save(node, 1)
  await node.db.put('a', 2)
  await fleet.cluster.advance(200_000)
  assert.equal(fleet.recent.length, 101)
  remove.mock.restore()
  await fleet.saved(node)
  await fleet.until(() => fleet.recent.length === 3)
})

test('a listing or a deletion that hangs holds up no backup', async (t) => {
  const fleet = await Fleet.of(t)
  const node = await fleet.found()
  for (const method of ['list', 'remove'] as const)
    t.mock.method(fleet.place, method, () => new Promise<never>(() => undefined))
  await fleet.save(node, 1, 2, 3, 4, 5, 6)
  assert.ok(fleet.recent.length >= 6)
})

test('the deletion of a key that only a requested backup has is saved', async (t) => {
  const fleet = await Fleet.of(t)
  const node = await fleet.found({ afterChangeMs: 300_000 })
  // The first one creates the space of the plugin, which is a change too.
  await node.db.backup.create()
  await fleet.save(node, 1)
  await node.db.put('brief', 1)
  await node.db.backup.create()
  await node.db.delete('brief')
  await fleet.saved(node)
  await fleet.lose()
  assert.equal(await (await fleet.found()).db.get('brief'), undefined)
})

test('a restore, a change of a plugin and a write to a full store are saved', async (t) => {
  const fleet = await Fleet.of(t)
  let node = await fleet.found()
  const replace = async (): Promise<void> => {
    await fleet.saved(node)
    await fleet.lose()
    node = await fleet.found()
    await fleet.saved(node)
  }
  await fleet.save(node, 1, 2)
  await node.db.backup.restore({ name: fleet.recent.at(-2)! })
  await replace()
  assert.equal(await node.db.get('a'), 1)
  const limit = { limit: 5, window: 86_400 }
  await node.db.limit('calls', limit)
  await replace()
  assert.equal((await node.db.limit('calls', limit)).remaining, 3)
  await assert.rejects(
    async () => {
      for (let at = 0; ; at++) await node.db.put(`${at}`, 'x'.repeat(50_000))
    },
    { code: 'MEMORY_FULL' },
  )
  const { keys } = await node.db.status()
  await replace()
  assert.equal((await node.db.status()).keys, keys)
})

test('an orderly stop ends a hanging upload, and the next cluster restores the last backup', async (t) => {
  const fleet = await Fleet.of(t)
  const node = await fleet.found()
  await fleet.save(node, 1)
  let upload: AbortSignal | undefined
  let wasAborted: boolean | undefined
  fleet.place.before = async (name, signal) => {
    if (!name.includes('.recent-')) return void (wasAborted ??= upload?.aborted)
    upload = signal
    await new Promise<never>(() => undefined)
  }
  await node.db.put('a', 2)
  await fleet.until(() => upload !== undefined)
  await fleet.cluster.stop(node.name)
  assert.equal(wasAborted, true)
  assert.ok([...fleet.place.files.keys()].some((name) => name.endsWith('.ended')))
  await fleet.lose()
  assert.equal(await (await fleet.found()).db.get('a'), 2)
})

test('neither a drill nor a cluster that waits for its first state tries a backup', async (t) => {
  const fleet = await Fleet.of(t)
  await fleet.save(await fleet.found(), 1)
  await fleet.lose()
  const before = fleet.recent
  const drill = await fleet.found({ atFounding: 'drill' })
  assert.equal(await drill.db.get('a'), 1)
  assert.throws(() => drill.metric(GAUGE), { code: 'INVALID_ARGUMENT' })
  await fleet.lose()
  t.mock.method(fleet.place, 'read', () => {
    throw new Error('access denied')
  })
  const waiting = await fleet.start()
  await fleet.until(async () => /access denied/.test((await waiting.db.status()).waitsFor ?? ''))
  await fleet.cluster.advance(30_000)
  assert.deepEqual((await reportOf(waiting)).afterChange, { made: 0, failed: 0, unsavedSeconds: 0 })
  assert.deepEqual(fleet.recent, before)
})

test('retention does not count recent backups, and deletes them only with a later backup', async (t) => {
  const fleet = await Fleet.of(t)
  const node = await fleet.found()
  const { backup } = node.db
  await backup.create()
  await fleet.save(node, 1, 2, 3)
  assert.deepEqual((await backup.cleanup({ keepCount: 1, keepDays: 0 })).removed, [])
  await backup.create()
  await fleet.save(node, 4)
  const newest = fleet.recent.at(-1)
  const { name } = await backup.create()
  await backup.cleanup({ keepCount: 1, keepDays: 0 })
  assert.deepEqual(
    (await backup.list()).map((info) => info.name),
    [name, newest],
  )
})

test('a backup that is deleted during a listing is left out', async (t) => {
  const fleet = await Fleet.of(t)
  const node = await fleet.found()
  await fleet.save(node, 1, 2, 3, 4)
  // With another time the files are read anew, even if a sweep has already cached their headers.
  const stale = (await fleet.place.list()).map(({ name, sizeBytes }) => ({ name, sizeBytes, modifiedMs: 0 }))
  await fleet.save(node, 5)
  t.mock.method(fleet.place, 'list', async () => stale, { times: 1 })
  assert.deepEqual(
    (await node.db.backup.list()).map(({ problem }) => problem),
    [null, null],
  )
})
