// Many changes of tokens and roles at once share few commands, and each keeps its own guarantees.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { promiseHooks } from 'node:v8'
import { ConcordError } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { memoryNode } from '../../support/node.ts'

const codeOf = (error: unknown): string => (ConcordError.is(error) ? error.code : (error as Error).name)
const outcome = (call: Promise<unknown>): Promise<string> => call.then(() => 'done', codeOf)
const times = <T>(count: number, make: (at: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length: count }, (_, at) => make(at)))
const countOf = (all: readonly unknown[], one: unknown): number => all.filter((found) => found === one).length

async function guarded(t: TestContext, config = {}) {
  const node = await memoryNode(t, { plugins: { auth: true }, ...config })
  const auth = node.plugin('auth')
  const first = await auth.bootstrap()
  const db = node.with({ token: first.token })
  const create = (count: number, role: string) =>
    times(count, () => db.tokens.create({ name: 'one', roles: [role] }))
  return { node, auth, first, db, create }
}

test('additions of rights share few entries of the log for 100 calls at once', async (t) => {
  const { db, create } = await guarded(t)
  const tokens = await create(100, 'editor')
  const grants = [{ prefix: 'a/', permissions: ['read'] }] as const
  const kinds = {
    'tokens.create': () => db.tokens.create({ name: 'one' }),
    'roles.create': (at: number) => db.roles.create({ name: `r${at}`, grants }),
    'roles.grant': (at: number) => db.roles.grant({ role: `r${at}`, id: tokens[at]!.id }),
  }
  for (const [name, call] of Object.entries(kinds)) {
    const before = await db.status()
    await times<unknown>(100, call)
    const entries = (await db.status()).stateHash.index - before.stateHash.index
    assert.ok(entries >= 1 && entries <= 3, `${name}: ${entries} entries`)
  }
})

test('each kind of removal takes few commands for 100 calls at once', async (t) => {
  const { db, create } = await guarded(t)
  const tokens = await create(100, 'editor')
  const grants = [{ prefix: 'a/', permissions: ['read'] }] as const
  await times(100, (at) => db.roles.create({ name: `r${at}`, grants }))
  await times(100, (at) => db.roles.grant({ role: `r${at}`, id: tokens[0]!.id }))
  const kinds = {
    'roles.revoke': (at: number) => db.roles.revoke({ role: 'editor', id: tokens[at]!.id }),
    'roles.update': (at: number) => db.roles.update({ role: `r${at}`, grants }),
    'roles.delete': (at: number) => db.roles.delete({ role: `r${at}` }),
    'tokens.grant': (at: number) => db.tokens.grant({ id: tokens[at]!.id, grants }),
    'tokens.rotate': (at: number) => db.tokens.rotate({ id: tokens[at]!.id }),
    'tokens.revoke': (at: number) => db.tokens.revoke({ id: tokens[at]!.id }),
  }
  for (const [name, call] of Object.entries(kinds)) {
    const before = await db.put('mark', 1)
    await times<unknown>(100, call)
    const commands = (await db.put('mark', 1)).revision - before.revision - 1
    assert.ok(commands >= 1 && commands <= 3, `${name}: ${commands} commands`)
    if (!name.startsWith('roles.')) continue
    const { roles } = (await db.tokens.list()).find(({ id }) => id === tokens[0]!.id)!
    assert.equal(roles.length, name === 'roles.delete' ? 0 : 100, 'no change of the same token was lost')
  }
  assert.equal((await db.tokens.list()).length, 1)
})

test('of revocations of one token at once, only one finds it', async (t) => {
  const { db, create } = await guarded(t)
  const [one] = await create(1, 'editor')
  const results = await times(10, async () => (await db.tokens.revoke({ id: one!.id })).revoked)
  assert.equal(countOf(results, true), 1)
})

test('a token that revokes itself among others cannot revoke those behind it', async (t) => {
  const { db, first, create } = await guarded(t)
  const [a, b, c] = await create(3, 'admin')
  const results = await Promise.all([a!, first, b!, c!].map(({ id }) => outcome(db.tokens.revoke({ id }))))
  assert.deepEqual(results, ['done', 'done', 'UNAUTHORIZED', 'UNAUTHORIZED'])
})

test('a guard, a signal or a value that is too large fails only its own change', async (t) => {
  const { db, create } = await guarded(t, { limits: { batch: 8, valueBytes: 1024 } })
  const tokens = await create(30, 'editor')
  await db.put('guard', 1)
  const { createRevision } = (await db.getEntry('guard'))!
  const large = [{ prefix: 'x'.repeat(1024), permissions: ['read'] }] as const
  const controller = new AbortController()
  const own = [
    { signal: controller.signal },
    {},
    { guard: { key: 'guard', createRevision } },
    { guard: { key: 'guard', createRevision: createRevision + 1 } },
    { grants: large },
  ]
  const calls = tokens.map(({ id }, at) => outcome(db.tokens.grant({ id, grants: [], ...own[at] })))
  controller.abort()
  const results = await Promise.all(calls)
  assert.deepEqual(results.slice(0, 5), ['AbortError', 'done', 'done', 'GUARD_FAILED', 'VALUE_TOO_LARGE'])
  assert.equal(countOf(results, 'done'), 27)
})

test('when three members revoke all admins at once, exactly one remains', async (t) => {
  const cluster = await testCluster({ seed: 3, config: { plugins: { auth: true } } })
  t.after(() => cluster.close())
  const auths = cluster.nodes.map(({ db }) => db.plugin('auth'))
  const admins = await times(90, () => auths[0]!.createToken({ name: 'boss', roles: ['admin'] }))
  const results = await times(90, (at) => outcome(auths[at % 3]!.revokeToken(admins[at]!.id)))
  assert.deepEqual([countOf(results, 'done'), countOf(results, 'CHANGE_REFUSED')], [89, 1])
  assert.equal((await auths[1]!.listTokens()).length, 1)
})

async function writesDuringRotations(t: TestContext, seed: number): Promise<number> {
  const cluster = await testCluster({ seed, config: { plugins: { auth: true } } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const create = () => leader.db.plugin('auth').createToken({ name: 'boss', roles: ['admin'] })
  const writer = cluster.nodes
    .find(({ name }) => name !== leader.name)!
    .db.with({ token: (await create()).token })
  const admins = await times(40, create)
  const burst = { isOver: false }
  const rotations = times(40, (at) =>
    leader.db.tokens.rotate({ id: admins[at]!.id, token: admins[at]!.token }),
  )
  const ended = rotations.finally(() => (burst.isOver = true))
  let writes = 0
  for (; !burst.isOver; writes++) await writer.put('a', writes)
  await ended
  return writes
}

test('a follower keeps writing while 40 tokens rotate themselves at the leader', async (t) => {
  // The mean, because the number of one run depends on its seed.
  const runs = 12
  let writes = 0
  for (let seed = 1; seed <= runs; seed++) writes += await writesDuringRotations(t, seed)
  assert.ok(writes / runs >= 10, `${writes / runs} writes`)
})

/** A measure of work that does not depend on the machine: a scan creates promises for each record. */
async function promisesIn(work: () => Promise<unknown>): Promise<number> {
  let count = 0
  const stop = promiseHooks.onInit(() => void count++)
  try {
    await work()
    return count
  } finally {
    stop()
  }
}

test('listings of tokens and roles at once share their scans, and each gets a copy', async (t) => {
  const { db, create } = await guarded(t)
  await create(300, 'editor')
  await times(300, (at) =>
    db.roles.create({ name: `r${at}`, grants: [{ prefix: 'a/', permissions: ['read'] }] }),
  )
  for (const list of [(): Promise<object[]> => db.tokens.list(), () => db.roles.list()]) {
    const one = await promisesIn(list)
    const many = await promisesIn(() => times(20, list))
    assert.ok(many < 6 * one, `${many} promises, and ${one} for one call`)
    const [first, second] = await times(2, list)
    assert.deepEqual(first, second)
    assert.notEqual(first![0], second![0])
  }
})
