// A cluster with the autopilot that is lost with all its disks: the next one begins with the newest backup, or says why not.
import assert from 'node:assert/strict'
import { buffer } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'

import { ConcordError, definePlugin } from '../../../engine/plugin.ts'
import { Keyring } from '../../../plugins/backup/format/keyring.ts'
import { readBackup } from '../../../plugins/backup/format/read-file.ts'
import type { BackupOptions } from '../../../plugins/backup/options.ts'
import type { Config } from '../../../runtime/config/index.ts'
import { type TestCluster, type TestNode, testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { type MemoryPlace, memoryPlace, savedIn } from './memory-place.ts'

holdTimeDuringRealWork()

const SHORT = { timeoutMs: 100 }

type Plugins = NonNullable<Config['plugins']>

interface Report {
  readonly foundedFrom?: { name: string; ageSeconds: number; damaged: string[] }
}

/** Instances that come and go, with one place for their backups. */
class Fleet {
  readonly place: MemoryPlace = memoryPlace()
  cluster!: TestCluster
  #count = 0

  static async of(t: TestContext, expect = 1): Promise<Fleet> {
    const fleet = new Fleet()
    fleet.cluster = await testCluster({ nodes: 0, discovery: { expect } })
    t.after(() => fleet.cluster.close())
    return fleet
  }

  plugins(backup: BackupOptions = {}, more: Plugins = {}): Plugins {
    return { autopilot: true, backup: { place: () => this.place, ...backup }, ...more }
  }

  start(plugins = this.plugins()): Promise<TestNode> {
    return this.cluster.start(`i${++this.#count}`, {}, { plugins })
  }

  async found(plugins = this.plugins(), token?: string): Promise<TestNode> {
    const node = await this.start(plugins)
    await node.db.ready()
    await this.until(
      async () =>
        !(await node.db.status(token === undefined ? {} : { token })).unsafe
          .join()
          .includes('is not recorded'),
    )
    return node
  }

  async lose(): Promise<void> {
    for (const { name } of this.cluster.nodes) this.cluster.remove(name)
    await this.cluster.advance(1000)
  }

  until(condition: () => boolean | Promise<boolean>): Promise<void> {
    return this.cluster.until(condition)
  }

  waitsFor({ db }: TestNode, reason: RegExp): Promise<void> {
    return this.until(async () => reason.test((await db.status()).waitsFor ?? ''))
  }

  /** A cluster that has made one backup for each value of the key `a`, and is lost. Returns their names. */
  async lostWith(values: readonly number[], plugins = this.plugins()): Promise<string[]> {
    const { db } = await this.found(plugins)
    const names: string[] = []
    for (const value of values) {
      await db.put('a', value)
      names.push((await db.backup.create()).name)
    }
    await this.lose()
    return names
  }

  damage(name: string): void {
    const bytes = this.place.files.get(name)!
    bytes[bytes.indexOf('\n') + 10]! ^= 1
  }

  changeHeader(name: string, from: RegExp, to: string): void {
    const text = this.place.files.get(name)!.toString('latin1')
    this.place.files.set(name, Buffer.from(text.replace(from, to), 'latin1'))
  }
}

const foundedFrom = async ({ db }: TestNode): Promise<Report['foundedFrom']> =>
  ((await db.status()).reports['backup'] as Report).foundedFrom

test('a new cluster restores the newest backup before its first call, and says how old it is', async (t) => {
  const fleet = await Fleet.of(t)
  const [, name] = await fleet.lostWith([1, 2])
  const node = await fleet.start()
  const early = [node.db.get('a', { consistency: 'eventual' }), node.db.put('b', 1)]
  assert.throws(() => node.db.local.get('a'), { code: 'NOT_READY' })
  assert.equal(await early[0], 2)
  await early[1]
  assert.equal(node.db.local.get('b'), 1)
  assert.equal(node.db.local.get('a'), 2)
  const origin = await foundedFrom(node)
  assert.equal(origin?.name, name)
  assert.ok(origin!.ageSeconds >= 1)
  assert.equal(node.metric('concord_backup_founding_age_seconds'), origin!.ageSeconds)
})

test('revisions rise over writes that the backup lacks, also when it is restored twice', async (t) => {
  const fleet = await Fleet.of(t)
  await fleet.lostWith([1])
  let last = 0
  for (let loss = 0; loss < 2; loss++) {
    const { db } = await fleet.found()
    assert.ok((await db.getEntry('a'))!.revision > last)
    last = (await db.put('lost', loss)).revision
    await fleet.lose()
  }
})

test('tokens come back, and the bootstrap token of the config does not get in first', async (t) => {
  const fleet = await Fleet.of(t)
  const first = await fleet.found(fleet.plugins({}, { auth: { embedded: 'trusted' } }))
  const { token } = await fleet.cluster.settle(first.db.plugin('auth').bootstrap())
  await first.db.put('a', 1)
  await first.db.backup.create()
  await fleet.lose()
  const other = token.replace(/.{8}$/, 'abcdefgh')
  const { db } = await fleet.found(fleet.plugins({}, { auth: { bootstrapToken: other } }), token)
  await fleet.cluster.advance(5000)
  assert.equal(await db.with({ token }).get('a'), 1)
  await assert.rejects(db.with({ token: other }).get('a'), { code: 'UNAUTHORIZED' })
  await assert.rejects(db.get('a'), { code: 'UNAUTHORIZED' })
})

test('all members wait while the place cannot be read, say why, and go on by themselves', async (t) => {
  const fleet = await Fleet.of(t, 2)
  const plugins = fleet.plugins({}, { 'event-stream': true, coordination: true })
  const [{ db }] = await Promise.all([fleet.found(), fleet.found()])
  await db.put('a', 1)
  await db.backup.create()
  await fleet.lose()
  const list = t.mock.method(fleet.place, 'list', () => Promise.reject(new Error('access denied')))
  const nodes = await Promise.all([fleet.start(plugins), fleet.start(plugins)])
  let readyEvents = 0
  for (const node of nodes) node.db.on('ready', () => readyEvents++)
  const refusal = { code: 'NOT_READY', message: /access denied.*CONCORD_BACKUP_AT_FOUNDING=empty/ }
  await fleet.waitsFor(nodes[0], /former cluster has ended.*access denied/)
  await assert.rejects(nodes[0].db.ready(SHORT), refusal)
  for (const node of nodes) {
    await fleet.waitsFor(node, /backup to be restored.*access denied/)
    assert.equal((await node.db.status()).ready, false)
    await assert.rejects(node.db.ready(SHORT), refusal)
    await assert.rejects(node.db.put('b', 1, SHORT), refusal)
    for (const consistency of ['strong', 'leader', 'eventual'] as const)
      await assert.rejects(node.db.get('a', { consistency, ...SHORT }), refusal)
    await assert.rejects(node.db.entries(SHORT)[Symbol.asyncIterator]().next(), refusal)
    await assert.rejects(node.db.backup.create(), refusal)
    assert.throws(() => node.db.local.get('a'), refusal)
  }
  assert.equal(readyEvents, 0)
  list.mock.restore()
  await fleet.until(() => readyEvents === 2)
  for (const node of nodes) assert.equal(node.db.local.get('a'), 1)
  assert.equal(await nodes[0].db.get('b'), undefined)
})

test('a damaged backup is passed over for an older one, and the status names it', async (t) => {
  const fleet = await Fleet.of(t)
  const [, newest] = await fleet.lostWith([1, 2])
  fleet.damage(newest!)
  const node = await fleet.found()
  assert.equal(await node.db.get('a'), 1)
  assert.deepEqual((await foundedFrom(node))?.damaged, [newest])
})

test('a backup that turns out to be archived is waited for only if it is the newest', async (t) => {
  const fleet = await Fleet.of(t)
  const names = await fleet.lostWith([1, 2])
  const plain = { ...fleet.place }
  let archived = names[1]
  fleet.place.list = async () => (await plain.list()).map((file, modifiedMs) => ({ ...file, modifiedMs }))
  fleet.place.read = (name, range) => {
    if (name === archived) throw new ConcordError('NOT_READY', 'in an archive tier')
    return plain.read(name, range)
  }
  const node = await fleet.start()
  await fleet.waitsFor(node, /in an archive tier/)
  archived = names[0]
  assert.equal(await node.db.get('a'), 2)
})

test('a cluster that has only damaged backups waits until it is told to start empty', async (t) => {
  const fleet = await Fleet.of(t)
  const [name] = await fleet.lostWith([1])
  fleet.damage(name!)
  const node = await fleet.start()
  await fleet.waitsFor(node, /only damaged backups/)
  await fleet.cluster.stop(node.name)
  const names = savedIn(fleet.place).map((file) => file.replace(/^concord_end_.*\./, ''))
  assert.deepEqual(names, [name, 'ended'])
  await fleet.cluster.start(node.name, {}, { plugins: fleet.plugins({ atFounding: 'empty' }) })
  assert.equal(await node.db.get('a'), undefined)
  assert.match((await node.db.status()).unsafe.join('\n'), /a new cluster starts empty/)
})

test('a missing key, and a backup without encryption beside a key, are waited for', async (t) => {
  const fleet = await Fleet.of(t)
  await fleet.lostWith([1])
  const key = 'ab'.repeat(32)
  await fleet.waitsFor(await fleet.start(fleet.plugins({ key })), /not encrypted/)
  await fleet.lose()
  await fleet.lostWith([2], fleet.plugins({ key, atFounding: 'empty' }))
  await fleet.waitsFor(await fleet.start(), /encrypted with the key/)
  await fleet.lose()
  assert.equal(await (await fleet.found(fleet.plugins({ key }))).db.get('a'), 2)
})

test('a backup of another name is not restored, and one without a name is waited for', async (t) => {
  const fleet = await Fleet.of(t)
  const [name] = await fleet.lostWith([1])
  fleet.changeHeader(name!, /"clusterName":"[^"]*"/, '"clusterName":"other"')
  const node = await fleet.found()
  assert.equal(await node.db.get('a'), undefined)
  assert.equal(await foundedFrom(node), undefined)
  await fleet.lose()
  fleet.changeHeader(name!, /"clusterName":"other",/, '')
  await fleet.waitsFor(await fleet.start(), /does not name its cluster/)
})

test('a cluster that restarts with its disk, or turns its backups on, restores nothing', async (t) => {
  const fleet = await Fleet.of(t)
  await fleet.lostWith([1])
  for (const plugins of [fleet.plugins(), { autopilot: { ephemeral: true } }]) {
    const node = await fleet.found(plugins)
    await node.db.delete('a')
    fleet.cluster.crash(node.name)
    await fleet.cluster.start(node.name, {}, { plugins: fleet.plugins() })
    assert.equal(await node.db.get('a'), undefined)
    await fleet.lose()
  }
})

test('retention deletes the backups of the clusters that were restored, and of no other', async (t) => {
  const fleet = await Fleet.of(t)
  const [abandoned] = await fleet.lostWith([0])
  const [first] = await fleet.lostWith([1], fleet.plugins({ atFounding: 'empty' }))
  const [second] = await fleet.lostWith([2])
  const { db } = await fleet.found()
  assert.equal(await db.get('a'), 2)
  const { name } = await db.backup.create()
  assert.deepEqual((await db.backup.cleanup({ keepCount: 1, keepDays: 0 })).removed, [second, first])
  assert.deepEqual(savedIn(fleet.place), [abandoned, name])
})

/** The leader of a new cluster of three at a step of its restore of the key `a`, which is 1. */
async function leaderThat(step: string, t: TestContext): Promise<[Fleet, TestNode]> {
  const fleet = await Fleet.of(t, 3)
  const { cluster, place } = fleet
  const [{ db }] = await Promise.all([fleet.found(), fleet.found(), fleet.found()])
  await db.put('a', 1)
  await db.backup.create()
  await fleet.lose()
  const list = t.mock.method(place, 'list', () => Promise.reject(new Error('not yet')))
  const nodes = await Promise.all([fleet.start(), fleet.start(), fleet.start()])
  await fleet.waitsFor(nodes[0], /not yet/)
  const leader = await cluster.leader()
  const before = await leader.db.status()
  const read = t.mock.method(place, 'read')
  list.mock.restore()
  for (;;) {
    const { revision, keys } = await leader.db.status()
    if (step === 'reads the backup' ? read.mock.callCount() > 0 : keys > 0) break
    // Its record of the backup, the space of the plugin, and the only part.
    if (step === 'has staged it' && revision >= before.revision + 3) break
    await cluster.advance(read.mock.callCount() > 0 ? 0.5 : 20)
  }
  return [fleet, leader]
}

test('retention keeps all backups of a restored cluster that has backed up since, because that one still runs', async (t) => {
  const fleet = await Fleet.of(t)
  const former = await fleet.found()
  await former.db.backup.create()
  fleet.cluster.crash(former.name)
  const { db, name } = await fleet.found()
  await fleet.cluster.advance(2000)
  // It would wait if it found the new cluster.
  fleet.cluster.partition([former.name], [name])
  await fleet.cluster.start(former.name, {}, { plugins: fleet.plugins() })
  await former.db.ready()
  await former.db.backup.create()
  await fleet.cluster.advance(2000)
  await db.backup.create()
  assert.deepEqual((await db.backup.cleanup({ keepCount: 1, keepDays: 0 })).removed, [])
})

for (const step of ['reads the backup', 'has staged it', 'has restored it']) {
  test(`the restore survives the death of a leader that ${step}`, async (t) => {
    const [{ cluster }, leader] = await leaderThat(step, t)
    cluster.remove(leader.name)
    for (const node of cluster.nodes) assert.equal(await node.db.get('a'), 1)
    assert.notEqual(await foundedFrom(cluster.nodes[0]!), undefined)
  })
}

test('a leader that was paused in its restore does not replace later writes', async (t) => {
  const [{ cluster }, leader] = await leaderThat('has staged it', t)
  cluster.pause(leader.name)
  const { db } = cluster.nodes.find(({ name }) => name !== leader.name)!
  assert.equal(await db.get('a'), 1)
  await db.put('a', 2)
  cluster.resume(leader.name)
  await cluster.advance(3000)
  assert.equal(await db.get('a'), 2)
})

test('H108: a restore that arrives after another one has succeeded is refused', async (t) => {
  const fleet = await Fleet.of(t)
  const [name] = await fleet.lostWith([1])
  const { header, state } = await readBackup(fleet.place.read(name!), new Keyring({ oldKeys: [] }))
  const bytes = await buffer(state)
  const options = { prefix: '', clusterTime: header.clusterTime, elapsedMs: 0, revision: header.revision }
  const [began, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  async function* bytesAfter(delay?: Promise<void>): AsyncGenerator<Uint8Array> {
    began.resolve()
    await delay
    yield bytes
  }
  let late: Promise<unknown> | undefined
  const keeper = definePlugin({
    name: 'keeper',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) =>
      ctx.state.keepWith({
        async restore(call) {
          late = call
            .restore(bytesAfter(resumed.promise), options, {})
            .catch(({ code }: { code: string }) => code)
          await began.promise
          await call.restore(bytesAfter(), options, {})
        },
        save: async () => undefined,
      }),
  })
  const { db } = await fleet.cluster.start(
    'new',
    {},
    { use: [keeper], plugins: { autopilot: true, keeper: true } as Plugins },
  )
  await db.put('a', 2)
  resumed.resolve()
  assert.equal(await fleet.cluster.settle(late), 'RIGHTS_CHANGED')
  assert.equal(await db.get('a'), 2)
})

test('the status says what is at stake without a place', async (t) => {
  const fleet = await Fleet.of(t)
  const unsafeWith = async (plugins: Plugins): Promise<string> => {
    const { unsafe } = await (await fleet.found(plugins)).db.status()
    await fleet.lose()
    return unsafe.filter((text) => text.startsWith('plugins.backup')).join('\n')
  }
  assert.match(await unsafeWith({ autopilot: { ephemeral: true } }), /a new cluster starts empty/)
  assert.equal(await unsafeWith(fleet.plugins()), '')
})

test('a cluster comes back after a crash of all members if the functions of its keeper are synchronous', async (t) => {
  const end = {
    mark() {},
    judge: () => ({ data: 'current' }),
    resume: () => true,
    claim: () => false,
    beforeFounding() {},
  }
  const keeper = definePlugin({
    name: 'keeper',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ctx.state.keepWith({ restore() {}, save() {}, end } as never),
  })
  const config = { use: [keeper], plugins: { autopilot: true, keeper: true } as Plugins }
  const cluster = await testCluster({ nodes: 3, discovery: true, config })
  t.after(() => cluster.close())
  const names = cluster.nodes.map(({ name }) => name)
  await cluster.node('n1').db.put('a', 1, { timeoutMs: 60_000 })
  for (const name of names) cluster.crash(name)
  for (const name of names) await cluster.start(name)
  assert.equal(await cluster.node('n1').db.get('a', { timeoutMs: 60_000 }), 1)
})
