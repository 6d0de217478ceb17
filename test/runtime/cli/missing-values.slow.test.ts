// What a script's unset variable leaves on the command line, with or without quotes, never widens a command.

import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'
import { commands, launch, type Ran } from '../../support/cli/command.ts'
import { fileNode, temporary } from '../../support/node.ts'

/** Splits a line into words, in which `''` is an empty one. */
const words = (line: string): string[] => line.split(' ').map((word) => (word === "''" ? '' : word))

function assertRefused({ code, stderr }: Ran, message: string): void {
  assert.ok(stderr.includes(message), `${message}: ${stderr}`)
  assert.equal(code, 2, message)
}

test('a flag does not take the next flag as its value', async (t) => {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd, { plugins: { query: true } })
  await db.put('a-old', 1)
  const run = commands(t, cwd)
  for (const [line, message] of [
    ['del a-old --env --dry-run', '--env: found the flag --dry-run'],
    ['del a-old --env --dryrun', '--env: found the flag --dryrun'],
    ['del a-old -yo --dry-run', '-o: found the flag --dry-run'],
    ['put a-old 2 --request-id --if-absent', '--request-id: found the flag --if-absent'],
    ['put a-old --request-id -q 2 3', '--request-id: found the flag -q'],
    ['del --env -- a-old', '--env: found the flag --,'],
    ['delete-where a --yes --suffix --dry-run', '--suffix: found the flag --dry-run'],
    ['delete-where a --yes --config --dry-run', '--config: found the flag --dry-run'],
  ] as const)
    assertRefused(await run(words(line)), message)
  assert.equal(await db.get('a-old'), 1)

  assert.equal((await run(words('count --suffix=-old'))).stdout, '1\n')
  assert.equal((await run(words('count --suffix -tmp'))).stdout, '0\n')
  assert.equal((await run(words('put n -5 --request-id -1'))).code, 0)
  assert.equal((await run(words('put -- --env --raw'))).code, 0)
  assert.deepEqual(await db.getMany(['n', '--env']), [-5, '--raw'])
})

test('an empty flag or argument is refused, unless it is a value or only lists', async (t) => {
  const cwd = await temporary(t)
  const plugins = { query: true, coordination: true, 'audit-log': true, backup: true, http: { port: 0 } }
  const db = await fileNode(t, cwd, { plugins })
  await db.put('a', 1)
  const run = commands(t, cwd)
  for (const flag of ['--env', '--data', '--endpoint', '--config', '--cacert', '--token-file', '--guard'])
    assertRefused(await run(['del', 'a', flag, '']), `${flag}: found ""`)
  for (const [line, name] of [
    ['del a --env=', '--env'],
    ["del --prefix '' --yes", 'KEY'],
    ["del a ''", 'KEY'],
    ["put a 2 --request-id ''", '--request-id'],
    ["leader transfer ''", 'NAME'],
    ["fsck ''", 'DIR'],
    ["delete-where '' --suffix a --yes", 'prefix'],
    ["delete-where a --contains '' --yes", '--contains'],
    ["query --suffix ''", '--suffix'],
    ["limit reset-prefix '' --yes", 'prefix'],
    ["audit search --user ''", '--user'],
    ["backup cleanup --path ''", '--path'],
  ] as const)
    assertRefused(await run(words(line)), `${name}: found ""`)
  assert.equal(await db.get('a'), 1)

  for (const line of [
    "put b ''",
    "list ''",
    "export ''",
    "query ''",
    "locks list --prefix ''",
    'limit reset-prefix --all --yes',
    'audit search',
    'audit verify',
    'backup cleanup',
  ]) {
    const { code, stderr } = await run(words(line))
    assert.equal(code, 0, `${line}: ${stderr}`)
  }
  assert.equal(await db.get('b'), '')
  // With `--endpoint`, the node passes the flags on to its operations, which refuse a filter that is undefined.
  for (const verb of ['search', 'tail', 'export', 'verify']) {
    const { code, stderr } = await run(['audit', verb, '--endpoint', db.plugin('http').url!])
    assert.equal(code, 0, `${verb}: ${stderr}`)
  }
})

test('del deletes every key only with --all', async (t) => {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd)
  await db.putMany(['a', 'b'].map((key) => ({ key, value: 1 })))
  const run = commands(t, cwd)
  for (const [line, message] of [
    ['del --prefix --yes', "missing required argument 'KEY'"],
    ['del --prefix --all --yes', "cannot be used with option '--prefix'"],
    ['del a --all --yes', '--all takes no key'],
    ['del --all --yes --if-revision 1', '--if-revision'],
    ['del --all --yes --request-id 1', '--all deletes in several'],
    ['del --all', 'delete all keys (2)?'],
  ] as const)
    assertRefused(await run(words(line)), message)
  assert.equal((await run(words('del --all --dry-run'))).stdout, '["a","b"]\n')
  assert.equal(JSON.parse((await run(words('del --all --yes'))).stdout).deleted, 2)
})

test('an empty variable does not select another store or token', async (t) => {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd, { plugins: { http: { port: 0 } } })
  await writeFile(join(cwd, 'concord.config.json'), '{}')
  await db.put('a', 1)
  const run = commands(t, cwd)
  for (const name of ['ENDPOINTS', 'DATA_DIR', 'CONFIG', 'ENV', 'TOKEN', 'TOKEN_FILE']) {
    const env = { [`CONCORD_${name}`]: '' }
    for (const line of ['del a', 'audit prune 1 --yes'])
      assertRefused(await run(words(line), { env }), `CONCORD_${name}: found ""`)
    assert.equal((await run(['version'], { env })).code, 0)
  }
  const remote = ['get', 'a', '--endpoint', db.plugin('http').url!]
  assertRefused(await run(remote, { env: { CONCORD_CACERT: '' } }), 'CONCORD_CACERT: found ""')
  const env = { CONCORD_ENDPOINTS: '', CONCORD_DATA_DIR: '' }
  assert.equal((await run(remote, { env })).stdout, '1\n')
  assert.equal((await run(words('get a --data data'), { env })).stdout, '1\n')
})

test('a program under a lock inherits no empty variable', async (t) => {
  const cwd = await temporary(t)
  await fileNode(t, cwd, { plugins: { coordination: true } })
  await writeFile(join(cwd, 'token'), 'secret')
  const script = 'console.log(process.env.CONCORD_ENDPOINTS, process.env.CONCORD_TOKEN)'
  const line = [...words('lock job --data data --token-file token --'), process.execPath, '-e', script]
  const env = { CONCORD_ENDPOINTS: '', CONCORD_TOKEN: 'other' }
  assert.equal((await launch(t, line, { cwd, env }).ended).stdout, 'undefined undefined\n')
})

test('a grant on all keys is written with a star', async (t) => {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd, { plugins: { auth: { embedded: 'trusted' } } })
  const { id, token } = await db.plugin('auth').bootstrap()
  const run = (line: readonly string[]) => commands(t, cwd)(line, { env: { CONCORD_TOKEN: token } })
  for (const line of ['token create app --grant', 'role create app', `token grant ${id}`]) {
    assertRefused(await run([...words(line), 'read,write:']), '"read:*" is on all keys')
    assertRefused(await run([...words(line), 'read: write:a/']), '"read:*" is on all keys')
    assertRefused(await run([...words(line), '']), 'found ""')
  }
  assert.equal((await run(['role', 'create', 'app', 'read:* write:a/'])).code, 0)
  assert.deepEqual((await db.roles.list()).at(-1)!.grants, [
    { prefix: '*', permissions: ['read'] },
    { prefix: 'a/', permissions: ['write'] },
  ])
  assert.equal(JSON.parse((await run(['role', 'list'])).stdout).at(-1).grants, 'read:* write:a/')
})

const text = { type: 'string', summary: 'a text' } as const

const notes = definePlugin({
  name: 'notes',
  version: '1.0.0',
  apiVersion: 1,
  setup() {},
  commands: [
    {
      name: 'notes echo',
      summary: 'print the flags',
      options: { owner: text, remark: { ...text, allowEmpty: true } },
      run: ({ options }) => options,
    },
  ],
  operations: (operation) => ({
    'notes.purge': operation({
      summary: 'print the input',
      access: 'public',
      effect: 'write',
      touches: () => [],
      input: {
        prefix: { type: 'string', optional: true },
        owner: { type: 'string', optional: true, strict: true },
        remark: { type: 'string', optional: true },
      },
      run: (_call, input) => input,
    }),
  }),
})

test("the declarations of a plugin say which of its verbs' flags may be empty", async (t) => {
  const cwd = await temporary(t)
  await fileNode(t, cwd, { use: [notes], plugins: { notes: true } } as Config)
  const run = commands(t, cwd)
  assertRefused(await run(words("notes purge --prefix ''")), '--prefix: found ""')
  for (const verb of ['echo', 'purge']) {
    assertRefused(await run(words(`notes ${verb} --owner ''`)), '--owner: found ""')
    assertRefused(await run(words(`notes ${verb} --remark --owner=ada`)), '--remark: found the flag')
    assert.equal((await run(words(`notes ${verb} --remark ''`))).stdout, '{"remark":""}\n')
  }
})
