// Which calls of rate limits have an entry.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { audited, entriesOf, inWords } from './log.ts'

async function loggedWith(t: TestContext, options: object): Promise<string[]> {
  const { db } = await audited(t, options, { plugins: { coordination: true } })
  await db.limits.count({ key: 'mail', by: 1, ttl: 3600 })
  for (const ok of [true, false]) assert.equal((await db.limit('ada', { limit: 1, window: 3600 })).ok, ok)
  await assert.rejects(db.limits.take({ key: 'ada', limit: 1, window: 3600, cost: 0.5 }))
  await db.limits.reset({ key: 'ada' })
  await db.put('limits/ada', 1)
  const calls = inWords(await entriesOf(db), 'operation', 'code')
  return calls.filter((call) => /^(?:limits\.|put)/.test(call))
}

const ALWAYS = ['limits.take REFUSED', 'limits.take INVALID_ARGUMENT', 'limits.reset -', 'put -']

test('an admitted limit has no entry, unlike a refusal, a reset, and a key of the same name', async (t) => {
  assert.deepEqual(await loggedWith(t, {}), ALWAYS)
})

for (const options of [{ limits: true }, { reads: 1 }]) {
  test(`an admitted limit has an entry with ${JSON.stringify(options)}`, async (t) => {
    assert.deepEqual(await loggedWith(t, options), ['limits.count -', 'limits.take -', ...ALWAYS])
  })
}

test('a call that amounts to a reset has an entry, unlike those that limiters make for each request', async (t) => {
  const { db } = await audited(t, { plainKeys: true }, { plugins: { coordination: true } })
  const ttl = 3600
  for (const cost of [5, 0, -1, -2]) {
    await db.limit(`take ${cost}`, { limit: 5, window: ttl, cost })
    await db.limits.count({ key: `add ${cost}`, by: cost, ttl })
  }
  await db.limits.count({ key: 'extend', mode: 'extend', ttl })
  await db.limits.count({ key: 'extend -2', mode: 'extend', by: -2, ttl })
  await db.limits.count({ key: 'set', mode: 'set', ttl })
  assert.deepEqual(inWords(await entriesOf(db), 'target'), ['take -2', 'add -2', 'extend -2', 'set'])
})
