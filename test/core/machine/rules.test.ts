// Rules for users' keys, on nodes with different histories: one has replayed the log, another has loaded a
// snapshot.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { Refused } from '../../../core/machine/commands/result.ts'
import { createMachine } from '../../../core/machine/index.ts'
import type { IndexDefinition, Slice } from '../../../core/machine/index.ts'
import { seededIntegers } from '../../support/seeds.ts'
import { c, contents, dump, load, Log, replay, snapshotBytes } from '../../support/machine.ts'

const byMember: IndexDefinition = {
  prefix: '',
  paths: [['m']],
  unique: true,
  multi: false,
}

type Note = { readonly create?: string; readonly definition?: IndexDefinition }

/** Creates indexes and stores their state, like the slice of queries. */
const keeper: Slice = {
  name: 'keeper',
  version: 1,
  apply({ indexes, put }, { create, definition = byMember }: Note) {
    if (create !== undefined) indexes.create(create, definition)
    const steps = indexes.list().map(({ name }) => [name, indexes.build(name, 50)])
    if (steps.length > 0) put('steps', steps)
    return steps
  },
}

/** Counts the changes that it gets, and refuses one value. */
const counter = (name: string): Slice => ({
  name,
  version: 1,
  apply: (space) => space.get('changes') ?? 0,
  change(space, { value }) {
    space.put('changes', (space.get<number>('changes') ?? 0) + 1)
    return value === 'bad' ? `${name} refuses it` : undefined
  },
})

const answerOf = (result: unknown): unknown => (result as { readonly answer: unknown }).answer

const begun = (...slices: readonly Slice[]): Log => {
  const log = new Log(slices)
  for (const { name } of slices) log.one(c.sliceRegister(name, 1))
  return log
}

describe('a restarted node decides like one that was not restarted', () => {
  test('which two keys it names when a unique index is refused', () => {
    let refused = 0
    for (let seed = 1; seed <= 30; seed++) {
      const chance = seededIntegers(seed)
      const log = begun(keeper)
      for (let i = 0; i < 200; i++) log.one(c.put(`k${i + 100}`, { m: i }))
      log.one(c.slice(16, 1, { create: 'm' }))
      log.one(c.slice(16, 1, {}))
      // Among the keys that the index already contains, in random order.
      for (let i = 0; i < 60; i++) log.one(c.put(`k${100 + chance(100)}`, { m: chance(5) }))
      const restarted = load(snapshotBytes(log.machine), [keeper])
      for (let i = 0; i < 9; i++) log.one(c.slice(16, 1, {}))
      refused += Number(log.machine.indexes.size === 0)
      replay(restarted, log.entries)
      assert.deepEqual(dump(restarted), dump(log.machine), `seed ${seed}`)
    }
    assert.equal(refused, 30)
  })

  test('in which order a slice gets its indexes, and slices are called', () => {
    const log = begun(counter('zoe'), keeper, counter('amy'))
    const { keeper: id } = Object.fromEntries(log.machine.spaceIds)
    for (const create of ['z', 'a', 'm']) log.one(c.slice(id!, 1, { create }))
    const restarted = load(snapshotBytes(log.machine), [...log.machine.slices.values()])
    const results = [c.slice(id!, 1, {}), c.put('k', 'bad')].map((command) => log.one(command))
    assert.deepEqual(results[1], { refused: 'RULE_BROKEN', details: { why: 'zoe refuses it', key: 'k' } })
    assert.deepEqual(replay(restarted, log.entries)[1], results[1])
    assert.deepEqual(dump(restarted), dump(log.machine))
  })
})

test('a refused call is not recorded, even if slices have written for expired keys', () => {
  const log = begun(counter('amy'))
  log.one(c.put('k', 1, { ttlMs: 10 }))
  log.clusterTime += 10
  const refused = { refused: 'RULE_BROKEN', details: { why: 'amy refuses it', key: 'k' } }
  assert.deepEqual(log.one(c.put('k', 'bad', { requestId: 'r' })), refused)
  assert.equal(log.machine.requests.count, 0)
  assert.equal(answerOf(log.one(c.slice(16, 1, {}))), 2)
  assert.deepEqual(contents(log.machine), {})
})

test('a unique index over expired keys waits until they are removed', () => {
  const log = begun(keeper)
  log.one(c.put('a', { m: 1 }, { ttlMs: 10 }))
  log.one(c.put('b', { m: 1 }))
  log.clusterTime += 10
  const building = { steps: [['m', { state: 'building' }]] }
  assert.deepEqual(answerOf(log.one(c.slice(16, 1, { create: 'm' }))), building.steps)
  assert.deepEqual(answerOf(log.one(c.slice(16, 1, {}))), building.steps)
  log.one(c.expire(log.term, [{ space: 0, key: 'a' }]))
  assert.deepEqual(answerOf(log.one(c.slice(16, 1, {}))), [['m', { state: 'ready' }]])
  assert.ok('refused' in (log.one(c.put('c', { m: 1 })) as object))
})

test('a unique index that many keys violate is refused at once, and does not collect them', () => {
  const log = begun(keeper)
  for (let i = 100; i < 400; i++) log.one(c.put(`k${i}`, { m: 'same' }))
  const refused = { state: 'refused', keys: ['k100', 'k101'] }
  assert.deepEqual(answerOf(log.one(c.slice(16, 1, { create: 'm' }))), [['m', refused]])
})

test('a key with a long list under a unique index is not read once for each item', () => {
  const log = begun(keeper)
  const items = Array.from({ length: 2000 }, (_, i) => i)
  log.one(c.slice(16, 1, { create: 'm', definition: { ...byMember, multi: true } }))
  log.one(c.put('k', { m: items }))
  const { unique } = log.machine.indexes.get('keeper/m')!
  let reads = 0
  const { definition } = unique!
  Object.defineProperty(definition, 'multi', { get: () => (reads++, true) })
  assert.ok('revision' in (log.one(c.put('k', { m: [...items, 'more'] })) as object))
  assert.ok(reads > 0 && reads < 10, `${reads} times`)
})

test('a rule of a later version of a slice waits until that version is in force', () => {
  const before: Slice = { name: 'amy', version: 1, apply: () => undefined }
  const now: Slice = {
    ...counter('amy'),
    version: 2,
    change: (space, change, meta) =>
      meta.version < 2 ? undefined : counter('amy').change!(space, change, meta),
  }
  const log = begun(before)
  log.one(c.put('k', 'bad'))
  const upgraded = createMachine([now])
  replay(upgraded, log.entries)
  assert.deepEqual(dump(upgraded), dump(log.machine))
  log.machine = upgraded
  log.one(c.sliceRegister('amy', 2))
  assert.deepEqual(log.one(c.put('k', 'bad')), {
    refused: 'RULE_BROKEN',
    details: { why: 'amy refuses it', key: 'k' },
  })
})

test('an error of a slice that observes changes names the plugin and the key', () => {
  const cases: readonly (readonly [() => unknown, string])[] = [
    [
      () => {
        throw new TypeError('no such thing')
      },
      'threw an error: no such thing',
    ],
    [async () => undefined, 'returned a promise; it must return the reason'],
    [() => 5, 'returned a number; it must return the reason'],
  ]
  for (const [change, why] of cases) {
    const { refused, details } = begun({ ...counter('amy'), change }).one(c.put('k', 1)) as Refused
    assert.equal(refused, 'PLUGIN_FAILED')
    assert.ok(String(details['why']).startsWith(`plugin "amy": change of the key "k" ${why}`))
  }
})

test('check sees what change wrote for the whole command, and its refusal discards that', () => {
  const log = begun({
    ...counter('amy'),
    prefix: 'a/',
    check: (space) => (space.get<number>('changes')! % 2 === 0 ? undefined : 'only in pairs'),
  })
  const putAll = (...keys: string[]) => log.one(c.batch(keys.map((key) => ({ op: 'put', key, value: 1 }))))
  putAll('a/1', 'a/2')
  const refused = { refused: 'RULE_BROKEN', details: { why: 'only in pairs', key: 'a/3' } }
  assert.deepEqual(putAll('b', 'a/3'), refused)
  putAll('a/4', 'a/5')
  assert.deepEqual(Object.keys(contents(log.machine)), ['a/1', 'a/2', 'a/4', 'a/5'])
  assert.equal(answerOf(log.one(c.slice(16, 1, {}))), 4)
})

test("a scan of the users' keys with overdue includes those whose expiry is still to come", () => {
  const log = begun({
    name: 'amy',
    version: 1,
    apply: ({ users }, overdue: boolean) => Array.from(users.scan({ overdue }), ({ key }) => key),
  })
  log.one(c.put('a', 1, { ttlMs: 10 }))
  log.one(c.put('b', 1))
  log.clusterTime += 10
  assert.deepEqual(answerOf(log.one(c.slice(16, 1, false))), ['b'])
  assert.deepEqual(answerOf(log.one(c.slice(16, 1, true))), ['a', 'b'])
})

test('a change that a slice keeps has its values after the key was overwritten', () => {
  for (const bytes of [100, 10_000, 40_000]) {
    const kept: { readonly previous: unknown; readonly value: unknown }[] = []
    const log = begun({ name: 'kept', version: 1, apply: () => 0, change: (_, seen) => void kept.push(seen) })
    const [a, b, last] = ['a', 'b', 'c'].map((letter) => letter.repeat(bytes))
    log.commit(c.put('k', a), c.put('k', b), c.put('k', last))
    const seen = kept.flatMap(({ previous, value }) => [previous, value])
    assert.deepEqual(seen, [undefined, a, a, b, b, last], `${bytes} bytes`)
  }
})
