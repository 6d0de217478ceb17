import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { type Concord, open } from 'concord-kv'
import { pluginConformance, testCluster } from 'concord-kv/testing'
import { z } from 'zod'
import { type Options, type Schema, schemas } from '../src/index.ts'

const v1 = z.object({ name: z.string(), since: z.date().optional() })
const v2 = v1.extend({ tags: z.array(z.string()) })
const upToThree: Schema = {
  '~standard': {
    validate: (value) =>
      typeof value === 'number' && value <= 3 ? {} : { issues: [{ message: 'expected at most 3' }] },
  },
}
const ada = { name: 'Ada', since: new Date(0) }
const refused = { code: 'RULE_BROKEN' }

const configOf = (users: Schema[], options: Options = {}) => ({
  use: [schemas({ 'users/': users, 'seats/': [upToThree] })],
  plugins: { schemas: options },
})

function temporary(t: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), 'schemas-'))
  t.after(() => rmSync(dir, { recursive: true }))
  return dir
}

test('keeps the contract of plugins', async () => {
  const findings = await pluginConformance(schemas({ 'users/': [v1] }), {
    next: { plugin: schemas({ 'users/': [v1, v2] }) },
    async exercise(_service, db) {
      await db.put('users/ada', ada)
      await assert.rejects(db.put('users/bob', {}), refused)
    },
  })
  assert.deepEqual(findings, [])
})

test('every way to write is checked, and the error names key, path and expectation', async (t) => {
  const start = (enforce: Record<string, number>) => {
    const { use, plugins } = configOf([v2], { enforce })
    return { use, plugins: { ...plugins, 'event-stream': true, backup: { dir } } }
  }
  const dir = temporary(t)
  const cluster = await testCluster({ nodes: 1, config: start({ 'users/': 0 }) })
  t.after(() => cluster.close())
  const [key, value] = ['users/ada', { ...ada, tags: ['a', 1] }]
  const { revision } = await cluster.node('n1').db.put(key, value)
  const { name } = await cluster.node('n1').db.backup.create()
  await cluster.stop('n1')
  const { db } = await cluster.start('n1', {}, start({}))
  await db.ready()

  const problem = 'value.tags[1]: Invalid input: expected string, received number'
  const found = []
  for await (const one of db.schemas.check({ prefix: 'users/' })) found.push(one)
  assert.deepEqual(found, [{ key, problem }])
  assert.equal((await db.touch(key, 3600)).touched, true)
  await db.delete(key)
  for (const write of [
    () => db.put(key, value),
    () => db.putIf(key, value, { ifAbsent: true }),
    () =>
      db.putMany([
        { key: 'other', value },
        { key, value },
      ]),
    () =>
      db.txn({
        success: [
          { op: 'put', key: 'other', value },
          { op: 'put', key, value },
        ],
      }),
    () => db.revert({ key, revision }),
    () => db.backup.restore({ name, prefix: 'users/' }),
  ]) {
    await assert.rejects(write, (error: Error & { code: string }) => {
      assert.ok(error.message.includes(`"${key}": ${problem} (schema 1 of "users/")`), error.message)
      return error.code === 'RULE_BROKEN'
    })
  }
  assert.deepEqual(await db.getMany([key, 'other']), [undefined, undefined])

  await db.increment('seats/a', { by: 3 })
  await assert.rejects(db.increment('seats/a'), { ...refused, message: /value: expected at most 3/ })
  assert.equal(await db.get('seats/a'), 3)
})

test('an asynchronous schema is refused at the start, or else with the value that makes it so', async (t) => {
  const always: Schema = { '~standard': { validate: async () => ({}) } }
  assert.throws(() => configOf([v1, always]), { message: /version 2 of "users\/" is asynchronous/ })
  assert.throws(() => configOf([{} as Schema]), { message: /found an object, expected a Standard Schema/ })
  assert.throws(() => configOf(v1 as never), { message: /expected a list/ })

  const db = await open({ storage: 'memory', ...configOf([v1.refine(async () => true)]) })
  t.after(() => db.close())
  await assert.rejects(db.put('users/ada', ada), { ...refused, message: /must be synchronous/ })
})

test('a restart replays each write with the version of its time, and needs that version', async (t) => {
  let db: Concord | undefined
  t.after(() => db?.close())
  const dir = temporary(t)
  async function restart(users: Schema[], options?: Options) {
    await db?.close()
    return (db = await open({ storage: { dir }, log: { level: 'silent' }, ...configOf(users, options) }))
  }
  db = await restart([v1])
  await db.put('users/ada', ada)
  await assert.rejects(db.put('users/bob', 1), refused)

  await assert.rejects(restart([v2]), { message: /has changed version 1 of "users\/"/ })
  db = await restart([v1, z.number()])
  assert.deepEqual(await db.getMany(['users/ada', 'users/bob']), [ada, undefined])
  await assert.rejects(db.put('users/ada', ada), refused)
  await db.put('users/bob', 1)

  await assert.rejects(restart([v1]), { message: /lacks version 2 of "users\/"/ })
  db = await restart([v1, z.number()], { enforce: { 'users/': 1 } })
  await db.put('users/ada', ada)
  assert.equal(await db.get('users/bob'), 1)

  await db.cluster.retire('schemas')
  db = await restart([v2])
  await assert.rejects(db.put('users/ada', ada), refused)
})

test('in a rolling deploy, a new version takes effect on all members at once', async (t) => {
  const cluster = await testCluster({ nodes: 3, config: configOf([v1]) })
  t.after(() => cluster.close())
  const accepted = () =>
    Promise.all(
      cluster.nodes.map(({ name, db }) =>
        db.put(`users/${name}`, ada).then(
          () => 'yes',
          ({ code }) => code,
        ),
      ),
    )

  // Until then, a member that has the new version refuses by itself what that version would refuse.
  const expected = ['yes', 'yes', 'yes']
  for (const [at, name] of ['n1', 'n2', 'n3'].entries()) {
    assert.deepEqual(await accepted(), expected)
    expected[at] = 'RULE_BROKEN'
    await cluster.stop(name)
    await cluster.start(name, {}, configOf([v1, v2]))
    await cluster.leader()
  }
  await cluster.advance(5000)
  assert.deepEqual(await accepted(), ['RULE_BROKEN', 'RULE_BROKEN', 'RULE_BROKEN'])

  cluster.crash('n1')
  await cluster.start('n1', {}, configOf([v1, v2]))
  await cluster.advance(5000)
  const [first, ...others] = await Promise.all(cluster.nodes.map(({ db }) => db.status()))
  for (const { stateHash } of others) assert.deepEqual(stateHash, first!.stateHash)
})
