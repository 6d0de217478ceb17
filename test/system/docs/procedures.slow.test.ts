/** Runs the procedures to which the FAQ leads, from their pages. Only addresses and placeholders differ. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import { project } from '../../engine/plugin-host/project.ts'
import { s3Server } from '../../plugins/backup/s3-server.ts'
import { cleanEnvironment, commands, type Running, startNode } from '../../support/cli/command.ts'
import { atEnd } from '../../support/node.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'

type Variables = Record<string, string>

/** The JavaScript block and the shell lines, without comments, between this heading and the next. */
function sectionOf(page: string, heading: string): { program: string; lines: string[] } {
  const text = readFileSync(new URL(`../../../docs/${page}`, import.meta.url), 'utf8')
    .split(/^#+ /m)
    .find((section) => section.startsWith(`${heading}\n`))
  assert.ok(text !== undefined, `${page} lacks "${heading}"`)
  const lines = [...text.matchAll(/^```sh\n([^]*?)\n```/gm)].flatMap(([, block]) => block!.split('\n'))
  return {
    program: /^```js\n([^]*?)^```/m.exec(text)?.[1] ?? '',
    lines: lines.map((line) => line.replace(/ +#.*/, '')),
  }
}

/** A project with its own variables and one node. Its methods take lines of a shell. */
function machine(t: TestContext, config: string, variables: Variables = {}) {
  const at = project()
  atEnd(t, async () => at[Symbol.dispose]())
  at.write('concord.config.mjs', config)
  const own: Variables = { CONCORD_OUTPUT: 'json', CONCORD_TIMEOUT_MS: '60000', ...variables }
  const run = commands(t, at.dir)
  let running: Running
  const parse = (line: string, command: string): { args: string[]; env: Variables } => {
    assert.ok(line.includes(command), line)
    const [before = '', after = ''] = line.split(command)
    const assigned = [...before.matchAll(/(\w+)=(\S+)/g)].map(([, name, value]) => [name!, value!] as const)
    return { args: after.match(/\S+/g) ?? [], env: { ...own, ...Object.fromEntries(assigned) } }
  }
  return {
    at,
    env: own,
    async start(line = 'npx --no-install concord-kv start'): Promise<void> {
      const { args, env } = parse(line, 'npx --no-install concord-kv start')
      running = await startNode(t, at.dir, args, env)
    },
    async stop(): Promise<void> {
      running.child.kill('SIGTERM')
      await running.ended
    },
    /** Returns the output; rejects with it unless the exit code is 0. */
    async concord(line: string): Promise<string> {
      const { args, env } = parse(line, 'npx --no-install concord-kv ')
      const { code, stdout, stderr } = await run(args, { env })
      assert.equal(code, 0, stdout + stderr)
      return stdout
    },
    async node(line: string): Promise<string> {
      const { args, env } = parse(line, 'node ')
      const options = { cwd: at.dir, env: cleanEnvironment(env), signal: t.signal }
      return (await promisify(execFile)(process.execPath, args, options)).stdout.trim()
    },
  }
}
type Machine = ReturnType<typeof machine>

const BOOTSTRAP = 'npx --no-install concord-kv token create --bootstrap'
const PUT = 'npx --no-install concord-kv put orders/1 paid'
const GET = 'npx --no-install concord-kv get orders/1'

/** Starts the node, and creates the first token and a key. */
async function startWithToken(on: Machine): Promise<{ id: string; token: string }> {
  await on.start()
  const first = JSON.parse(await on.concord(BOOTSTRAP)) as { id: string; token: string }
  on.env['CONCORD_TOKEN'] = first.token
  await on.concord(PUT)
  return first
}

/** Follows auth.md on the first machine, and checks the effect on all. */
async function replaceToken(all: readonly Machine[], lost: { id: string; token: string }): Promise<void> {
  const { program, lines } = sectionOf('auth.md', 'I lost the admin token')
  const [create, list, revoke] = lines
  const on = all[0]!
  delete on.env['CONCORD_TOKEN']
  await assert.rejects(on.concord(BOOTSTRAP), /CHANGE_REFUSED/)
  await on.stop()
  on.at.write('new-admin.mjs', program)
  const token = await on.node(create!)
  await on.start()
  for (const { env } of all) env['CONCORD_TOKEN'] = token
  assert.ok((await on.concord(list!)).includes(lost.id))
  await on.concord(revoke!.replace('LOST_ID', lost.id))
  for (const one of all) {
    assert.match(await one.concord(GET), /paid/)
    await assert.rejects(one.concord(`CONCORD_TOKEN=${lost.token} ${GET}`), /UNAUTHORIZED/)
  }
}

test('a lost admin token is replaced on a single node, even with shared and thread', async (t) => {
  const on = machine(t, 'export default { shared: true, thread: true, plugins: { auth: true } }')
  await replaceToken([on], await startWithToken(on))
})

test('one node grows to three, and a lost admin token is replaced on a member', async (t) => {
  const env = { CONCORD_PLUGINS_AUTH: 'true' }
  const addresses = (await freePorts(3)).map((port) => `127.0.0.1:${port}`)
  const all = addresses.map(() => machine(t, 'export default {}', env))
  const first = await startWithToken(all[0]!)
  await all[0]!.stop()

  const { lines } = sectionOf('cluster.md', 'From one node to three')
  const { program } = sectionOf('cluster.md', 'Clusters')
  const config = program.replaceAll(/10\.0\.0\.(\d):4100/g, (_, n: string) => addresses[Number(n) - 1]!)
  await Promise.all(
    all.map(async (one, n) => {
      one.at.write('concord.config.mjs', config)
      one.env['CONCORD_CLUSTER_SECRET'] = 'the same secret for all'
      one.env['CONCORD_TOKEN'] = first.token
      await one.start(lines[n])
    }),
  )
  await until(
    'there are three voters',
    async () => (await all[0]!.concord(lines[3]!)).match(/"voter"/g)?.length === 3,
  )
  for (const [n, one] of all.entries()) {
    one.env['CONCORD_NODE_ID'] = `n${n + 1}`
    assert.match(await one.concord(GET), /paid/)
  }
  await replaceToken(all, first)
})

test('the config for R2 writes a backup to a local imitation of S3, from which it is restored', async (t) => {
  const { program, lines } = sectionOf('backup.md', 'Backups to R2 or MinIO')
  const [, start, create, verify] = lines
  const s3 = await s3Server(t)
  const config = program.replace(/endpoint: '[^']+'/, `endpoint: '${s3.endpoint}'`)
  assert.notEqual(config, program)
  const on = machine(t, config, {
    AWS_ACCESS_KEY_ID: 'id',
    AWS_SECRET_ACCESS_KEY: 'secret',
    AWS_EC2_METADATA_DISABLED: 'true',
  })
  on.at.link('@aws-sdk')
  await on.start(start)
  await on.concord(PUT)
  const { name } = JSON.parse(await on.concord(create!)) as { name: string }
  assert.ok(s3.objects.has(`concord/${name}`))
  await on.concord(verify!.replace('NAME', name))
  await on.concord('npx --no-install concord-kv del orders/1')
  const [list, dryRun, restore] = sectionOf('backup.md', 'Restoring').lines.map((line) =>
    line.replace('NAME', name),
  )
  assert.ok((await on.concord(list!)).includes(name))
  await on.concord(dryRun!)
  await assert.rejects(on.concord(GET))
  await on.concord(`${restore} --yes`)
  assert.match(await on.concord(GET), /paid/)
})

test('the function for Vercel and Lambda tells a value, an absent key and a failure apart', async (t) => {
  const [port] = await freePorts(1)
  const on = machine(t, `export default { plugins: { auth: true, http: { port: ${port} } } }`, {
    STORE_URL: `http://127.0.0.1:${port}`,
  })
  const { token } = await startWithToken(on)
  on.at.write('store.mjs', sectionOf('choosing.md', 'Vercel, Heroku, Lambda').program)
  on.at.write(
    'app.mjs',
    "import { get } from './store.mjs'\nconsole.log(await get('orders/1'), await get('a&b'))",
  )
  assert.equal(await on.node(`STORE_TOKEN=${token} node app.mjs`), 'paid undefined')
  await assert.rejects(on.node('STORE_TOKEN=wrong node app.mjs'), /UNAUTHORIZED/)
})

test('the commands for a full disk show the free space, and take a snapshot', async (t) => {
  const [doctor, snapshot] = sectionOf('faq.md', 'The disk is full').lines
  const on = machine(t, 'export default {}')
  await on.start()
  await on.concord(PUT)
  // The exit code of doctor depends on the machine.
  assert.match(await on.concord(doctor!).catch(String), /disk space/)
  const snapshots = (): string[] => globSync('**/*.snap', { cwd: on.at.dir })
  const before = snapshots()
  await on.concord(snapshot!)
  assert.notDeepEqual(snapshots(), before)
})

test('an erased value is in no file of the node', async (t) => {
  const on = machine(t, "export default { plugins: { 'event-stream': true } }")
  const secret = 'a-password-stored-by-mistake'
  const isOnDisk = (): boolean =>
    globSync('data/**', { cwd: on.at.dir, withFileTypes: true }).some(
      (file) => file.isFile() && readFileSync(join(file.parentPath, file.name)).includes(secret),
    )
  await on.start()
  await on.concord(`npx --no-install concord-kv put config/password ${secret}`)
  await on.stop()
  assert.ok(isOnDisk())
  await on.start()
  on.at.write('erase.mjs', sectionOf('history.md', 'Erasing a value from the disks').program)
  await on.node('node erase.mjs')
  await on.stop()
  assert.ok(!isOnDisk())
})
