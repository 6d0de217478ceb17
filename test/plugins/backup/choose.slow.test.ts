// What `backup choose` says and refuses, who may run it, and how a fork is reported.
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { RUN_COMMAND } from '../../../engine/calls/store/internal.ts'
import type { RemoteStore } from '../../../runtime/client/remote-store.ts'
import { type Concord, connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { commands } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { until } from '../../support/until.ts'
import { memoryPlace } from './memory-place.ts'
import { type Application, TOKEN, applicationOf, commandIn, messageOf, orderAt } from './operator.ts'

holdTimeDuringRealWork()

const application = async (t: TestContext): Promise<Application> =>
  applicationOf(t, commands(t, await temporary(t)))
const choicesOf = ({ dir }: Application): string[] =>
  readdirSync(dir).filter((name) => name.startsWith('concord_choice_'))
const forkAt = async (db: Concord): Promise<string | undefined> =>
  (await db.status()).unsafe.find((text) => text.includes('backup choose'))

for (const fork of ['forkBackups', 'forkDisk'] as const) {
  test(`${fork}: a waiting node reports it, and choose refuses wrong ids and says what is given up`, async (t) => {
    const app = await application(t)
    const secondId = await app[fork]()
    const db = await app.start()
    await messageOf(db, /has forked/)
    assert.match((await forkAt(db))!, /^plugins\.backup: the history has forked/)
    assert.match(await db.plugin('prometheus').text(), /^concord_backup_forked\S* 1$/m)

    const typo = app.firstId.slice(0, -1)
    const command = ['backup', 'choose', app.firstId, '--over', secondId]
    const newest = readdirSync(app.dir)
      .filter((name) => name.endsWith('.backup'))
      .sort()
      .at(-1)!
    for (const where of [[], ['--path', app.dir]]) {
      for (const ids of [
        [typo],
        [typo, '--over', secondId],
        [secondId, '--over', typo],
        [secondId, '--over', secondId],
      ])
        assert.match(
          (await app.concord(['backup', 'choose', ...ids, ...where, '--yes'])).stderr,
          /INVALID_ARGUMENT/,
        )
      const { stderr } = await app.concord([...command, ...where])
      assert.match(stderr, new RegExp(`To be given up: cluster ${secondId}: .*${newest}[^]*NOT_CONFIRMED`))
    }
    await assert.rejects(db.plugin('backup').choose(typo, secondId), { code: 'INVALID_ARGUMENT' })
    assert.deepEqual(choicesOf(app), [])

    await app.follow(command)
    assert.equal(await orderAt(db), 'paid')
    assert.equal(await forkAt(db), undefined)
    assert.match(await db.plugin('prometheus').text(), /^concord_backup_forked\S* 0$/m)
    assert.deepEqual(
      readdirSync(join(app.cluster.dir, 'a')).filter((name) => name.startsWith('choose')),
      [],
    )
  })
}

test('a cluster that no backup knows is chosen on its own node, or with --force', async (t) => {
  const app = await application(t)
  assert.match((await app.concord(['backup', 'choose', app.firstId, '--yes'])).stderr, /would end no fork/)
  await app.empty(app.first)
  const stray = await app.start({ dir: await temporary(t) })
  await app.write(stray, 'stray')
  await stray.close()
  const db = await app.start()
  const command = commandIn(await until('it reports the fork', () => forkAt(db)))
  assert.match((await app.concord([...command, '--path', app.dir, '--yes'])).stderr, /add --force/)
  assert.match((await app.concord([...command, '--path', app.dir, '--force'])).stderr, /NOT_CONFIRMED/)
  writeFileSync(
    join(app.cluster.dir, 'concord.config.json'),
    JSON.stringify({ plugins: { backup: { dir: app.dir } } }),
  )
  await app.follow(command)
  assert.equal(await orderAt(db), 'stray')
  assert.equal(await forkAt(db), undefined)
})

test('a client that has not written to the data directory chooses only as an admin', async (t) => {
  const app = await application(t)
  const secondId = await app.forkDisk()
  const db = await app.start()
  await messageOf(db, /has forked/)
  const dataDir = join(app.cluster.dir, 'a')
  const choose = async (options: Record<string, string>, token?: string): Promise<unknown> => {
    const client = await connect(dataDir, { token })
    atEnd(t, () => client.close())
    const call = {
      arguments: { cluster: app.firstId },
      options: { over: secondId, ...options },
      signal: t.signal,
    }
    return (client as unknown as RemoteStore)[RUN_COMMAND]('backup choose', call)
  }
  const hash = createHash('sha256').update('secret').digest('hex')
  writeFileSync(join(dataDir, `choose-${hash}.tmp`), '')
  for (const options of [{}, { proof: hash }, { proof: 'identity' }, { preview: app.firstId }] as Record<
    string,
    string
  >[])
    await assert.rejects(choose(options), { code: 'UNAUTHORIZED' })
  assert.deepEqual(choicesOf(app), [])
  await choose({ proof: 'secret' })
  await assert.rejects(choose({ proof: 'secret' }), { code: 'UNAUTHORIZED' })

  await orderAt(db)
  const { token } = await db.tokens.create({
    name: 'app',
    grants: [{ prefix: '*', permissions: ['read', 'write'] }],
  })
  await assert.rejects(choose({}, token), { code: 'FORBIDDEN' })
  assert.equal(choicesOf(app).length, 1)
  await choose({}, TOKEN)
  assert.equal(choicesOf(app).length, 2)

  await app.follow(['backup', 'choose', secondId, '--over', app.firstId])
  await app.follow(commandIn(await until('it is reported as given up', () => forkAt(db))))
  assert.equal(await forkAt(db), undefined)
})

test('all members of a running cluster report a fork until it is ended, without a request to the backup destination', async (t) => {
  const start = async (nodes: number, seed: number) => {
    const place = memoryPlace()
    const cluster = await testCluster({
      nodes,
      seed,
      config: { plugins: { autopilot: true, backup: { place: () => place } } },
    })
    t.after(() => cluster.close())
    const { db } = await cluster.leader()
    await db.put('order', seed)
    await db.backup.create()
    return { place, cluster, db }
  }
  const stray = await start(1, 1)
  const { place, cluster, db } = await start(3, 2)
  const allReport = (value: number): Promise<unknown> =>
    cluster.until(() => cluster.nodes.every((node) => node.metric('concord_backup_forked') === value))
  // Until the members have done what follows their start.
  await cluster.advance(10_000)
  await allReport(0)
  for (const [name, bytes] of stray.place.files) place.files.set(name, bytes)
  await db.backup.cleanup()
  await allReport(1)

  const list = t.mock.method(place, 'list')
  await cluster.advance(120_000)
  for (const node of cluster.nodes) assert.match((await forkAt(node.db))!, /has forked/)
  assert.equal(list.mock.callCount(), 0)

  const other = cluster.nodes.find((node) => node.db !== db)!.db
  await cluster.settle(other.plugin('backup').choose((await db.status()).clusterId))
  await allReport(0)
  assert.equal(await forkAt(db), undefined)
})
