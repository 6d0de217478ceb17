// All instances of a cluster with the autopilot stop in order, and some of them return.
import assert from 'node:assert/strict'
import { extname } from 'node:path'
import { type TestContext, test } from 'node:test'

import type { BackupOptions } from '../../../plugins/backup/options.ts'
import type { Concord } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { type MemoryPlace, memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

const autopilot = { promoteAfterMs: 0 }
const refuse = (): Promise<never> => Promise.reject(new Error('access denied'))

/** Three instances, of which two can found a cluster. They have stopped after a backup and a later write. */
class Stopped {
  readonly place: MemoryPlace = memoryPlace()
  cluster!: TestCluster
  backup: BackupOptions = {}
  clusterId = ''
  last = ''
  others: string[] = []

  static async of(t: TestContext, backup: BackupOptions = {}): Promise<Stopped> {
    const all = new Stopped()
    all.backup = backup
    all.cluster = await testCluster({ nodes: 0, discovery: { expect: 2 } })
    t.after(() => all.cluster.close())
    await all.start('a', 'b', 'c')
    all.clusterId = await all.serve(undefined, 'a', 'b', 'c')
    await all.db('a').backup.create()
    await all.db('a').put('order', 'paid')
    await all.stop('a', 'b', 'c')
    return all
  }

  db(name: string): Concord {
    return this.cluster.node(name).db
  }

  async start(...names: string[]): Promise<void> {
    const plugins = { autopilot, 'event-stream': true, backup: { place: () => this.place, ...this.backup } }
    await Promise.all(names.map((name) => this.cluster.start(name, {}, { plugins })))
  }

  async stop(...names: string[]): Promise<void> {
    const closed = Promise.all(names.map((name) => this.db(name).closed))
    await Promise.all(names.map((name) => this.cluster.stop(name)))
    this.last = names[(await closed).findIndex(({ keptVote }) => keptVote === 'noSuccessor')]!
    this.others = names.filter((name) => name !== this.last)
  }

  until(condition: () => boolean | Promise<boolean>): Promise<void> {
    return this.cluster.until(condition)
  }

  waitsFor(name: string, reason: RegExp): Promise<void> {
    return this.until(async () => {
      const { ready, waitsFor } = await this.db(name).status()
      assert.equal(ready, false)
      return reason.test(waitsFor ?? '')
    })
  }

  /** Waits until the instances are ready in one cluster, and returns its id. */
  async serve(order: string | undefined, ...names: string[]): Promise<string> {
    const ids = new Set<string>()
    for (const name of names) {
      await this.until(async () => (await this.db(name).status()).ready)
      assert.equal(await this.db(name).get('order'), order)
      ids.add((await this.db(name).status()).clusterId)
    }
    assert.equal(ids.size, 1)
    return [...ids][0]!
  }

  files(extension: string): string[] {
    return [...this.place.files.keys()].filter((name) => extname(name) === extension)
  }

  /** Holds the writes of such marks from now on. Resolves, when `count` are held, with the function that releases them. */
  async hold(extension: string, count = 1): Promise<() => void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    let held = 0
    this.place.before = async (name) => {
      if (extname(name) !== extension) return
      held++
      await promise
    }
    await this.until(() => held >= count)
    return resolve
  }

  /** Damages the last backup, or repairs it again. */
  flipBit(): void {
    const bytes = this.place.files.get(this.files('.backup').at(-1)!)!
    bytes[bytes.indexOf('\n') + 10]! ^= 1
  }
}

test('instances found anew from an encrypted last backup twice, and the first last voter joins after retention', async (t) => {
  const all = await Stopped.of(t, { key: 'ab'.repeat(32) })
  const { last, others } = all
  await all.start(...others)
  const reasons: string[] = []
  all.db(others[0]!).on('restart', ({ reason }) => reasons.push(reason))
  const untilFounded = { timeoutMs: 120_000 }
  const ready = all.db(others[0]!).ready(untilFounded)
  const watch = all.db(others[0]!).watch({ prefix: 'order', snapshot: true, ...untilFounded })
  const watched = watch[Symbol.asyncIterator]().next()
  assert.notEqual(await all.serve('paid', ...others), all.clusterId)
  await ready
  assert.match(JSON.stringify(await all.cluster.settle(watched)), /"snapshot":"begin"/)
  assert.deepEqual(reasons, ['ended'])
  await all.db(others[0]!).put('order', 'sent')
  await all.stop(...others)
  await all.start(...all.others, 'empty')
  await all.serve('sent', ...all.others, 'empty')
  await all.db('empty').backup.cleanup({ keepCount: 1, keepDays: 0 })
  assert.equal(all.files('.backup').length, 1)
  await all.start(last)
  await all.serve('sent', last, 'empty')
})

test('the last voter joins a cluster that empty instances have founded from its backup', async (t) => {
  const all = await Stopped.of(t)
  await all.start('d', 'e')
  await all.serve('paid', 'd', 'e')
  await all.db('d').put('order', 'sent')
  await all.start(all.last)
  await all.serve('sent', all.last, 'd')
})

test('empty instances found no cluster while DNS may not yet list a last voter that has continued', async (t) => {
  const all = await Stopped.of(t)
  await all.start('d', 'e')
  const release = await all.hold('.claimed')
  assert.equal((await all.db('d').status()).clusterId, '')
  all.cluster.partition([all.last], ['d', 'e'])
  await all.start(all.last)
  await all.db(all.last).put('order', 'sent')
  all.cluster.crash(all.last)
  all.cluster.heal()
  release()
  await all.waitsFor('d', /DNS to list the former cluster/)
  await all.start(all.last)
  assert.equal(await all.serve('sent', all.last, 'd', 'e'), all.clusterId)
})

test('an instance that was about to rejoin when its cluster ended takes part in the next founding', async (t) => {
  const all = await Stopped.of(t)
  const [last, away] = [all.last, all.others[0]!]
  await all.start(last)
  await all.serve('paid', last)
  await all.until(async () => (await all.db(last).status()).members.length === 1)
  await all.start(away)
  let isRemoved = false
  const off = all.db(away).on('restart', () => {
    isRemoved = true
    all.cluster.partition([last], [away])
  })
  await all.until(() => isRemoved)
  off()
  await all.stop(last)
  all.cluster.heal()
  await all.start('empty')
  assert.notEqual(await all.serve('paid', 'empty', away), all.clusterId)
})

test('too few instances for a founding say so, and the last voter can still continue the cluster', async (t) => {
  const all = await Stopped.of(t)
  await all.start(all.others[0]!)
  await all.waitsFor(all.others[0]!, /stopped in order, but a founding needs 2 instances/)
  await all.start(all.last)
  assert.equal(await all.serve('paid', all.last, all.others[0]!), all.clusterId)
})

test('the last voter takes the end back before it serves, also in a place that refuses deletes', async (t) => {
  const all = await Stopped.of(t)
  all.place.remove = refuse
  const write = t.mock.method(all.place, 'write', refuse)
  await all.start(all.last)
  await all.waitsFor(all.last, /to record that this last voter continues.*access denied/)
  await assert.rejects(all.db(all.last).put('order', 'early'), { code: 'NO_LEADER' })
  write.mock.restore()
  await all.db(all.last).put('order', 'sent')
  all.cluster.remove(all.last)
  await all.start(...all.others)
  for (const name of all.others) await all.waitsFor(name, /voter.*no backup is marked as the end/)
})

test('a last voter that returns unseen after a claim gives way', async (t) => {
  const all = await Stopped.of(t)
  await all.start(...all.others)
  const release = await all.hold('.replaced', 2)
  all.place.before = () => undefined
  all.cluster.partition([all.last], all.others)
  await all.start(all.last)
  await all.waitsFor(all.last, /to answer/)
  release()
  all.cluster.heal()
  assert.notEqual(await all.serve('paid', 'a', 'b', 'c'), all.clusterId)
})

test('a claim that arrives after the last voter has continued changes nothing', async (t) => {
  const all = await Stopped.of(t)
  await all.start(...all.others)
  const release = await all.hold('.claimed')
  all.cluster.partition([all.last], all.others)
  await all.start(all.last)
  await all.db(all.last).put('order', 'sent')
  release()
  await all.until(async () => {
    assert.deepEqual(all.files('.replaced'), [])
    const states = await Promise.all(all.others.map((name) => all.db(name).status()))
    return states.every(({ waitsFor }) => waitsFor?.includes('no backup is marked'))
  })
  all.cluster.crash(all.last)
  await all.start(all.last)
  assert.equal(await all.serve('sent', all.last), all.clusterId)
})

test('a mark is void if a later log or a later backup shows that the last voter went on without taking it back', async (t) => {
  for (const evidence of ['log', 'backup']) {
    const all = await Stopped.of(t)
    const running = evidence === 'log' ? ['a', 'b', 'c'] : [all.last]
    all.backup = { atFounding: 'empty' }
    await all.start(...running)
    await all.db(all.last).put('order', 'sent')
    await all.serve('sent', ...running)
    if (evidence === 'backup') await all.db(all.last).backup.create()
    for (const name of running) all.cluster.crash(name)
    all.backup = {}
    await all.start(all.others[0]!, 'empty')
    await all.waitsFor(all.others[0]!, /the cluster has run again/)
  }
})

test('no instance gives up its data for a damaged last backup', async (t) => {
  const all = await Stopped.of(t)
  all.flipBit()
  await all.start(...all.others)
  await all.until(async () => {
    assert.deepEqual(all.files('.claimed'), [])
    const states = await Promise.all(all.others.map((name) => all.db(name).status()))
    return states.every(
      ({ ready, waitsFor }) => !ready && /its last backup.*is of no use/.test(waitsFor ?? ''),
    )
  })
  await all.start(all.last)
  assert.equal(await all.serve('paid', all.last), all.clusterId)
})

test('a last backup that is damaged after the claim is waited for, also over another stop of all', async (t) => {
  const all = await Stopped.of(t)
  await all.start(...all.others)
  const release = await all.hold('.replaced')
  all.flipBit()
  release()
  for (const name of all.others) await all.waitsFor(name, /now damaged or missing/)
  await all.stop(...all.others)
  all.flipBit()
  await all.start(...all.others, 'empty')
  await all.serve('paid', ...all.others, 'empty')
})

test('instances with disks found anew although each answer of DNS lists too few of them', async (t) => {
  const all = new Stopped()
  all.cluster = await testCluster({ nodes: 0, discovery: { maxRecords: 1 } })
  t.after(() => all.cluster.close())
  const names = ['a', 'b', 'c', 'd']
  await all.start(...names)
  await all.serve(undefined, ...names)
  await all.db('a').put('order', 'paid')
  await all.stop(...names)
  // Delay the claim until the whole list that each instance got at its start is out of date.
  const backup = all.files('.backup')[0]!
  const bytes = all.place.files.get(backup)!
  all.place.files.delete(backup)
  await all.start(...all.others)
  for (let seconds = 0; seconds < 40; seconds++) {
    await all.cluster.advance(1000)
    for (const name of all.others)
      assert.doesNotMatch((await all.db(name).status()).waitsFor ?? '', /a founding needs/)
  }
  all.place.files.set(backup, bytes)
  await all.serve('paid', ...all.others)
})

test('the last voter keeps its data if empty instances have restored an older backup than its last', async (t) => {
  const all = await Stopped.of(t)
  const { last } = all
  const name = all.files('.backup').at(-1)!
  const intact = Buffer.from(all.place.files.get(name)!)
  all.flipBit()
  await all.start('d', 'e')
  await all.serve(undefined, 'd', 'e')
  await all.stop('d', 'e')
  await all.start(last)
  await all.waitsFor(last, /is of no use|cluster\.expect/)
  assert.equal((await all.db(last).status()).clusterId, all.clusterId)
  await all.stop(last)
  await all.start('f', 'g')
  await all.db('f').put('order', 'open')
  await all.stop('f', 'g')
  await all.start(last)
  await all.waitsFor(last, /has forked|cluster\.expect/)
  assert.equal((await all.db(last).status()).clusterId, all.clusterId)
  all.place.files.set(name, intact)
  await all.stop(last)
  await all.start(last)
  await all.waitsFor(last, /has forked|cluster\.expect/)
  assert.equal((await all.db(last).status()).clusterId, all.clusterId)
  await all.stop(last)
  all.backup = { atFounding: 'empty' }
  await all.start(last)
  assert.equal(await all.serve('paid', last), all.clusterId)
})

test('former instances join a cluster that was founded while the place refused writes', async (t) => {
  const all = await Stopped.of(t)
  const write = t.mock.method(all.place, 'write', refuse)
  await all.start('d', 'e')
  await all.serve('paid', 'd', 'e')
  write.mock.restore()
  await all.start(all.last)
  await all.serve('paid', all.last, 'd')
})

test('empty instances also wait for a last voter that has continued if the place fails when they start', async (t) => {
  const all = await Stopped.of(t)
  await all.start(all.last)
  await all.db(all.last).put('order', 'sent')
  all.cluster.crash(all.last)
  const list = t.mock.method(all.place, 'list', refuse)
  await all.start('d', 'e')
  await all.waitsFor('d', /access denied/)
  list.mock.restore()
  await all.waitsFor('d', /DNS to list the former cluster/)
  await all.start(all.last)
  assert.equal(await all.serve('sent', all.last, 'd', 'e'), all.clusterId)
})

test('a last voter does not continue a cluster that stopped before its restore, because empty instances would not wait for it', async (t) => {
  const all = await Stopped.of(t)
  const read = all.place.read.bind(all.place)
  const refusal = t.mock.method(all.place, 'read', (...[name, range]: Parameters<typeof read>) => {
    if (range === undefined) throw new Error('access denied')
    return read(name, range)
  })
  await all.start('d', 'e')
  await all.waitsFor('d', /to be restored.*access denied/)
  await all.stop('d', 'e')
  refusal.mock.restore()
  await all.start(all.last)
  await all.waitsFor(all.last, /cluster\.expect/)
  await all.start('f')
  await all.serve('paid', all.last, 'f')
})
