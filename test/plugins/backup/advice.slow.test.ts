// Does what a waiting node says, with `auth` and a config in code. Commands, options and file names come from its message.
import assert from 'node:assert/strict'
import { existsSync, readFileSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { commands } from '../../support/cli/command.ts'
import { rolesOf } from '../../support/local-cluster.ts'
import { temporary } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { until } from '../../support/until.ts'
import { withHeader } from './edit-backup.ts'
import { memoryPlace } from './memory-place.ts'
import {
  AS_ADMIN,
  AUTH,
  type Application,
  applicationOf,
  commandIn,
  messageOf,
  optionIn,
  orderAt,
  printed,
} from './operator.ts'

holdTimeDuringRealWork()

interface Wait {
  /** Default: only `a`. */
  readonly names?: readonly string[]
  /** Stops all instances, and leaves what makes the next one wait. */
  cause(app: Application): Promise<unknown>
  readonly message: RegExp
  readonly remedies: Readonly<Record<string, Remedy>>
}
type Remedy = (app: Application, db: Concord, message: string) => Promise<void>

const runCommand =
  (order: string): Remedy =>
  async (app, db, message) => {
    assert.match(message, /add --data with its data directory/)
    await app.follow(commandIn(message))
    assert.equal(await orderAt(db), order)
  }

const emptyDirectory =
  (order: string): Remedy =>
  async (app, db, message) => {
    assert.match(message, /move (?:its|this node's) data directory aside/)
    await app.empty(db)
    assert.equal(await orderAt(await app.start()), order)
  }

/** Also removes the option again, with a backup destination that works. */
const setOption =
  (order: string | undefined): Remedy =>
  async (app, db, message) => {
    await db.close()
    const next = await app.start(optionIn(message))
    assert.equal(await orderAt(next), order)
    await app.write(next, 'sent')
    await next.close()
    if (existsSync(`${app.dir}-away`)) mendDestination(app)
    assert.equal(await orderAt(await app.start()), 'sent')
  }

const restoreByHand: Remedy = async (app, db, message) => {
  await db.close()
  const next = await app.start(optionIn(message))
  assert.equal(await orderAt(next), undefined)
  await app.follow(commandIn(message), AS_ADMIN)
  assert.equal(await orderAt(next), 'open')
}

function breakDestination({ dir }: Application): void {
  renameSync(dir, `${dir}-away`)
  writeFileSync(dir, '')
}

function mendDestination({ dir }: Application): void {
  rmSync(dir)
  renameSync(`${dir}-away`, dir)
}

async function loseDisk(app: Application): Promise<void> {
  await app.kill(app.first)
  app.cluster.wipe('a')
}

const WAITS: Readonly<Record<string, Wait>> = {
  'a fork of the backups': {
    cause: (app) => app.forkBackups(),
    message: /has forked: there are writes/,
    remedies: {
      'the command': runCommand('cancelled'),
      'the same with the other id, and a token': async (app, db, message) => {
        await app.follow(commandIn(message).with(2, printed(message, /the same with ([\w-]+)/)), AS_ADMIN)
        assert.equal(await orderAt(db), 'paid')
      },
      'the option': setOption(undefined),
    },
  },
  'a disk beside a later cluster': {
    cause: (app) => app.forkDisk(),
    message: /has forked: this node has/,
    remedies: { 'the command': runCommand('paid'), 'an empty directory': emptyDirectory('cancelled') },
  },
  'a chosen cluster without a backup': {
    async cause(app) {
      const secondId = await app.forkDisk()
      app.remove((name) => name === app.backup)
      await app.follow(['backup', 'choose', app.firstId, '--over', secondId, '--path', app.dir])
      app.cluster.wipe('a')
    },
    message: /which has no backup\. Start its instances with their data, and make one/,
    remedies: {
      'the command': runCommand('cancelled'),
      'its instances': async (app, db) => {
        await db.close()
        app.putBack('killed')
        const back = await app.start()
        assert.equal(await orderAt(back), 'paid')
        await back.backup.create()
        await app.empty(back)
        assert.equal(await orderAt(await app.start()), 'paid')
      },
    },
  },
  'a missing last backup': {
    async cause(app) {
      await app.write(app.first, 'paid')
      await app.empty(app.first)
      const last = readdirSync(app.dir).find((name) => name.endsWith('.backup') && name !== app.backup)!
      renameSync(join(app.dir, last), join(app.cluster.dir, last))
    },
    message: /Put that backup back/,
    remedies: {
      'that backup': async (app, db, message) => {
        const name = printed(message, /a later backup, (\S+),/)
        renameSync(join(app.cluster.dir, name), join(app.dir, name))
        assert.equal(await orderAt(db), 'paid')
      },
      'deleting the files': async (app, db, message) => {
        for (const name of printed(message, /delete (.+) to accept/).split(', ')) rmSync(join(app.dir, name))
        assert.equal(await orderAt(db), 'open')
      },
    },
  },
  'only damaged backups': {
    async cause(app) {
      await loseDisk(app)
      writeFileSync(join(app.dir, app.backup), 'damaged')
    },
    message: /only damaged backups/,
    remedies: { 'the option': setOption(undefined) },
  },
  'only an uploaded backup': {
    async cause(app) {
      renameSync(join(app.dir, app.backup), join(app.cluster.dir, app.backup))
      app.remove(() => true)
      await app.follow(['backup', 'upload', app.backup], AS_ADMIN)
      renameSync(join(app.cluster.dir, app.backup), join(app.cluster.dir, 'uploaded'))
      await loseDisk(app)
    },
    message: /was uploaded/,
    remedies: { 'the option and the command': restoreByHand },
  },
  'a backup that does not name its cluster': {
    async cause(app) {
      await loseDisk(app)
      const path = join(app.dir, app.backup)
      writeFileSync(
        path,
        withHeader(readFileSync(path), (header) => ({ ...header, clusterName: undefined })),
      )
    },
    message: /does not name its cluster/,
    remedies: { 'the option and the command': restoreByHand },
  },
  'a founder whose backup destination fails': {
    cause: (app) => loseDisk(app).then(() => breakDestination(app)),
    message: /To start empty on purpose/,
    remedies: { 'the option': setOption(undefined) },
  },
  'a killed voter whose backup destination fails': {
    cause: (app) => app.kill(app.first).then(() => breakDestination(app)),
    message: /to show that its data is current/,
    remedies: { 'the option': setOption('open') },
  },
  'a last voter whose backup destination fails': {
    cause: (app) => app.first.close().then(() => breakDestination(app)),
    message: /to record that this last voter continues/,
    remedies: { 'the option': setOption('open') },
  },
  'an older copy of the disk': {
    async cause(app) {
      app.cluster.copy('a', 'older')
      await app.write(app.first, 'paid')
      await app.first.backup.create()
      await app.kill(app.first)
      app.putBack('older')
    },
    message: /data is older than/,
    remedies: { 'an empty directory': emptyDirectory('paid') },
  },
  'a lost majority': {
    names: ['a', 'b', 'c'],
    async cause(app) {
      await until('three vote', async () => (await rolesOf(app.first))['voters']!.length === 3)
      await app.write(app.first, 'paid')
      await app.kill(...app.all)
      for (const name of ['b', 'c']) app.cluster.wipe(name)
    },
    message: /a majority of the voters.*stop all instances/,
    remedies: {
      'new instances': async (app, db) => {
        await app.empty(db)
        const [next] = await Promise.all(['a', 'b', 'c'].map((name) => app.start({}, name)))
        assert.equal(await orderAt(next!), 'open')
      },
      'the command': async (app, db, message) => {
        await db.close()
        // Without a config file it cannot ask the other members, and says so.
        const { stderr } = await app.concord(commandIn(message))
        await app.follow([...commandIn(message), printed(stderr, /add (--\w+) only when/)])
        assert.equal(await orderAt(await app.start()), 'paid')
      },
    },
  },
}

// Side by side, because the nodes mostly sleep between their attempts.
test('a waiting node goes on after each remedy that it names', { concurrency: 6 }, async (t) => {
  const run = commands(t, await temporary(t))
  await Promise.all(
    Object.entries(WAITS).flatMap(([title, wait]) =>
      Object.entries(wait.remedies).map(([name, remedy]) =>
        t.test(`${title}: ${name}`, async (inner) => {
          const app = await applicationOf(inner, run, wait.names)
          await wait.cause(app)
          const db = await app.start()
          await remedy(app, db, await messageOf(db, wait.message))
        }),
      ),
    ),
  )
})

for (const remedy of ['move its data directory aside', 'stop all instances of that cluster']) {
  test(`a node that finds another cluster in DNS goes on after "${remedy}"`, async (t) => {
    const place = memoryPlace()
    const plugins = { autopilot: true, auth: AUTH, backup: { place: () => place } }
    const cluster = await testCluster({ nodes: 0, discovery: { expect: 1 }, config: { plugins } })
    t.after(() => cluster.close())
    const { db: first } = await cluster.start('a')
    await first.ready()
    await first.put('order', 'open')
    await first.backup.create()
    await first.put('order', 'paid')
    cluster.crash('a')
    await (await cluster.start('second')).db.ready()
    let { db } = await cluster.start('a')
    await cluster.until(async () => (await db.status()).waitsFor?.includes(remedy) === true)
    const isEmptied = remedy.startsWith('move')
    await cluster.stop(isEmptied ? 'a' : 'second')
    cluster.remove(isEmptied ? 'a' : 'second')
    if (isEmptied) ({ db } = await cluster.start('a'))
    await db.ready()
    assert.equal(await db.get('order'), isEmptied ? 'open' : 'paid')
  })
}
