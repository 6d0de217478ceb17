// What the command line makes of its flags: repeated ones, and those that plugins declare.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { commands, type Run } from '../../support/cli/command.ts'
import { fileNode, temporary } from '../../support/node.ts'

const repeated = (flag: string, ...values: readonly unknown[]): string[] =>
  values.flatMap((value) => [flag, typeof value === 'string' ? value : JSON.stringify(value)])

async function resultOf(run: Run, args: readonly string[], env: Record<string, string> = {}) {
  const { code, stdout, stderr } = await run(args, { env })
  assert.equal(code, 0, stderr)
  return JSON.parse(stdout)
}

test('repeated conditions must all hold, or the deletion is refused', async (t) => {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd, { plugins: { query: true } })
  const run = commands(t, cwd)
  await db.putMany([1, 2, 3, 4].map((n) => ({ key: `n/${n}`, value: { n } })))
  const where = repeated('--where', { path: 'n', gt: 1 }, { path: 'n', ne: 3 }, { path: 'n', lt: 4 })
  assert.equal(await resultOf(run, ['count', 'n/', ...where]), 1)

  for (const [flags, message] of [
    [repeated('--where', 'n > 1', { path: 'n', lt: 4 }), /where\.and\[0\]: found "n > 1"/],
    [repeated('--suffix', '1', '2'), /^USAGE: --suffix: found "1" and "2", expected only one/],
    [repeated('--glob', 'n/1', 'n/*'), /^USAGE: --glob: /],
    [repeated('--range', 'n/1,n/2', 'n/2,n/4'), /range: .*expected two keys/],
  ] as const) {
    const { code, stderr } = await run(['delete-where', 'n/', ...flags, '--yes'])
    assert.match(stderr, message)
    assert.equal(code, 2)
  }
  await resultOf(run, ['delete-where', 'n/', ...where, ...repeated('--limit', 0, 9), '--yes'])
  assert.deepEqual(await resultOf(run, ['list', '--keys-only']), ['n/1', 'n/3', 'n/4'])
})

test('a JSON list whose quotes the shell has removed is refused, and keys may still have brackets', async (t) => {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd, { plugins: { query: true } })
  const run = commands(t, cwd)
  await db.putMany(['[a]', 'orders/1', 'user/1', 'user/7'].map((key) => ({ key, value: 1 })))
  for (const flags of [['--range', '[user/1,user/5]'], repeated('--range', '[user/1,user/5]', 'a,b')]) {
    const { code, stderr } = await run(['delete-where', ...flags, '--yes'])
    assert.match(stderr, /range: found "\[user\/1,user\/5\]", expected .*JSON/)
    assert.equal(code, 2)
  }
  assert.equal(await resultOf(run, ['count', '--range', '[a],[b]']), 1)
  assert.equal(await resultOf(run, ['count', '--range', '["[user/1","user/5]"]']), 2)
  assert.equal(await db.count(), 4)
})

test('repeated guards must all hold', async (t) => {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd)
  const run = commands(t, cwd)
  const guardOf = async (key: string) => `${(await db.put(key, 1)).revision}:${key}`
  const [lost, held, other] = [await guardOf('lost'), await guardOf('held'), await guardOf('other')]
  await db.delete('lost')
  const input = '{"success":[{"op":"put","key":"a","value":2}]}'
  for (const verb of ['put a 1', 'touch a --ttl 1h', 'txn', 'del a --dry-run', 'del a']) {
    const guarded = (...guards: string[]) =>
      run([...verb.split(' '), ...repeated('--guard', ...guards)], { input })
    assert.match((await guarded(lost, held)).stderr, /^GUARD_FAILED/, verb)
    assert.match((await guarded(held, lost)).stderr, /^GUARD_FAILED/, verb)
    assert.equal((await guarded(held, other)).code, 0, verb)
  }
})

test('repeated roles and grants add up', async (t) => {
  const cwd = await temporary(t)
  await fileNode(t, cwd, { plugins: { auth: true } })
  const run = commands(t, cwd)
  const env = { CONCORD_TOKEN: (await resultOf(run, ['token', 'create', '--bootstrap'])).token }
  for (const role of ['a', 'b', 'c']) await resultOf(run, ['role', 'create', role], env)
  const flags = [...repeated('--role', 'a,b', 'c'), ...repeated('--grant', 'read,write:x/', 'read:y/')]
  const { id } = await resultOf(run, ['token', 'create', 'app', ...flags], env)
  const tokens: { id: string }[] = await resultOf(run, ['token', 'list'], env)
  assert.partialDeepStrictEqual(
    tokens.find((token) => token.id === id),
    { roles: ['a', 'b', 'c'], grants: 'read,write:x/ read:y/' },
  )
  // The second value is no grant, and must not become a part of the prefix `users`.
  const { stderr } = await run(['token', 'create', 'odd', ...repeated('--grant', 'read:users', 'orders')], {
    env,
  })
  assert.match(stderr, /^INVALID_ARGUMENT: grant: found "orders"/)
})

/** Returns a function that gives the input which a plugin's operation gets for some flags. */
async function echoing(t: TestContext): Promise<(...flags: string[]) => Promise<unknown>> {
  const acme = definePlugin({
    name: 'acme',
    version: '1.0.0',
    apiVersion: 1,
    setup: () => ({}),
    operations: (operation) => ({
      'acme.echo': operation({
        summary: 'return the input',
        input: {
          tags: { type: 'array', items: { type: 'string' }, optional: true },
          steps: { type: 'value', schema: { type: 'array' }, optional: true },
          labels: { type: 'value', schema: { type: 'object', additionalProperties: {} }, optional: true },
          note: { type: 'value', optional: true },
          noBackup: { type: 'boolean', optional: true },
          noProxy: { type: 'string', optional: true },
        },
        access: 'store',
        effect: 'read',
        run: (_, input) => Object.fromEntries(Object.entries(input).filter(([, one]) => one !== undefined)),
      }),
    }),
  })
  const cwd = await temporary(t)
  await fileNode(t, cwd, { use: [acme], plugins: { acme: true } as never })
  const run = commands(t, cwd)
  return (...flags) => resultOf(run, ['acme', 'echo', ...flags])
}

test("a plugin's lists and maps add up, and the last single value wins", async (t) => {
  const echo = await echoing(t)
  const input = await echo(
    ...repeated('--tags', 'a,b', ['c,d'], 'e'),
    ...repeated('--steps', [1], [{ to: 2 }]),
    ...repeated('--labels', { a: 1, b: 1 }, { b: 2 }),
    ...repeated('--note', { a: 1 }, { b: 2 }),
  )
  assert.deepEqual(input, {
    tags: ['a', 'b', 'c,d', 'e'],
    steps: [1, { to: 2 }],
    labels: { a: 1, b: 2 },
    note: { b: 2 },
  })
})

test("a plugin's flag that begins with no- means what it says", async (t) => {
  const echo = await echoing(t)
  assert.deepEqual(await echo(), {})
  assert.deepEqual(await echo('--no-backup', '--no-proxy', 'a'), { noBackup: true, noProxy: 'a' })
})

test('publish refuses the JSON that put refuses, and a regular expression stays text', async (t) => {
  const cwd = await temporary(t)
  await fileNode(t, cwd, { plugins: { 'event-stream': true, query: true } })
  const run = commands(t, cwd)
  const digits = '12345678901234567890'
  for (const verb of ['put', 'publish']) {
    const { code, stderr } = await run([verb, 'orders', `{"id":${digits}}`])
    assert.match(stderr, /^INVALID_VALUE: a number of 20 digits/, verb)
    assert.equal(code, 2)
    await resultOf(run, [verb, 'orders', '{not JSON'])
  }
  assert.equal(await resultOf(run, ['count', '--regex', digits]), 0)
})

test('stdin is not both the token and the data', async (t) => {
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd)
  const run = commands(t, cwd)
  for (const verb of ['put a -', 'txn', 'import -']) {
    const { code, stderr } = await run([...verb.split(' '), '--token-stdin'], { input: 'secret' })
    assert.match(stderr, /^USAGE: --token-stdin: this verb reads its data from stdin/, verb)
    assert.equal(code, 2)
  }
  assert.equal(await db.get('a'), undefined)
})
