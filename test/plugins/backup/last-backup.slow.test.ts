// The backup of the last voter that closes.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { readFile, readdir, rename, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import { timeIn } from '../../../plugins/backup/catalogue.ts'
import type { Concord } from '../../../runtime/index.ts'
import { type TestNode, testCluster } from '../../../runtime/testing/index.ts'
import { commands } from '../../support/cli/command.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { temporary } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { until } from '../../support/until.ts'
import { kindsIn, memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

/** For calls on real nodes that wait for a founding or a delayed upload. */
const LONG = { timeoutMs: 2 ** 31 - 1 }

test('an orderly stop of all instances loses no acknowledged write', async (t) => {
  const place = memoryPlace()
  const plugins = { autopilot: true, backup: { place: () => place } }
  const cluster = await testCluster({
    nodes: 0,
    discovery: true,
    config: { plugins, pluginTimeoutMs: 60_000 },
  })
  t.after(() => cluster.close())
  const start = async (name: string): Promise<TestNode> => {
    const node = await cluster.start(name)
    await node.db.ready()
    return node
  }
  const nodes = await Promise.all(['a', 'b', 'c'].map(start))
  const written: string[] = []
  const ended = Promise.allSettled(
    nodes.map(async ({ db, name }) => {
      for (let at = 0; ; at++) {
        await db.put(`${name}/${at}`, at)
        written.push(`${name}/${at}`)
      }
    }),
  )
  await cluster.until(() => written.length > 5)
  await Promise.all(nodes.map(({ name }) => cluster.stop(name)))
  await ended
  assert.deepEqual(kindsIn(place), ['.backup', '.ended'])
  for (const { name } of nodes) cluster.remove(name)
  const [next] = await Promise.all(['d', 'e', 'f'].map(start))
  const lost = written.filter((key) => next!.db.local.get(key) === undefined)
  assert.deepEqual(lost, [])
})

test('a last voter whose config omits auth saves the writes of the other members', async (t) => {
  const place = memoryPlace()
  const plugins = { autopilot: true, backup: { place: () => place } }
  const withAuth = { plugins: { ...plugins, auth: { embedded: 'trusted' } } } as const
  const cluster = await localCluster(t, ['a', 'b'])
  const [a, b] = await Promise.all([cluster.start('a', withAuth), cluster.start('b', { plugins })])
  await a.ready(LONG)
  await a.plugin('auth').createToken({ name: 'app', roles: ['admin'] })
  await a.put('order', 'paid')
  await a.close()
  await b.close()
  assert.equal((await b.closed).unsaved, undefined)

  for (const name of ['a', 'b']) cluster.wipe(name)
  const [next] = await cluster.startAll(withAuth)
  assert.equal(await next!.get('order'), 'paid')
})

test('without a schedule, a start deletes old last backups and partial files, and no backup made on request', async (t) => {
  const dir = await temporary(t)
  const plugins = { autopilot: true, backup: { dir, keepCount: 1, keepDays: 0 } }
  const cluster = await localCluster(t, ['a'], { plugins, timeoutMs: 60_000, pluginTimeoutMs: 60_000 })
  const files = async (): Promise<string[]> =>
    (await readdir(dir)).filter((name) => !/^concord_(end|founding)_/.test(name)).toSorted()
  /** Runs a cluster on an empty disk. Resolves with the name of its last backup. */
  const run = async (name: string, meanwhile?: (db: Concord) => Promise<unknown>): Promise<string> => {
    const db = await cluster.start('a', { cluster: { name } })
    await db.increment('runs')
    await meanwhile?.(db)
    await db.close()
    cluster.wipe('a')
    return (await files()).at(-1)!
  }
  const asPartial = async (name: string): Promise<string> => {
    // A backup that stays partial gets no mark.
    for (const mark of await readdir(dir))
      if (mark.endsWith('.ended') && mark.includes(`.${timeIn(name)}.`)) await rm(join(dir, mark))
    await rename(join(dir, name), join(dir, `${name}.concord.part`))
    return `${name}.concord.part`
  }
  const foreign = await asPartial(await run('other'))
  let requested = ''
  const oldest = await run('test', async (db) => (requested = (await db.backup.create()).name))
  const newest = await run('test')
  const partial = await asPartial(
    await run('test', () => until('retention', async () => !(await files()).includes(oldest))),
  )
  const last = await run('test', () => until('its removal', async () => !(await files()).includes(partial)))
  assert.deepEqual(await files(), [foreign, requested, newest, last])
})

test('the last backup has all the time of close(), and one that is later still marks no end', async (t) => {
  const place = memoryPlace()
  const cluster = await localCluster(t, ['a'], { shutdownMs: 100, pluginTimeoutMs: 2000 })
  const run = async (leaveMs: number): Promise<void> => {
    const plugins = { autopilot: { leaveMs }, backup: { place: () => place } }
    const db = await cluster.start('a', { plugins })
    await db.increment('runs', LONG)
    await db.close()
  }
  const kinds = (): string[] => kindsIn(place)
  const late = Promise.withResolvers<void>()
  place.before = (name) => (name.startsWith('concord_founding_') ? undefined : late.promise)
  await run(100)
  late.resolve()
  // This upload outlasts `pluginTimeoutMs`.
  place.before = (name) => (name.endsWith('.backup') ? sleep(2100) : undefined)
  await run(60_000)
  assert.equal(
    kinds()
      .filter((kind) => kind !== '.backup')
      .join(),
    '.ended',
  )
  assert.equal(kinds().at(-1), '.ended')
})

test('doctor and the metrics report a backup that takes more than half of the time of close()', async (t) => {
  const place = memoryPlace()
  const plugins = { autopilot: { leaveMs: 100 }, backup: { place: () => place }, prometheus: { port: 0 } }
  const cluster = await localCluster(t, ['a'], { plugins, shutdownMs: 100, pluginTimeoutMs: 3800 })
  const [db] = await cluster.startAll()
  const config = { node: { id: 'a' }, storage: { dir: 'a' }, plugins: { backup: true } }
  await writeFile(join(cluster.dir, 'concord.config.json'), JSON.stringify(config))
  const advice = async (): Promise<string> =>
    (await commands(t, cluster.dir)(['--data', join(cluster.dir, 'a'), 'doctor', '-o', 'table'])).stderr
  assert.doesNotMatch(await advice(), /backup at close: raise/)
  place.before = () => sleep(2100)
  await db!.backup.create(LONG)
  place.before = () => undefined
  assert.match(await advice(), /backup at close: raise pluginTimeoutMs/)
  const metrics = await (await fetch(new URL('/metrics', db!.plugin('prometheus').url))).text()
  assert.match(metrics, /^concord_backup_closing_limit_seconds\S* 4$/m)
  assert.ok(Number(/^concord_backup_closing_estimate_seconds\S* (.+)/m.exec(metrics)?.[1]) > 2)
})

test('a shared node keeps the data of an ended cluster until a restore has succeeded, also over a second stop', async (t) => {
  const place = memoryPlace()
  const plugins = { autopilot: true, backup: { place: () => place } }
  const cluster = await localCluster(t, ['a', 'b'], { plugins, timeoutMs: 60_000 })
  let [a, b] = (await cluster.startAll()) as [Concord, Concord]
  await a.put('order', 'paid')
  const { clusterId } = await a.status()
  const plain = { ...place }
  place.read = (name, range) => {
    if ([...place.files.keys()].some((file) => file.endsWith('.replaced'))) throw new Error('access denied')
    return plain.read(name, range)
  }
  const former = join(cluster.dir, 'a', 'before-rejoin')
  for (let stop = 0; stop < 2; stop++) {
    await a.close()
    await b.close()
    cluster.wipe('b')
    a = await cluster.start('a', { shared: true })
    b = await cluster.start('b')
    await until('the restore fails', async () => /access denied/.test((await b.status()).waitsFor ?? ''))
    assert.ok((await readFile(join(former, 'identity.json'), 'utf8')).includes(`"clusterId": "${clusterId}"`))
  }
  place.read = plain.read
  assert.equal(await a.get('order'), 'paid')
  await until('the former data is deleted', () => !existsSync(former))
})
