// The permissions of a token are computed once and cached. They must equal those in the state, in whatever
// order that changes.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { PluginSpace } from '../../../engine/plugin.ts'
import { type KnownToken, KnownTokens } from '../../../plugins/auth/known-tokens.ts'
import { ENDS, OLD, ROLES, TOKENS } from '../../../plugins/auth/records.ts'
import { hashOf, makeToken, textOf } from '../../../plugins/auth/token.ts'
import { pick, type RandomInteger, seededIntegers } from '../../support/seeds.ts'

/** A space as in a node: every change has its own revision, and an expired key is missing. */
function space() {
  const keys = new Map<string, { value: unknown; revision: number; dueAt: number }>()
  let revision = 0
  let now = 0
  let reads = 0
  const at = (key: string) => {
    const found = keys.get(key)
    return found !== undefined && found.dueAt > now ? found : undefined
  }
  const local: PluginSpace['local'] = {
    get: <T>(key: string) => {
      reads++
      return structuredClone(at(key)?.value) as T | undefined
    },
    revision: (key) => at(key)?.revision ?? 0,
    storeRevision: () => revision,
    memory: () => assert.fail('tokens do not depend on the memory'),
    scan: () => [],
  }
  return {
    local,
    put: (key: string, value: unknown, ttl = Infinity) =>
      void keys.set(key, { value, revision: ++revision, dueAt: now + ttl }),
    delete: (key: string) => void (keys.delete(key) && revision++),
    other: () => void revision++,
    pass: (ms: number) => void (now += ms),
    readsOf: (run: () => void) => {
      reads = 0
      run()
      return reads
    },
  }
}

const record = (hash: Uint8Array, roles: readonly string[], expires: boolean) => ({
  name: 'a',
  hash: new Uint8Array(hash),
  roles,
  grants: [{ prefix: 'own/', permissions: ['read'] }],
  createdAt: 0,
  createdBy: 'test',
  ...(expires && { expires }),
})

const decision = (known: KnownToken | undefined) => known && { id: known.id, rulings: known.rulings }

/** One random change of the tokens, the roles or the clock. */
function change(
  chance: RandomInteger,
  world: ReturnType<typeof space>,
  ids: readonly string[],
  texts: string[][],
): void {
  const who = chance(ids.length)
  const id = ids[who]!
  const roles = ['r1', 'r2', 'viewer'].filter(() => chance(2) === 0)
  const role = `${ROLES}r${1 + chance(2)}`
  const fresh = (): Uint8Array => {
    const { secret } = makeToken()
    texts[who]!.push(textOf({ id, secret }))
    return hashOf(secret)
  }
  const before = world.local.get<{ hash: Uint8Array }>(TOKENS + id)
  switch (chance(9)) {
    case 0: {
      const ttl = chance(2) === 0 ? undefined : 1 + chance(5)
      if (ttl !== undefined) world.put(ENDS + id, true, ttl)
      return world.put(TOKENS + id, record(fresh(), roles, ttl !== undefined), ttl && ttl + chance(2))
    }
    case 1:
      return world.delete(pick(chance, [TOKENS, ENDS, OLD]) + id)
    case 2:
      if (before !== undefined) world.put(OLD + id, before.hash, 1 + chance(5))
      return before && world.put(TOKENS + id, { ...before, hash: new Uint8Array(fresh()) })
    case 3:
      return before && world.put(TOKENS + id, { ...before, roles })
    case 4:
      return world.put(role, {
        grants: [{ prefix: pick(chance, ['a/', 'b/']), permissions: ['read', 'write'] }],
      })
    case 5:
      return world.delete(role)
    case 6:
      return world.other()
    default:
      return world.pass(chance(3))
  }
}

test('the cached permissions of tokens equal those in the state, after any order of changes', () => {
  let known = 0
  for (let seed = 1; seed <= 150; seed++) {
    const chance = seededIntegers(seed)
    const world = space()
    const kept = new KnownTokens(world.local)
    const ids = [makeToken().id, makeToken().id]
    const texts: string[][] = [[], []]
    const options = new Map<string, { token: string }>()
    for (let step = 0; step < 60; step++) {
      change(chance, world, ids, texts)
      for (const token of texts.flat()) {
        if (chance(3) === 0) continue // not every change is followed by a call
        if (!options.has(token)) options.set(token, Object.freeze({ token }))
        const expected = decision(new KnownTokens(world.local).find(token))
        const about = `seed ${seed}, step ${step}`
        assert.deepEqual(decision(kept.find(token)), expected, about)
        assert.deepEqual(decision(kept.findIn(options.get(token)!)), expected, `${about}, by options`)
        if (expected !== undefined) known++
      }
    }
  }
  assert.ok(known > 5000, `${known} calls were let in`)
})

test('a token is read again only when data that it depends on has changed', () => {
  const world = space()
  const token = makeToken()
  const text = textOf(token)
  const kept = new KnownTokens(world.local)
  world.put(`${ROLES}mine`, { grants: [] })
  world.put(TOKENS + token.id, record(hashOf(token.secret), ['mine'], false))
  const find = (): void => assert.ok(kept.find(text))
  assert.ok(world.readsOf(find) > 0)
  world.other()
  world.put(`${ROLES}other`, { grants: [] })
  assert.equal(world.readsOf(find), 0)
  world.put(`${ROLES}mine`, { grants: [] })
  assert.ok(world.readsOf(find) > 0)
})

test('options that the caller can change are not cached', () => {
  const world = space()
  const [one, two] = [makeToken(), makeToken()]
  for (const { id, secret } of [one, two]) world.put(TOKENS + id, record(hashOf(secret), [], false))
  const kept = new KnownTokens(world.local)
  const options = { token: textOf(one) }
  assert.equal(kept.findIn(options)?.id, one.id)
  options.token = textOf(two)
  assert.equal(kept.findIn(options)?.id, two.id)
})

test('the number of cached tokens is limited', () => {
  const world = space()
  const kept = new KnownTokens(world.local)
  const tokens = Array.from({ length: 10_001 }, makeToken)
  for (const { id, secret } of tokens) world.put(TOKENS + id, record(hashOf(secret), [], false))
  const readsOf = (token: (typeof tokens)[0]): number =>
    world.readsOf(() => assert.ok(kept.find(textOf(token))))
  for (const token of tokens) readsOf(token)
  assert.equal(readsOf(tokens.at(-1)!), 0)
  assert.ok(readsOf(tokens[0]!) > 0)
})
