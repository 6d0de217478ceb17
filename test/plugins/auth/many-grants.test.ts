// Tokens with many grants, some of which lie inside others.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memoryNode } from '../../support/node.ts'

const plugins = { auth: { embedded: 'trusted' } } as const
const readOn = (prefix: string) => ({ prefix, permissions: ['read'] }) as const

test('nested and repeated grants allow exactly the keys below them', async (t) => {
  const db = await memoryNode(t, { plugins })
  const prefixes = ['b/x/', 'b/', 'd/1', 'd/1', 'd/10/', 'f/\uffff', 'f/😀']
  const keys = ['a', 'b', 'b/', 'b/x/1', 'b/y', 'c', 'd/', 'd/1', 'd/10/a', 'd/2', 'f/😀a', 'f/\uffffa', 'g']
  await db.putMany(keys.map((key) => ({ key, value: 1 })))
  const grants = [...prefixes.map(readOn), { prefix: 'c', permissions: ['write'] } as const]
  const { token } = await db.tokens.create({ name: 'reader', grants })
  const listed = async (prefix?: string) =>
    (await Array.fromAsync(db.entries({ ...(prefix && { prefix }), token }))).map(({ key }) => key).sort()
  const allowed = keys.filter((key) => prefixes.some((prefix) => key.startsWith(prefix))).sort()
  assert.deepEqual(await listed(), allowed)
  assert.deepEqual(await listed('d/'), ['d/1', 'd/10/a'])
  await assert.rejects(listed('c'), { code: 'FORBIDDEN' })
  for (const key of keys) {
    const result = await db.get(key, { token }).catch((error: { code: string }) => error.code)
    assert.equal(result, allowed.includes(key) ? 1 : 'FORBIDDEN', key)
  }
  assert.equal((await db.status({ token })).keys, allowed.length)
})

test('a listing, a read of many keys and the status do not compare each key with each grant', async (t) => {
  const db = await memoryNode(t, { plugins })
  const keys = Array.from({ length: 500 }, (_, at) => `customers/${at}/a`)
  await db.putMany(keys.map((key) => ({ key, value: 1 })))
  const grants = keys.map((key) => readOn(key.slice(0, -1)))
  const { token } = await db.tokens.create({ name: 'reader', grants })
  let comparisons = 0
  const counting = t.mock.method(String.prototype, 'startsWith', function (this: string, start: string) {
    comparisons++
    return this.slice(0, start.length) === start
  })
  await Array.fromAsync(db.entries({ token }))
  await db.getMany(keys, { token })
  await db.status({ token })
  counting.mock.restore()
  assert.ok(comparisons < 40 * keys.length, `${comparisons} comparisons`)
})
