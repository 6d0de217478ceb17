/** Calls on one key: results and refusals. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

test('put returns the revision of its change, and get returns the new value', async (t) => {
  const db = await memoryNode(t)
  const first = await db.put('a', { n: 1 })
  const second = await db.put('a', { n: 2 })
  assert.equal(second.revision, first.revision + 1)
  assert.deepEqual(await db.get('a'), { n: 2 })
  assert.deepEqual(await db.getEntry('a'), {
    key: 'a',
    value: { n: 2 },
    revision: second.revision,
    createRevision: first.revision,
    version: 2,
    ttl: null,
  })
})

test('put and get copy values: changing them afterwards does not change the store', async (t) => {
  const db = await memoryNode(t)
  const given = { list: [1], bytes: new Uint8Array([1, 2]) }
  const put = db.put('a', given)
  given.list.push(2)
  await put
  const got = await db.get<typeof given>('a')
  assert.deepEqual(got?.list, [1], 'the value is what it was at the call')
  got?.list.push(3)
  if (got !== undefined) got.bytes[0] = 9
  assert.deepEqual(await db.get('a'), { list: [1], bytes: new Uint8Array([1, 2]) })
})

test('null is a value, and an absent key is undefined', async (t) => {
  const db = await memoryNode(t)
  await db.put('null', null)
  assert.equal(await db.get('null'), null)
  assert.equal(await db.get('absent'), undefined)
  assert.equal(await db.getEntry('absent'), undefined)
  assert.equal(await db.ttl('absent'), undefined)
  assert.equal(db.local.get('null'), null)
})

test('deleting an absent key changes nothing, and the result says so', async (t) => {
  const db = await memoryNode(t)
  const { revision } = await db.put('a', 1)
  assert.deepEqual(await db.delete('b'), { deleted: false, revision })
  assert.deepEqual(await db.delete('a'), { deleted: true, revision: revision + 1 })
  assert.equal(await db.get('a'), undefined)
})

test('a key that is put again after a delete starts with version 1', async (t) => {
  const db = await memoryNode(t)
  await db.put('a', 1)
  await db.put('a', 2)
  await db.delete('a')
  const { revision } = await db.put('a', 3)
  const entry = await db.getEntry('a')
  assert.equal(entry?.createRevision, revision)
  assert.equal(entry?.version, 1)
})

test('increment counts an absent key as 0, adds bigints exactly, and refuses values that it cannot add to', async (t) => {
  const db = await memoryNode(t)
  assert.equal(((await db.increment('n')) as { value: number }).value, 1)
  assert.equal(((await db.increment('n', { by: 4 })) as { value: number }).value, 5)
  const huge = 2n ** 80n
  assert.equal(((await db.increment('big', { by: huge })) as { value: bigint }).value, huge)
  await db.put('text', 'five')
  const refused = { code: 'INVALID_VALUE', outcome: 'not-applied' }
  await assert.rejects(db.increment('text'), { ...refused, details: { key: 'text', reason: 'not-a-number' } })
  await db.put('max', Number.MAX_SAFE_INTEGER)
  await assert.rejects(db.increment('max', { requestId: 'r' }), {
    ...refused,
    details: { key: 'max', reason: 'overflow' },
  })
  assert.equal(await db.get('max'), Number.MAX_SAFE_INTEGER)
})

test('a hundred concurrent increments are all applied', async (t) => {
  const db = await memoryNode(t)
  await Promise.all(Array.from({ length: 100 }, () => db.increment('n')))
  assert.equal(await db.get('n'), 100)
})

test('H68: keys are stored exactly or refused', async (t) => {
  const db = await memoryNode(t)
  const exact = ['__proto__', 'constructor', 'a\u0000b', 'ключ', '\u{1F600}', 'x'.repeat(1024), '..', ' ']
  for (const key of exact) await db.put(key, key)
  for (const key of exact) assert.equal(await db.get(key), key)
  const refused = ['', 'x'.repeat(1025), '\u20ac'.repeat(342), 'k\ud800', '\udc00', 7, null, undefined, {}]
  for (const key of refused) {
    for (const call of [db.put(key as string, 1), db.get(key as string), db.delete(key as string)]) {
      const error = await rejection(call)
      assert.equal(error.code, 'INVALID_KEY')
    }
  }
  assert.equal((await db.status()).keys, exact.length)
})

test('a value that cannot be stored is refused with its path, and nothing is appended to the log', async (t) => {
  const db = await memoryNode(t)
  const before = (await db.status()).lastIndex
  const cyclic: { self?: unknown } = {}
  cyclic.self = cyclic
  const cases: [value: unknown, says: RegExp][] = [
    [undefined, /undefined/],
    [() => 1, /function/],
    [{ a: [{ f: Symbol('s') }] }, /a\[0\]\.f/],
    [cyclic, /self/],
    [{ when: new URL('http://localhost') }, /when/],
  ]
  for (const [value, says] of cases) {
    const error = await rejection(db.put('k', value as never))
    assert.equal(error.code, 'INVALID_VALUE')
    assert.match(error.message, says)
  }
  assert.equal((await rejection(db.put('k', 'x'.repeat(1024 * 1024)))).code, 'VALUE_TOO_LARGE')
  assert.equal((await db.status()).lastIndex, before)
})

test('a misspelt option, or one of the wrong type, is refused by name', async (t) => {
  const db = await memoryNode(t)
  const cases: [call: Promise<unknown>, code: string, says: RegExp][] = [
    [db.put('a', 1, { tll: 5 } as never), 'INVALID_OPTION', /"tll"/],
    [db.put('a', 1, 30 as never), 'INVALID_OPTION', /found 30, expected an object\. Write \{ ttl: 30 \}/],
    [db.increment('n', 5 as never), 'INVALID_OPTION', /Write \{ by: 5 \}/],
    [db.get('a', 5 as never), 'INVALID_OPTION', /found 5, expected an object \(/],
    [db.put('a', 1, { ttl: 0 }), 'INVALID_TTL', /found 0/],
    [db.put('a', 1, { ttl: -1 }), 'INVALID_TTL', /found -1/],
    [db.put('a', 1, { ttl: '5' as never }), 'INVALID_TTL', /"5"/],
    [db.touch('a', Infinity), 'INVALID_TTL', /more than 0/],
    [db.get('a', { consistency: 'eventually' as never }), 'INVALID_OPTION', /"eventually"/],
    [db.get('a', { timeoutMs: 0 }), 'INVALID_OPTION', /timeoutMs/],
    [db.get('a', { minRevision: 1.5 }), 'INVALID_OPTION', /minRevision/],
    [db.put('a', 1, { requestId: '' }), 'INVALID_OPTION', /requestId/],
    [db.increment('a', { by: NaN }), 'INVALID_OPTION', /by/],
    [db.putIf('a', 1, {} as never), 'INVALID_OPTION', /exactly one/],
    [
      db.putIf('a', 1, { ifAbsent: true, ifRevision: 1 } as never),
      'INVALID_OPTION',
      /ifRevision and ifAbsent/,
    ],
  ]
  for (const [call, code, says] of cases) {
    const error = await rejection(call)
    assert.ok(ConcordError.is(error))
    assert.equal(error.code, code, error.message)
    assert.match(error.message, says)
    assert.equal(error.outcome, 'not-applied')
  }
  assert.equal(await db.get('a'), undefined)
})

test('an option by the name that it has in another store is refused with its name here', async (t) => {
  const db = await memoryNode(t)
  const put = (options: unknown) => db.put('a', 1, options as never)
  const cases: [call: Promise<unknown>, says: RegExp][] = [
    ...['ttlMs', 'expire', 'ex', 'EX', 'px', 'PXAT', 'expiresIn', 'expires_at', 'maxAge', 'lease'].map(
      (name): [Promise<unknown>, RegExp] => [put({ [name]: 3 }), /Did you mean "ttl", in seconds\?/],
    ),
    [put({ timeout: 3 }), /Did you mean "timeoutMs"\?/],
    [put({ deadline: 3 }), /Did you mean "timeoutMs"\?/],
    [put({ NX: true }), /"ifAbsent" is an option of putIf \(/],
    [put({ ifRevision: 1 }), /"ifRevision" is an option of putIf and deleteIf/],
    [db.delete('a', { version: 1 } as never), /"ifRevision" is an option of putIf and deleteIf/],
    [db.putIf('a', 1, { nx: true } as never), /Did you mean "ifAbsent"\?/],
    [db.increment('a', { amount: 1 } as never), /Did you mean "by"\?/],
    [put('60s'), /Write \{ ttl: 60 \}/],
    [put('EX'), /Write \{ ttl: SECONDS \}/],
    [db.touch('a', { ttl: 60 } as never), /ttl: found an object, expected seconds.* Write 60\./],
    [db.putMany([{ key: 'a', value: 1, ttlMs: 3 } as never]), /Did you mean "ttl", in seconds\?/],
    [db.txn((tx) => tx.put('a', 1, { px: 3 } as never)), /Did you mean "ttl", in seconds\?/],
    [db.entries('a/' as never).next(), /Write \{ prefix: "a\/" \}/],
  ]
  for (const [call, says] of cases) assert.match((await rejection(call)).message, says)
  assert.doesNotMatch((await rejection(put({ colour: 1 }))).message, /Did you mean|is an option of/)
  assert.equal(await db.get('a'), undefined)
})

test('two stores in one process are independent', async (t) => {
  const one = await memoryNode(t)
  const two = await memoryNode(t)
  await one.put('a', 1)
  assert.equal(await two.get('a'), undefined)
  assert.notEqual((await one.status()).clusterId, (await two.status()).clusterId)
})
