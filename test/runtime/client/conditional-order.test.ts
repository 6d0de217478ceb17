// A client's `putIf` and `deleteIf` keep their place among its writes, although a `condition` runs in the client.
import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { join } from 'node:path'
import { test } from 'node:test'
import { KEY_LOCKS } from '../../../engine/calls/store/internal.ts'
import { type Store, connect } from '../../../runtime/index.ts'
import { KIND } from '../../../runtime/protocol/frames.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { RawClient, clientOf, fakeNode, listening } from '../../support/endpoint.ts'
import { holder } from '../../support/lock-holder.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { type RandomInteger, pick, seededIntegers, seeds } from '../../support/seeds.ts'
import { until } from '../../support/until.ts'

const always = { condition: () => true }

test('a later write to the key waits for a conditional write, and a write to another key does not', async (t) => {
  stopSystemClock(t)
  const { node, client } = await listening(t)
  const db = await client()
  for (const options of [{ condition: (value: unknown) => value === 1 }, { expected: 1 }]) {
    await db.delete('job')
    const { done, end } = await holder(node, 'job')
    const calls = Promise.all([db.putIf('job', 'running', options), db.put('job', 'cancelled')])
    await db.put('other', 1)
    assert.equal(await db.get('job'), 0)
    end()
    await done
    assert.equal((await calls)[0].ok, true)
    assert.equal(await db.get('job'), 'cancelled')
  }
})

test('a condition gets its verdict through, although more writes wait for it than a window holds', async (t) => {
  const db = await (await listening(t, { inFlight: 64 })).client()
  await db.put('n', 0)
  const first = db.putIf('n', 1, { condition: (value) => value === 0 })
  await Promise.all(Array.from({ length: 2500 }, () => db.increment('n')))
  assert.deepEqual([(await first).ok, await db.get('n')], [true, 2501])
})

test('a node without room for waiting requests refuses them, and still reads a verdict', async (t) => {
  t.mock.method(process, 'constrainedMemory', () => 128 * 2 ** 20)
  const { node, endpoint } = await listening(t, { inFlight: 2 })
  await node.put('k', 0)
  const client = new RawClient(t, endpoint.path)
  await client.sendHello()
  client.send({ id: 1, head: { method: 'putIf', key: 'k', value: 0, asks: true }, values: [1] })
  await client.message(({ kind }) => kind === KIND.page)
  const put = { head: { method: 'put', key: 'k', value: 0 }, values: [new Uint8Array(500_000)] }
  for (let id = 2; id <= 10; id++) client.send({ id, ...put })
  client.send({ kind: KIND.verdict, id: 1, head: true })
  assert.equal(
    Object((await client.message(({ id, kind }) => id === 1 && kind === KIND.answer)).head).ok,
    true,
  )
  assert.equal(Object((await client.message(({ id }) => id === 10)).head).code, 'OVERLOADED')
})

test('a commit that waits for a conditional write gives up the lock which that write needs', async (t) => {
  stopSystemClock(t)
  const { node, client } = await listening(t)
  const db = await client()
  const { done, end } = await holder(db, 'n')
  const conditional = db.putIf('n', 10, always)
  await until('it waits for the lock', () => node[KEY_LOCKS].waiting === 1)
  end()
  await Promise.all([done, conditional])
  assert.equal(await db.get('n'), 11)
})

test("a commit does not overtake a write that waits in the node's queue", async (t) => {
  stopSystemClock(t)
  const { node, client } = await listening(t, { inFlight: 2 })
  const db = await client()
  const { done, end } = await holder(node, 'busy')
  const gate = Promise.withResolvers<void>()
  let hasRead = false
  const transaction = db.txn(async (tx) => {
    await tx.increment('n')
    hasRead = true
    await gate.promise
    tx.put('k', 'second')
  })
  await until('the transaction has read', () => hasRead)
  const calls = [db.putIf('busy', 1, always), db.put('busy', 2), db.put('k', 'first')]
  gate.resolve()
  await until('the node is busy', () => node[KEY_LOCKS].waiting === 1)
  end()
  await Promise.all([done, transaction, ...calls])
  assert.equal(await db.get('k'), 'second')
})

test("a condition runs in its caller's async context, and a refusal has the entry that it saw", async (t) => {
  const db = await (await listening(t)).client()
  await db.put('k', { a: 1 })
  const context = new AsyncLocalStorage<string>()
  let seen: unknown
  const condition = (): boolean => ((seen = context.getStore()), false)
  const result = await context.run('request', () => db.deleteIf('k', { condition }))
  assert.equal(seen, 'request')
  assert.deepEqual(result, { ok: false, reason: 'changed', current: await db.getEntry('k') })
})

test('a node that closes finishes a conditional write, and the writes behind it', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir)
  const db = await clientOf(t, join(dir, 'data'))
  await db.put('k', 0)
  let closed: Promise<void> | undefined
  const condition = (): boolean => ((closed = node.close()), true)
  const [result] = await Promise.all([db.putIf('k', 1, { condition }), db.put('k', 2)])
  assert.equal(result.ok, true)
  await closed
})

test('after a lost connection, the outcome is unknown only if the condition has held', async (t) => {
  for (const [holds, outcome] of [
    [false, 'not-applied'],
    [true, 'unknown'],
  ] as const) {
    const question = { kind: KIND.page, head: { key: 'k', value: 0, revision: 1 }, values: ['old'] }
    const askAndEnd: Parameters<typeof fakeNode>[1] = ({ kind, id }, end, say) =>
      kind === KIND.verdict ? end() : say({ ...question, id })
    const db = await clientOf(t, await fakeNode(t, askAndEnd, undefined, { asksConditions: true }))
    await assert.rejects(db.putIf('k', 1, { condition: () => holds }), { code: 'CONNECTION_LOST', outcome })
  }
})

for (const [options, laterKey, isRepeated] of [
  [always, 'k', false],
  [always, 'other', true],
  [{ expected: 2 }, 'k', false],
  [{ expected: 2 }, 'other', true],
] as const) {
  const title = `putIf with ${Object.keys(options)[0]}, lost together with a later put of '${laterKey}'`
  test(`${title}, is ${isRepeated ? '' : 'not '}repeated`, async (t) => {
    const methods: string[] = []
    const loseFirstPut: Parameters<typeof fakeNode>[1] = ({ id, head }, end, say) => {
      const { method } = Object(head)
      if (method !== 'put' && method !== 'putIf') return
      if (methods.push(method) === 2) end()
      else if (methods.length > 2) say({ kind: KIND.answer, id, head: { ok: true, revision: 2 } })
    }
    const dir = await fakeNode(t, loseFirstPut, undefined, { asksConditions: true })
    await using db = await connect(dir, { lazy: true })
    await db.ready()
    const conditional = db.putIf('k', 1, { ...options, requestId: 'a' })
    const put = db.put(laterKey, 2, { requestId: 'b' })
    await (isRepeated ? conditional : assert.rejects(conditional, { code: 'CONNECTION_LOST' }))
    await put
    assert.deepEqual(methods.slice(2), isRepeated ? ['putIf', 'put'] : ['put'])
  })
}

for (const [laterKey, isRepeated] of [
  ['other', true],
  ['k', false],
] as const) {
  const title = `putIf whose condition has held, lost after a put of '${laterKey}' has ${isRepeated ? 'passed it' : 'been sent'}`
  test(`${title}, is ${isRepeated ? '' : 'not '}repeated`, async (t) => {
    let attempts = 0
    const question = { kind: KIND.page, head: { key: 'k', value: 0, revision: 1 }, values: ['old'] }
    let conditionalId = 0
    const loseAfterVerdict: Parameters<typeof fakeNode>[1] = ({ kind, id, head }, end, say) => {
      const { method } = Object(head)
      const succeed = (): void => say({ kind: KIND.answer, id, head: { ok: true, revision: 2 } })
      if (kind === KIND.verdict) return end()
      if (method === 'putIf' && ++attempts === 1) return void (conditionalId = id)
      if (method !== 'put' && method !== 'putIf') return
      if (isRepeated || conditionalId === 0) succeed()
      if (conditionalId !== 0) say({ ...question, id: conditionalId })
      conditionalId = 0
    }
    const dir = await fakeNode(t, loseAfterVerdict, undefined, { asksConditions: true })
    await using db = await connect(dir, { lazy: true })
    await db.ready()
    const conditional = db.putIf('k', 1, { ...always, requestId: 'a' })
    const put = db.put(laterKey, 2, { requestId: 'b' })
    await (isRepeated ? conditional : assert.rejects(conditional, { code: 'CONNECTION_LOST' }))
    await put
    assert.equal(attempts, isRepeated ? 2 : 1)
  })
}

// ------------------------------------------------------------------------------------------ random programs

const KEYS = ['a', 'b', 'user/1', 'user/2', 'user/3']
type Model = Map<string, number>

/** Returns a random call, and the result that it has in the model, which it changes. */
function randomCall(chance: RandomInteger, model: Model): [call: (db: Store) => Promise<unknown>, string] {
  const [key, n, wanted] = [pick(chance, KEYS), chance(4), chance(4)]
  const put = (): string => (model.set(key, n), 'ok')
  const remove = (): string => (model.delete(key), 'ok')
  const current = model.get(key)
  const onlyIf = (holds: boolean, write: () => string): string => {
    if (current === undefined) return 'absent'
    return holds ? write() : `changed ${current}`
  }
  const differs = { condition: (value: unknown) => Object(value).n !== wanted }
  const equals = { expected: { n: wanted } }
  switch (chance(8)) {
    case 0:
      return [(db) => db.delete(key), remove()]
    case 1:
      return [(db) => db.deleteIf(key, differs), onlyIf(current !== wanted, remove)]
    case 2:
      return [(db) => db.putIf(key, { n }, equals), onlyIf(current === wanted, put)]
    case 3:
    case 4:
      return [(db) => db.putIf(key, { n }, differs), onlyIf(current !== wanted, put)]
    case 5:
      return [(db) => db.txn({ success: [{ op: 'put', key, value: { n } }] }), put()]
    default:
      return [(db) => db.put(key, { n }), put()]
  }
}

async function outcomeOf(call: Promise<unknown>): Promise<string> {
  const { ok, reason, current } = Object(await call)
  if (ok !== false) return 'ok'
  return reason === 'changed' ? `changed ${current.value.n}` : reason
}

for (const seed of seeds(50, 3)) {
  test(`unawaited calls of a client have the results of calls made one by one (seed ${seed})`, async (t) => {
    const dir = await temporary(t)
    await fileNode(t, dir)
    const db = await clientOf(t, join(dir, 'data'))
    const chance = seededIntegers(seed)
    const model: Model = new Map()
    const calls: Promise<string>[] = []
    const expected: string[] = []
    for (let count = 0; count < 300; count++) {
      const [call, outcome] = randomCall(chance, model)
      calls.push(outcomeOf(call(db)))
      expected.push(outcome)
      if (chance(20) === 0) await db.get('a')
    }
    // A transaction function sees all of them.
    const values = await db.txn((tx) => tx.getMany<{ n: number }>(KEYS))
    assert.deepEqual(await Promise.all(calls), expected)
    assert.deepEqual(
      values.map((value) => value?.n),
      KEYS.map((key) => model.get(key)),
    )
  })
}
