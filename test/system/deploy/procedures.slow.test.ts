// The commands of docs/deploy.md and docs/runbook.md, on nodes with the config and variables of concord.service, so with `auth`.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, readFile, rm, statfs, writeFile } from 'node:fs/promises'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import { connect } from '../../../runtime/index.ts'
import { BALLAST } from '../../../runtime/storage/file/layout.ts'
import { bin, cleanEnvironment, launch, startNode } from '../../support/cli/command.ts'
import { needs } from '../../support/features.ts'
import { canMount, mounted } from '../../support/mount.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { type Described, SECRETS, systemdNodes } from './described.ts'
import { assignments, read, settings } from './files.ts'
import { machines, type Started } from './started.ts'

const run = promisify(execFile)
const token = SECRETS['CONCORD_BOOTSTRAP_TOKEN']!
const PATIENT = { timeoutMs: 60_000 }

/** The first block of shell commands in the page that contains `text`. */
function blockWith(page: string, text: string): string {
  const blocks = [...read(`../${page}`).matchAll(/^```sh\n([^]*?)\n```$/gm)].map(([, block]) => block!)
  return blocks.find((block) => block.includes(text)) ?? assert.fail(`${page} has no block with ${text}`)
}

/** A cluster of the first nodes in concord.env. */
function firstNodes(count: number): Described[] {
  const nodes = systemdNodes().slice(0, count)
  const members = nodes[0]!.env['CONCORD_CLUSTER_MEMBERS']!.split(',').slice(0, count).join(',')
  return nodes.map((node) => ({ ...node, env: { ...node.env, CONCORD_CLUSTER_MEMBERS: members } }))
}

/** Stand-ins that do not change the user. Like the real `sudo`, this one drops Concord's variables unless it is told to keep them. */
const PROGRAMS = {
  sudo: `kept=; case $1 in --preserve-env=*) kept=$1; shift;; esac
    for name in $(env | grep -o '^CONCORD_[^=]*'); do case $kept, in *[=,]$name,*) ;; *) unset $name;; esac; done
    exec "$@"`,
  runuser: `[ "$1 $2 $3" = '-u ${settings('User')[0]} --' ] && shift 3 && exec "$@"`,
  concord: `CONCORD_TIMEOUT=60s exec '${process.execPath}' '${bin}' "$@"`,
}

/** Returns an administrator's shell on the machine of a node, with the function of deploy.md. `spare` stands for /mnt/spare. */
async function shellOn({ cwd, env }: Started, spare: string): Promise<(line: string) => Promise<string>> {
  await mkdir(join(cwd, 'bin'))
  for (const [name, script] of Object.entries(PROGRAMS))
    await writeFile(join(cwd, 'bin', name), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  const plugins = Object.keys(env).flatMap((name) =>
    name.startsWith('CONCORD_PLUGINS_') ? `${name}=${env[name]}` : [],
  )
  const filledIn = read('concord.env').replaceAll(/^(\w+)=.*/gm, (_, name: string) => `${name}=${env[name]}`)
  await writeFile(join(cwd, 'etc/concord.env'), `${filledIn}${plugins.join('\n')}`)
  await writeFile(join(cwd, 'token'), token)
  const variables = { PATH: `${cwd}/bin:${process.env['PATH']}`, CONCORD_TOKEN_FILE: join(cwd, 'token') }
  const definition = blockWith('deploy.md', '--bootstrap').replace(/\n.*$/, '')
  return async (line) => {
    const script = `${definition}\n${line}`
      .replaceAll('/opt/concord/node_modules/.bin', join(cwd, 'bin'))
      .replaceAll('/etc/concord', join(cwd, 'etc'))
      .replaceAll('/var/lib/concord', join(cwd, 'lib'))
      .replaceAll('/mnt/spare', spare)
    return (await run('/bin/sh', ['-ec', script], { cwd, env: cleanEnvironment(variables) })).stdout
  }
}

/** A client, once the node has created the first token. */
async function clientOf(t: TestContext, { running, cwd, env }: Started): ReturnType<typeof connect> {
  await running.ready
  const dir = env['CONCORD_DATA_DIR'] ?? join(cwd, 'lib/data')
  const db = await connect(dir, { token, lazy: true, ...PATIENT })
  atEnd(t, () => db.close())
  await db.get('any')
  return db
}

async function stop({ running }: Started, signal: NodeJS.Signals): Promise<void> {
  running.child.kill(signal)
  await running.ended
}

test('after a busy port for peers, the unit starts the node again', async (t) => {
  const other = createServer().listen(0, '127.0.0.1')
  atEnd(t, async () => void other.close())
  await once(other, 'listening')
  const start = await machines(t, await temporary(t), systemdNodes())
  const { port } = other.address() as AddressInfo
  const { running } = await start('n1', { CONCORD_CLUSTER_LISTEN: `127.0.0.1:${port}` })
  const { code, stderr } = await running.ended
  assert.match(stderr, /ADDRESS_IN_USE: cannot listen for peers/)
  assert.equal(code, 1)
  assert.ok(!settings('RestartPreventExitStatus')[0]!.split(' ').includes(String(code)))
})

test("a node starts with the runbook's settings for slow networks", async (t) => {
  const cwd = await temporary(t)
  const [, advice] = /`(raft: \{.*heartbeatMs.*?\})`/.exec(read('../runbook.md'))!
  await writeFile(join(cwd, 'concord.config.yaml'), advice!)
  await startNode(t, cwd)
})

test('the shell function for systemd', needs('a POSIX shell'), async (t) => {
  const spare = await temporary(t)
  const start = await machines(t, await temporary(t), firstNodes(2))
  const extra = { CONCORD_BOOTSTRAP_TOKEN: '', CONCORD_PLUGINS_COORDINATION: 'true' }
  const [node, other] = await Promise.all([start('n1', extra), start('n2', extra)])
  await Promise.all([node.running.ready, other.running.ready])
  const shell = await shellOn(node, spare)
  const block = blockWith('deploy.md', '--bootstrap')

  await t.test('has the variables of the unit', () => {
    assert.deepEqual(
      assignments(block.replaceAll(/^ +/gm, '')),
      assignments(settings('Environment').join('\n')),
    )
  })

  await t.test('creates the first token, and passes it on', async () => {
    const created = await shell(`unset CONCORD_TOKEN_FILE\n${block}`)
    await writeFile(join(node.cwd, 'token'), /sk_concord_[\w.-]+/.exec(created)![0])
    // The rate limit gives the store a slice, which a recovery needs the plugin for.
    await shell(`concord put 'a $key' hello; concord limit take calls 5 1h`)
  })

  await t.test('passes on CONCORD_TOKEN, and refuses variables that it would drop', async () => {
    for (const name of ['DATA_DIR', 'CONFIG', 'ENDPOINTS', 'STORAGE_POSTGRES_URL'])
      await assert.rejects(shell(`CONCORD_${name}=/mnt/spare/drill concord del 'a $key'`), {
        code: 2,
        stderr: new RegExp(`^CONCORD_${name}\\n.*--data`),
      })
    const line = `unset CONCORD_TOKEN_FILE; CONCORD_TOKEN=$(cat token) concord get 'a $key' --raw`
    assert.equal(await shell(line), 'hello')
  })

  await t.test('lets doctor examine the node', async () => {
    // Its exit code depends on the machine's disk, too.
    assert.match(await shell('concord doctor || true'), /n1: ready[^]*of 2 voters answer/)
  })

  await t.test('exports the keys of a node without a leader, as the runbook says', async (inner) => {
    await stop(other, 'SIGKILL')
    await until('the node refuses an export', async () =>
      (await shell('concord export --consistency eventual --timeout 1s 2>&1 || true')).includes('NOT_READY'),
    )
    for (const line of blockWith('runbook.md', 'rescue').split('\n')) {
      if (line.startsWith('concord start'))
        await launch(inner, line.replaceAll('/mnt/spare', spare).split(' ').slice(1), node).ready
      else if (line.startsWith('concord recover')) assert.doesNotMatch(await shell(`${line} 2>&1`), /aside/)
      else await shell(line)
    }
    assert.equal(await readFile(join(node.cwd, 'keys.jsonl'), 'utf8'), '{"key":"a $key","value":"hello"}\n')
  })

  await t.test('recovers the node', async () => {
    await stop(node, 'SIGKILL')
    await shell('concord recover --yes')
    const { running } = await start('n1', extra)
    await running.ready
    assert.equal(await shell(`concord get 'a $key' --raw`), 'hello')
  })
})

test(
  'a store that has outgrown its volume is exported and moved, as the runbook says',
  { skip: !canMount() && 'needs root and tmpfs' },
  async (t) => {
    const [volume, spare] = [await mounted(t, 512), await mounted(t, 512)]
    const start = await machines(t, volume.path, firstNodes(1))
    // Without the history of watches, which a node would delete to make room.
    const extra = { CONCORD_PLUGINS_EVENT_STREAM: 'false' }
    const first = await start('n1', extra)
    const shell = await shellOn(first, spare.path)
    const db = await clientOf(t, first)
    const value = 'x'.repeat(200_000)
    const keys = Array.from({ length: 40 }, (_, at) => `key/${at + 10}`)
    for (const key of keys) await db.put(key, value)

    // The state after such growth: the volume is full, and the space that was set aside for a snapshot is used up.
    await stop(first, 'SIGTERM')
    await rm(join(first.cwd, 'lib/data/snapshots', BALLAST), { force: true })
    const { blocks, bfree, bsize } = await statfs(volume.path)
    await run('mount', ['-o', `remount,size=${(blocks - bfree + 4) * bsize}`, volume.path])
    const stuck = await start('n1', extra)
    await stuck.running.ready
    for (const verb of ['del key/10', 'backup create', 'snapshot'])
      await assert.rejects(shell(`concord ${verb}`), /STORAGE_FULL/, verb)
    await assert.rejects(shell('concord doctor'), /checks failed: .*disk space/)

    const [save, halt, copy] = blockWith('runbook.md', '/mnt/spare/data').split('\n')
    await shell(save!)
    const saved = await readFile(join(spare.path, 'keys.jsonl'), 'utf8')
    assert.ok(saved === keys.map((key) => `${JSON.stringify({ key, value })}\n`).join(''))
    assert.match(halt!, /^sudo systemctl stop concord /)
    await stop(stuck, 'SIGTERM')
    await assert.rejects(shell('concord doctor'), /checks failed: .*disk/)
    await shell(copy!)

    const moved = await clientOf(
      t,
      await start('n1', { ...extra, CONCORD_DATA_DIR: join(spare.path, 'data') }),
    )
    for (const key of keys) assert.ok((await moved.get(key)) === value, key)
    await moved.delete(keys[0]!)
    await moved.put('again', value)
    await shell('concord snapshot --data /mnt/spare/data; concord backup create --data /mnt/spare/data')
  },
)
