// What a node allows a token, compared with what was granted: through changes of permissions, expiry,
// restarts and snapshots.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin, type Permission } from '../../../engine/plugin.ts'
import type { AuthService } from '../../../plugins/auth/index.ts'
import { type Concord, ConcordError } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { pick, type RandomInteger, seededIntegers, seeds } from '../../support/seeds.ts'

const PREFIXES = ['a/', 'b/']
const ROLES = ['r1', 'r2', 'viewer']
const WANTED: readonly Permission[] = ['read', 'write']
/** Near the end of a lifetime it is not predictable whether a call is before or after it. */
const MARGIN_MS = 1000

type Grants = readonly { readonly prefix: string; readonly permissions: readonly Permission[] }[]

interface Granted {
  readonly id: string
  roles: readonly string[]
  grants: Grants
  readonly endsAt: number
  /** Text of the token -> until when it is valid. */
  readonly texts: Map<string, number>
}

/** What was granted, and the decisions that follow from it. */
class Expected {
  readonly tokens: Granted[] = []
  readonly roles = new Map<string, Grants>([['viewer', [{ prefix: '', permissions: ['read'] }]]])

  decision(text: string, permission: Permission, key: string, now: number): string {
    const token = this.tokens.find(({ texts }) => texts.has(text))
    if (token === undefined || Math.min(token.endsAt, token.texts.get(text)!) <= now) return 'UNAUTHORIZED'
    const grants = [...token.grants, ...token.roles.flatMap((role) => this.roles.get(role) ?? [])]
    const may = grants.some(
      ({ prefix, permissions }) => key.startsWith(prefix) && permissions.includes(permission),
    )
    return may ? 'done' : 'FORBIDDEN'
  }

  isNearAnEnd(now: number): boolean {
    const ends = this.tokens.flatMap(({ endsAt, texts }) => [endsAt, ...texts.values()])
    return ends.some((end) => Math.abs(end - now) < MARGIN_MS)
  }
}

const anyGrants = (chance: RandomInteger): Grants => [
  { prefix: pick(chance, PREFIXES), permissions: WANTED.filter(() => chance(2) === 0) },
]

async function change(
  chance: RandomInteger,
  auth: AuthService,
  expected: Expected,
  now: () => number,
): Promise<void> {
  const kind = chance(9)
  if (kind <= 1 || expected.tokens.length === 0) {
    const ttl = chance(2) === 0 ? undefined : 10 + chance(60)
    const given = {
      roles: ROLES.filter((role) => expected.roles.has(role) && chance(2) === 0),
      grants: anyGrants(chance),
    }
    const { id, token } = await auth.createToken({ name: 'some', ttl, ...given })
    const endsAt = ttl === undefined ? Infinity : now() + ttl * 1000
    expected.tokens.push({ id, endsAt, ...given, texts: new Map([[token, Infinity]]) })
    return
  }
  const role = pick(chance, ['r1', 'r2'])
  if (kind === 2) {
    const grants = anyGrants(chance)
    if (!expected.roles.has(role)) await auth.createRole(role, grants)
    else await auth.updateRole(role, grants)
    expected.roles.set(role, grants)
  } else if (kind === 3) {
    await auth.deleteRole(role)
    expected.roles.delete(role)
    for (const token of expected.tokens) token.roles = token.roles.filter((name) => name !== role)
  } else {
    const living = expected.tokens.filter(({ endsAt }) => endsAt > now() + MARGIN_MS)
    if (living.length > 0) await changeOne(chance, auth, expected, pick(chance, living), now)
  }
}

async function changeOne(
  chance: RandomInteger,
  auth: AuthService,
  expected: Expected,
  one: Granted,
  now: () => number,
): Promise<void> {
  const role = pick(chance, ROLES)
  switch (chance(5)) {
    case 0:
      await auth.revokeToken(one.id)
      expected.tokens.splice(expected.tokens.indexOf(one), 1, { ...one, endsAt: 0 })
      return
    case 1: {
      const overlap = chance(2) * (5 + chance(20))
      const { token } = await auth.rotateToken(one.id, { overlap })
      for (const [text, until] of one.texts) {
        one.texts.set(text, until === Infinity ? now() + overlap * 1000 : 0)
      }
      one.texts.set(token, Infinity)
      return
    }
    case 2:
      if (!expected.roles.has(role)) return
      await auth.grantRole(one.id, role)
      one.roles = [...one.roles, role]
      return
    case 3:
      if (expected.roles.has(role) || one.roles.includes(role)) await auth.revokeRole(one.id, role)
      else await assert.rejects(auth.revokeRole(one.id, role), { code: 'INVALID_ARGUMENT' })
      one.roles = one.roles.filter((name) => name !== role)
      return
    default:
      one.grants = anyGrants(chance)
      await auth.setGrants(one.id, one.grants)
  }
}

/**
 * Checks every token that ever existed on each node: with a store that has the token, and with the token's
 * text.
 */
async function check(
  t: TestCluster,
  expected: Expected,
  stores: WeakMap<Concord, Map<string, Concord>>,
  admin: string,
) {
  while (expected.isNearAnEnd(t.now)) await t.advance(MARGIN_MS)
  let letIn = 0
  for (const { name, db } of t.nodes) {
    await db.get('a/k', { token: admin }) // from here on the node knows all changes
    const known = stores.get(db) ?? new Map<string, Concord>()
    stores.set(db, known)
    for (const text of expected.tokens.flatMap(({ texts }) => [...texts.keys()])) {
      if (!known.has(text)) known.set(text, db.with({ token: text }) as Concord)
      for (const key of ['a/k', 'b/k']) {
        const about = `seed ${t.seed}, at ${t.now} ms, ${name}, ${key}`
        const wanted = expected.decision(text, 'read', key, t.now)
        assert.equal(
          outcomeOf(() => known.get(text)!.local.get(key)),
          wanted,
          about,
        )
        if (wanted !== 'UNAUTHORIZED') {
          const { allowed } = await db.plugin('auth').can(text, 'write', key)
          assert.equal(allowed, expected.decision(text, 'write', key, t.now) === 'done', `${about}, write`)
        }
        if (wanted === 'done') letIn++
      }
    }
  }
  return letIn
}

function outcomeOf(call: () => unknown): string {
  try {
    call()
    return 'done'
  } catch (error) {
    return ConcordError.is(error) ? error.code : String(error)
  }
}

/** A node that is cut off meanwhile is caught up by a snapshot while it runs. */
async function missSome(t: TestCluster, changes: () => Promise<void>, admin: string): Promise<void> {
  const leader = await t.leader()
  const behind = t.nodes.find(({ name }) => name !== leader.name)!
  t.partition([behind.name])
  await t.advance(2000)
  await changes()
  for (let n = 0; n < 20; n++) await leader.db.put('a/k', n, { token: admin })
  await leader.db.cluster.snapshot({ token: admin })
  t.heal()
  await t.until(async () => (await behind.db.status({ token: admin })).leader !== null)
}

test('the latest grants survive restarts and snapshots', async () => {
  let installed = 0
  const listener = definePlugin({
    name: 'listener',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ctx.telemetry.on('snapshot.installed', () => void installed++),
  })
  let letIn = 0
  const all = seeds(3)
  for (const seed of all) {
    const chance = seededIntegers(seed)
    const t = await testCluster({
      seed,
      config: {
        snapshot: { keepBytes: 0 },
        use: [listener],
        plugins: { auth: true, listener: true } as object,
      },
    })
    try {
      const expected = new Expected()
      const stores = new WeakMap<Concord, Map<string, Concord>>()
      const { token: admin } = await t.nodes[0]!.db.plugin('auth').bootstrap()
      const now = (): number => t.now
      const changeSome = async (): Promise<void> => {
        const { db } = await t.leader()
        for (let n = 0; n < 4; n++) await change(chance, db.plugin('auth'), expected, now)
      }
      for (let step = 0; step < 24; step++) {
        await changeSome()
        if (step % 6 === 3) await missSome(t, changeSome, admin)
        if (step % 6 === 5) {
          const { name } = pick(chance, t.nodes)
          t.crash(name)
          await t.start(name)
        }
        if (chance(3) === 0) await t.advance(chance(20_000))
        letIn += await check(t, expected, stores, admin)
      }
    } finally {
      await t.close()
    }
  }
  assert.ok(installed > 0, 'a snapshot was installed on a node that ran')
  assert.ok(letIn > (500 * all.length) / 3, `${letIn} calls were let in`)
})

test('a revoked token is refused by the very next call, on every node that has applied the revocation', async () => {
  const seen = new Map<string, string[]>()
  const calls = new Map<string, () => unknown>()
  const next = definePlugin({
    name: 'next',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ hooks, node: { id } }) =>
      hooks.applied.tap(({ index }) => {
        const call = calls.get(id)
        if (call !== undefined) seen.get(id)!.push(`${index} ${outcomeOf(call)}`)
      }),
  })
  const t = await testCluster({
    seed: 5,
    config: { use: [next], plugins: { auth: true, next: true } as object },
  })
  try {
    const { db } = await t.leader()
    const { token: admin } = await db.plugin('auth').bootstrap()
    const { id, token } = await db.plugin('auth').createToken({ name: 'app', roles: ['editor'] })
    for (const node of t.nodes) {
      const app = node.db.with({ token }) as Concord
      await app.get('k')
      assert.equal(app.local.get('k'), undefined)
      seen.set(node.name, [])
      calls.set(node.name, () => app.local.get('k'))
    }
    await db.put('before', 1, { token: admin })
    await db.plugin('auth').revokeToken(id)
    assert.equal(outcomeOf(calls.get((await t.leader()).name)!), 'UNAUTHORIZED')
    for (const node of t.nodes) await node.db.get('k', { token: admin })
    const [first, ...others] = [...seen.values()]
    assert.deepEqual(
      first!.slice(0, 2).map((line) => line.split(' ')[1]),
      ['done', 'UNAUTHORIZED'],
      'the revocation is the entry behind the one before it',
    )
    for (const other of others) assert.deepEqual(other.slice(0, 2), first!.slice(0, 2))
  } finally {
    await t.close()
  }
})
