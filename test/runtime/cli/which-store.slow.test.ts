// A command acts on the store that its flags or its config name, and a destructive verb says which that is.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { realpath, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import type { Cli } from '../../../runtime/cli/cli.ts'
import { verbsOfPlugins } from '../../../runtime/cli/plugin-verbs.ts'
import { bin, cleanEnvironment, commands, launch, startNode } from '../../support/cli/command.ts'
import { fileNode, temporary } from '../../support/node.ts'

const ENTRY = new URL('../../../dist/runtime/index.js', import.meta.url).href

async function project(t: TestContext, config?: string): Promise<string> {
  const cwd = await realpath(await temporary(t))
  if (config !== undefined) await writeFile(join(cwd, 'concord.config.mjs'), config)
  return cwd
}

test('the node on ./data is used only if the config names it, or cannot be loaded', async (t) => {
  const cwd = await project(
    t,
    `console.log('reading the variables')
    setInterval(() => console.log('connected'), 50)
    if (process.env.MISSING === 'throws') throw new Error('SECRET is not set')
    if (process.env.MISSING === 'exits') process.exit(1)
    const timeoutMs = process.env.MISSING === 'invalid' ? NaN : 5000
    export default { timeoutMs, storage: { dir: process.env.STORE_DIR ?? './data' } }`,
  )
  await startNode(t, cwd)
  const run = (args: string[], env = {}) => launch(t, args, { cwd, env }).ended
  assert.equal((await run(['put', 'key', 'live'])).code, 0)
  const drill = await run(['put', 'key', 'drill'], { STORE_DIR: './drill' })
  assert.equal(drill.code, 5)
  assert.ok(drill.stderr.includes(join(cwd, 'drill')), drill.stderr)
  assert.equal((await run(['put', 'key', 'drill'], { STORE_DIR: './drill', MISSING: 'invalid' })).code, 2)
  for (const [MISSING, why] of Object.entries({
    invalid: /timeoutMs/,
    throws: /SECRET is not set/,
    exits: /process\.exit\(1\)/,
  })) {
    const { code, stdout, stderr } = await run(['get', 'key', '--raw', '--quiet'], { MISSING })
    assert.deepEqual({ code, stdout }, { code: 0, stdout: 'live' })
    assert.ok(stderr.includes(`runs on ${join(cwd, 'data')}, because the config cannot be loaded`), stderr)
    assert.match(stderr, why)
  }
  assert.equal((await run(['get', 'key', '--env', 'other'], { MISSING: 'throws' })).code, 2)
})

test('if the config throws, a verb that replaces or deletes in bulk needs --data or an answer', async (t) => {
  const cwd = await project(
    t,
    `if (!process.env.SECRET) throw new Error('SECRET is not set')
    export default { plugins: { backup: true, cache: true, query: true } }`,
  )
  await startNode(t, cwd, [], { SECRET: 'set' })
  const data = join(cwd, 'data')
  const run = commands(t, cwd)
  const value = async () => (await run(['get', 'key', '--raw'])).stdout
  await run(['put', 'key', 'old'])
  await writeFile(join(cwd, 'keys.jsonl'), (await run(['export'])).stdout)
  const { name } = JSON.parse((await run(['backup', 'create'])).stdout) as { name: string }
  await run(['put', 'key', 'live'])

  for (const line of [
    `backup restore ${name}`,
    `backup restore ${name} --force`,
    `backup restore data/backups/${name}`,
    'backup cleanup',
    'import keys.jsonl --overwrite',
    'del --prefix k',
    'delete-where k',
    'compact-history',
    'cache clear pages',
    'cache invalidate pages tag',
    'limit reset-prefix k',
    'audit cleanup',
    'audit prune 0',
    'plugin retire acme',
  ]) {
    for (const flags of [[], ['--yes']]) {
      const { code, stderr } = await run([...line.split(' '), ...flags])
      assert.equal(code, 2, `${line}: ${stderr}`)
      assert.match(stderr, /in bulk.*--data DIR/s, line)
    }
  }
  for (const line of [
    `backup restore ${name} --dry-run`,
    'backup cleanup --path data/backups --keep-count 1 --keep-days 0',
    'import keys.jsonl --overwrite --dry-run',
    'del --prefix k --dry-run',
    'delete-where k --dry-run',
    'indexes drop none --yes',
  ]) {
    const { code, stderr } = await run(line.split(' '))
    assert.equal(code, 0, `${line}: ${stderr}`)
  }
  assert.equal(await value(), 'live')

  await writeFile(join(cwd, 'terminal.cjs'), 'process.stdin.isTTY = process.stderr.isTTY = true')
  const answered = async (answer: string, ...args: string[]): Promise<string> => {
    const options = { cwd, env: cleanEnvironment() }
    const running = promisify(execFile)(process.execPath, ['-r', './terminal.cjs', bin, ...args], options)
    running.child.stdin!.end(`${answer}\n`)
    const { stderr } = await running.catch((error: { stderr: string }) => error)
    assert.ok(stderr.includes(`the store in ${data}: `), stderr)
    return value()
  }
  assert.equal(await answered('n', 'import', 'keys.jsonl', '--overwrite'), 'live')
  assert.equal(await answered('y', 'backup', 'restore', name), 'old')

  await run(['put', 'key', 'live'])
  assert.equal((await run(['backup', 'restore', name, '--yes', '--data', data])).code, 0)
  assert.equal(await value(), 'old')
})

test('every destructive verb names its store, in its question and under --yes', async (t) => {
  const cwd = await project(t)
  const db = await fileNode(t, cwd, { plugins: { backup: true } })
  await db.put('a', 1)
  const { name } = await db.backup.create()
  const run = commands(t, cwd)
  const store = `the store in ${join(cwd, 'data')}`
  const ofPlugins = (await verbsOfPlugins({} as Cli, 'built in'))
    // That verb asks only at a fork.
    .filter((verb) => verb.confirm !== undefined && verb.name !== 'backup choose')
    .map((verb) =>
      verb.name
        .split(' ')
        .concat((verb.arguments ?? []).map((one) => (one.name === 'max-bytes' ? '0' : name))),
    )
  assert.ok(ofPlugins.length >= 8)
  for (const args of [
    ['del', '--prefix', 'a'],
    ['member', 'remove', 'n2'],
    ['plugin', 'retire', 'acme'],
    ...ofPlugins,
  ]) {
    const asked = await run(args)
    assert.ok(asked.stderr.startsWith(`NOT_CONFIRMED: ${store}: `), asked.stderr)
    const confirmed = await run([...args, '--yes'])
    assert.ok(confirmed.stderr.startsWith(`Acting on ${store}\n`), confirmed.stderr)
  }
  assert.equal((await run(['backup', 'restore', name, '--force'])).stderr, `Acting on ${store}\n`)
  const remote = await run(['member', 'remove', 'n2', '--endpoint', 'http://me:secret@127.0.0.1:4000'])
  assert.match(remote.stderr, /^NOT_CONFIRMED: the store at http:\/\/\[secret]@127\.0\.0\.1:4000: /)
})

test('open() is refused if CONCORD_ENV names another mode than its own', async (t) => {
  const cwd = await project(
    t,
    'export default { thread: !!process.env.THREAD, storage: { dir: "data" }, env: { staging: {}, production: {} } }',
  )
  const script = `import(${JSON.stringify(ENTRY)}).then(({ open }) => open()).then((db) => db.close())`
  const logOf = async (variables: Record<string, string>) => {
    const env = cleanEnvironment({ CONCORD_ENV: 'staging', ...variables })
    return (await promisify(execFile)(process.execPath, ['-e', script], { cwd, env })).stderr
  }
  for (const THREAD of ['', '1'])
    await assert.rejects(logOf({ NODE_ENV: 'production', THREAD }), {
      stderr: /CONCORD_ENV: .*staging.*production/,
    })
  assert.doesNotMatch(await logOf({ NODE_ENV: 'staging' }), /CONCORD_ENV/)
  const validated = await commands(t, cwd)(['config', 'validate', '--env', 'production'], {
    env: { CONCORD_ENV: 'staging' },
  })
  assert.deepEqual(JSON.parse(validated.stdout).warnings, [])
})
