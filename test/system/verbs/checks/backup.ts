/** The verbs of the plugin `backup`. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { cpSync, readFileSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import type { Concord } from '../../../../runtime/index.ts'
import { startNode } from '../../../support/cli/command.ts'
import { localCluster } from '../../../support/local-cluster.ts'
import { fileNode, memoryNode } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'
import { family } from '../check.ts'
import { COUNT, LAST_KEY, USERS, assertStore, fill } from '../data.ts'
import { CONFIG_FILE, type Printed, type Project } from '../project.ts'

const plugins = { backup: true }
const { checks, withNode, withoutNode, bothWays, withOwnNodes } = family(plugins)
export { checks }

const BACKUPS = 'data/backups'
const FILE = './copy.backup'

/** Creates a backup on the node, copies it to `FILE`, and returns its name. */
async function backUp(project: Project): Promise<string> {
  const { name } = await (await project.node()).backup.create()
  cpSync(project.path(BACKUPS, name), project.path(FILE))
  return name
}

/** Cuts near the end, so that only a command that reads the whole file notices. */
const truncate = (project: Project, file: string): void =>
  project.write(file, readFileSync(project.path(file)).subarray(0, -1000))

/** Makes the store differ from its backups: by a new key, a changed one and a deleted one. */
async function changeKeys(project: Project): Promise<void> {
  const db = await project.node()
  const written = [
    { key: 'later', value: 1 },
    { key: 'user/00000', value: 2 },
  ]
  await db.putMany(written)
  await db.delete(LAST_KEY)
  project.expected = [...written, ...USERS.slice(1, -1)]
}

async function assertRestorable(project: Project, dir: string, name: string): Promise<void> {
  const db = await memoryNode(project.t, { plugins: { backup: { dir: project.path(dir) } } })
  await db.backup.restore({ name })
  await assertStore(db)
}

const assertSameBytes = (project: Project, file: string): void =>
  assert.ok(
    readFileSync(project.path(file)).equals(readFileSync(project.path(FILE))),
    `${file} differs from the backup`,
  )

withNode('backup create', 'saves all keys, on the node and in --path', async (project) => {
  await assertRestorable(project, BACKUPS, (await project.json()).name)
  await assertRestorable(project, 'elsewhere', (await project.json('--path', 'elsewhere')).name)
})

withoutNode('backup create', 'is refused', async (project) => {
  assert.match((await project.exitsWith(5)).stderr, /CANNOT_CONNECT/)
})

bothWays('backup list', 'lists all backups with their counts', async (project) => {
  const older = await backUp(project)
  const newer = await backUp(project)
  const listed: Printed[] = await project.json()
  assert.deepEqual(
    listed.map(({ name, keys }) => [name, keys]),
    [
      [newer, COUNT],
      [older, COUNT],
    ],
  )
})

bothWays('backup verify', 'counts all keys, by name and by file', async (project) => {
  for (const source of [await backUp(project), FILE]) {
    assert.partialDeepStrictEqual(await project.json(source), { isValid: true, keys: COUNT })
  }
})

bothWays('backup verify', 'fails for a truncated backup, by name and by file', async (project) => {
  const name = await backUp(project)
  truncate(project, join(BACKUPS, name))
  truncate(project, FILE)
  for (const source of [name, FILE]) {
    assert.equal(JSON.parse((await project.exitsWith(9, source)).stdout).isValid, false)
  }
})

bothWays('backup restore', 'undoes later changes', async (project) => {
  const name = await backUp(project)
  await changeKeys(project)
  await project.run(name, '--yes')
  project.expected = USERS
})

bothWays('backup restore', 'fills an empty store from a file', async (project) => {
  await backUp(project)
  await project.stopNode()
  rmSync(project.path('data'), { recursive: true })
  await project.run(FILE, '--yes')
})

bothWays('backup restore', 'only counts in a dry run', async (project) => {
  await backUp(project)
  await changeKeys(project)
  assert.partialDeepStrictEqual(await project.json(FILE, '--dry-run'), { added: 1, changed: 1, removed: 1 })
})

bothWays('backup restore', 'refuses a truncated file', async (project) => {
  await backUp(project)
  await changeKeys(project)
  truncate(project, FILE)
  const { code, stderr } = await (await project.start(FILE, '--yes')).ended
  assert.notEqual(code, 0)
  assert.match(stderr, /CORRUPTED/)
})

withOwnNodes(
  'backup restore',
  'fills the directory of the config while a node runs on ./data',
  async (project) => {
    await backUp(project)
    await changeKeys(project)
    await project.stopNode()
    rmSync(project.path(CONFIG_FILE))
    project.write(
      'concord.config.mjs',
      `export default { storage: { dir: process.env.STORE_DIR ?? './data' }, plugins: { backup: true } }`,
    )
    const live = await startNode(project.t, project.dir)
    project.env['STORE_DIR'] = './drill/data'
    await project.run(FILE, '--yes')
    live.child.kill('SIGTERM')
    await live.ended
    await assertStore(await project.node(), project.expected)
    await assertStore(await fileNode(project.t, project.path('drill'), { plugins }))
  },
)

async function checkCleanup(project: Project, ...where: string[]): Promise<void> {
  await backUp(project)
  const newest = await backUp(project)
  await project.run('--keep-count', '1', '--keep-days', '0', '--yes', ...where)
  assert.deepEqual(
    readdirSync(project.path(BACKUPS)).filter((name) => name.endsWith('.backup')),
    [newest],
  )
}

withNode('backup cleanup', 'keeps only the newest backup', checkCleanup)
bothWays('backup cleanup', 'keeps only the newest backup in --path', (project) =>
  checkCleanup(project, '--path', BACKUPS),
)

/** Like `backUp`, for a file that is sent in several parts of 256 KiB. */
async function backUpLarge(project: Project): Promise<string> {
  const db = await project.node()
  await db.put('noise', randomBytes(600_000))
  const name = await backUp(project)
  await db.delete('noise')
  return name
}

withNode('backup download', 'copies every byte', async (project) => {
  await project.run(await backUpLarge(project), 'downloaded.backup')
  assertSameBytes(project, 'downloaded.backup')
})

withNode('backup upload', 'copies every byte', async (project) => {
  await backUpLarge(project)
  await project.run(FILE, 'uploaded.backup')
  assertSameBytes(project, join(BACKUPS, 'uploaded.backup'))
})

interface Fork {
  /** The id of the cluster that has all keys. The other one has the newer backup. */
  readonly chosen: string
  /** Starts an empty node that finds the backups of both. */
  readonly start: () => Promise<Concord>
}

/** Leaves the backups of two clusters of one name in `forked`. */
async function fork(project: Project): Promise<Fork> {
  const start = async (dir = 'forked'): Promise<Concord> => {
    const cluster = await localCluster(project.t, ['n1'], {
      plugins: { autopilot: true, backup: { dir: project.path(dir) } },
    })
    project.env['CONCORD_DATA_DIR'] = join(cluster.dir, 'n1')
    return cluster.start('n1')
  }
  const runCluster = async (dir: string, write: (db: Concord) => Promise<unknown>): Promise<string> => {
    const db = await start(dir)
    await db.ready()
    await write(db)
    await db.backup.create()
    const { clusterId } = await db.status()
    await db.close()
    return clusterId
  }
  const chosen = await runCluster('forked', fill)
  await runCluster('other', (db) => db.put('given-up', true))
  cpSync(project.path('other'), project.path('forked'), { recursive: true, force: false })
  return { chosen, start }
}

withoutNode('backup choose', 'decides what the next cluster restores', async (project) => {
  const { chosen, start } = await fork(project)
  await project.run(chosen, '--path', 'forked', '--yes')
  const db = await start()
  await until('the node is ready', async () => (await db.status()).ready)
  await assertStore(db)
})

withOwnNodes('backup choose', 'decides what a waiting node restores', async (project) => {
  const { chosen, start } = await fork(project)
  const db = await start()
  await until('the node reports the fork', async () => (await db.status()).waitsFor?.includes('has forked'))
  // Without a config, the command asks the node.
  rmSync(project.path(CONFIG_FILE))
  await project.run(chosen, '--yes')
  await until('the node is ready', async () => (await db.status()).ready)
  await assertStore(db)
})
