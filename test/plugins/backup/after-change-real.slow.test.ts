// The option `afterChangeMs` on real nodes and directories: what a loss costs, the share of the CPU, and partial files.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readdirSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'

import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { Backups } from '../../../plugins/backup/backups.ts'
import type { Concord } from '../../../runtime/index.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { commands } from '../../support/cli/command.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const madeBy = async (db: Concord): Promise<number> =>
  ((await db.status()).reports['backup'] as { afterChange: { made: number } }).afterChange.made

const fail = (node: Concord): Promise<unknown> =>
  (node as OpenNode)[CONTROL].stop({ reason: 'failed', error: new Error('lost') })

/** Writes the time to the key `at` for this long, and returns the last one. */
async function writeFor(db: Concord, durationMs: number): Promise<number> {
  const endMs = performance.now() + durationMs
  let atMs = 0
  await until('the end of the writes', async () => {
    atMs = performance.now()
    await db.put('at', atMs)
    return atMs >= endMs
  })
  return atMs
}

test('with 1 MB, losing all nodes soon after their leader costs at most 3 s of writes', async (t) => {
  const names = ['a', 'b', 'c']
  const backup = { dir: await temporary(t), afterChangeMs: 1000 }
  const cluster = await localCluster(t, names, { plugins: { autopilot: true, backup } })
  const nodes = await cluster.startAll()
  await Promise.all(Array.from({ length: 1000 }, (_, at) => nodes[0]!.put(`${at}`, randomBytes(1000))))
  assert.doesNotMatch((await nodes[0]!.status()).unsafe.join(), /no schedule/)
  await writeFor(nodes[0]!, 1500)
  const roles = await Promise.all(nodes.map(async (db) => (await db.status()).role))
  await fail(nodes.splice(roles.indexOf('leader'), 1)[0]!)
  const lastMs = await writeFor(nodes[0]!, 3500)
  await Promise.all(nodes.map(fail))
  for (const name of names) {
    assert.doesNotMatch(cluster.logOf(name), /backup created|backups deleted/)
    cluster.wipe(name)
  }
  const [db] = await cluster.startAll()
  const lostMs = lastMs - (await db!.get<number>('at'))!
  assert.ok(lostMs <= 3000, `${lostMs} ms`)
})

/** The ms that four backups of a changing store take, if the process uses 750 ms of CPU during each. */
async function timeOfFourBackups(t: TestContext, megabytes: number): Promise<number> {
  const data = await temporary(t)
  const filled = await fileNode(t, data)
  for (let at = 0; at < megabytes; at++) await filled.put(`${at}`, 'x'.repeat(1_000_000))
  await filled.close()
  const clock = stopSystemClock(t)
  const begun = t.mock.method(Backups.prototype, 'createRecent')
  // Each file is made between two readings of the CPU time.
  t.mock.method(process, 'cpuUsage', (before?: NodeJS.CpuUsage) => {
    if (before !== undefined) clock.tick(750)
    return { user: 750_000, system: 0 }
  })
  const backup = { dir: await temporary(t), afterChangeMs: 1000 }
  const db = await fileNode(t, data, { plugins: { backup } })
  const startedMs = clock.monotonicMs()
  while ((await madeBy(db)) < 4) {
    await db.put('a', 1)
    clock.tick(250)
    // The clock stands still during a backup, so the speed of the disk does not count.
    await until('the end of the backup', async () => (await madeBy(db)) === begun.mock.callCount())
  }
  return clock.monotonicMs() - startedMs
}

test('backups that need 750 ms of CPU, as those of 20 MB may, take less than a tenth of the time', async (t) => {
  const elapsedMs = await timeOfFourBackups(t, 20)
  assert.ok(elapsedMs >= 10 * 4 * 750, `${elapsedMs} ms`)
})

test('the CPU time of the application does not postpone the backups of a small store', async (t) => {
  const elapsedMs = await timeOfFourBackups(t, 1)
  assert.ok(elapsedMs < 10_000, `${elapsedMs} ms`)
})

test('a single node deletes the partial files of its killed backups, and no others', async (t) => {
  const [data, dir] = [await temporary(t), await temporary(t)]
  const config = { plugins: { backup: { dir, afterChangeMs: 100, key: 'a passphrase for backups' } } }
  const first = await fileNode(t, data, config)
  await until('a backup', async () => (await madeBy(first)) > 0)
  const { name } = (await first.backup.list())[0]!
  assert.equal((await first.backup.verify({ name })).isValid, true)
  await first.close()
  const own = `${name.replace(/_\d{4}/, '_2020')}.concord.part`
  const other = own.replace(/recent-\w+/, 'recent-00000000')
  for (const part of [own, other]) await writeFile(join(dir, part), '')
  const second = await fileNode(t, data, config)
  await until('the partial file is deleted', () => !readdirSync(dir).includes(own))
  await second.close()
  assert.ok(readdirSync(dir).includes(other))
})

test('doctor still advises a schedule, and a restore with no node running makes and deletes no backup', async (t) => {
  const [cwd, dir] = [await temporary(t), await temporary(t)]
  const config = { plugins: { backup: { dir, afterChangeMs: 100 } } }
  await writeFile(join(cwd, 'concord.config.json'), JSON.stringify(config))
  const run = commands(t, cwd)
  const db = await fileNode(t, cwd, config)
  await until('a backup', async () => (await madeBy(db)) > 0)
  assert.match((await run(['doctor', '-o', 'json'])).stdout, /no schedule; afterChangeMs keeps only three/)
  const { name } = (await db.backup.list())[0]!
  await db.close()
  const before = readdirSync(dir)
  const { code, stderr } = await run(['backup', 'restore', name, '--yes'])
  assert.equal(code, 0, stderr)
  assert.deepEqual(readdirSync(dir), before)
})

test('a restore with no node running does not start the schedule, also in a dry run', async (t) => {
  const [cwd, dir] = [await temporary(t), await temporary(t)]
  const db = await fileNode(t, await temporary(t), { plugins: { backup: { dir } } })
  const { name } = await db.backup.create()
  await db.close()
  await writeFile(
    join(cwd, 'concord.config.mjs'),
    `import { subscribe } from 'node:diagnostics_channel'
    subscribe('concord.backup.scheduled', () => console.error('the schedule has started'))
    export default ${JSON.stringify({ plugins: { backup: { dir, schedule: '* * * * * *' } } })}`,
  )
  const before = readdirSync(dir)
  for (const flag of ['--dry-run', '--yes']) {
    const { code, stderr } = await commands(t, cwd)(['backup', 'restore', name, flag])
    assert.equal(code, 0, stderr)
    assert.doesNotMatch(stderr, /the schedule has started/)
    assert.deepEqual(readdirSync(dir), before)
  }
})
