// Indexes of users' keys: compared with a scan of all keys, after any log, restarts and snapshots.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { compareKeys, openStored } from '../../../core/codec/index.ts'
import { createMachine, duplicateKeys, dueAt, find, pluginSpace, scan } from '../../../core/machine/index.ts'
import type { IndexDefinition, Machine } from '../../../core/machine/index.ts'
import { beginningWith } from '../../../core/machine/keyspace/order.ts'
import { between, keyStart, indexKeyOf } from '../../../core/machine/indexes/index-keys.ts'
import { compareValues, fieldAt } from '../../../plugins/query/values.ts'
import { pick, seededIntegers } from '../../support/seeds.ts'
import { c, contents, dump, load, Log, replay, snapshotBytes } from '../../support/machine.ts'
import { anyIndex, anyValue, commitAny, notes } from './workload.ts'

/**
 * The expected contents of an index, by a scan of all keys: ordered by the index keys of their fields, then by
 * key.
 */
function naive({ users }: Machine, { prefix, paths, multi }: IndexDefinition): string[] {
  const found: { key: string; indexKeys: string }[] = []
  for (const { key, value } of scan(users, { prefix })) {
    const members = paths.map((path) => fieldAt(openStored(value), path))
    const [only] = members
    const lists =
      multi && Array.isArray(only)
        ? only.filter((item) => item !== undefined).map((item) => [item])
        : [members]
    const indexKeys = lists.map((list) => list.map((m) => indexKeyOf(m)).join(''))
    for (const one of new Set(indexKeys)) found.push({ key, indexKeys: one })
  }
  return found
    .toSorted((a, b) => compareKeys(a.indexKeys, b.indexKeys) || compareKeys(a.key, b.key))
    .map(({ key }) => key)
}

const all = { from: '', to: 'z' }

function checkIndexes(machine: Machine, label: string): void {
  for (const [name, { list, definition }] of machine.indexes) {
    while (!list.catchUp(machine.users));
    const expected = naive(machine, definition)
    const keys = list.find({ ranges: [all] })!.entries.map((entry) => list.keyOf(entry))
    const wrong = expected.findIndex((key, at) => keys[at] !== key)
    assert.equal(wrong, -1, `${name}, ${label}: at ${wrong}, ${keys[wrong]} is not ${expected[wrong]}`)
    assert.equal(list.count([all]), expected.length, `${name}, ${label}`)
  }
}

describe('an index finds the same keys as a scan', () => {
  for (const seed of [71, 72, 73, 74]) {
    test(`after any log, with regular updates of the index, and after snapshots (seed ${seed})`, () => {
      const chance = seededIntegers(seed)
      const log = new Log([notes])
      for (let i = 0; i < 1500; i++) {
        if (log.machine.indexes.size === 0) {
          log.one(c.sliceRegister('notes', 1))
          const { id } = pluginSpace(log.machine, 'notes')!
          for (let n = 0; n < 4; n++) log.one(c.slice(id, 1, { index: anyIndex(chance) }))
        }
        commitAny(log, chance, 300)
        if (chance(60) === 0) checkIndexes(log.machine, `entry ${i}`)
        if (chance(300) === 0) {
          log.machine = load(snapshotBytes(log.machine), [notes])
          checkIndexes(log.machine, `entry ${i}, loaded`)
        }
      }
      checkIndexes(log.machine, 'in the end')
    })
  }

  test('also when more keys change than it records', () => {
    const log = new Log([notes])
    log.one(c.sliceRegister('notes', 1))
    log.one(c.slice(16, 1, { index: { prefix: '', paths: [[]], unique: false, multi: false } }))
    const { list } = log.machine.indexes.get('notes/')!
    while (!list.catchUp(log.machine.users));
    const chance = seededIntegers(5)
    for (let i = 0; i < 90; i++) {
      log.commit(
        c.batch(
          Array.from({ length: 500 }, () => ({ op: 'put', key: `k${chance(40_000)}`, value: chance(90) })),
        ),
      )
    }
    checkIndexes(log.machine, 'after 45,000 changes')
  })

  test('also after it was discarded for lack of room, with writes during both walks', () => {
    const log = new Log([notes])
    log.one(c.sliceRegister('notes', 1))
    const chance = seededIntegers(6)
    const put = () => ({ op: 'put', key: `k${chance(3000)}`, value: 'v'.repeat(chance(30)) }) as const
    const write = () =>
      log.commit(c.batch([...Array.from({ length: 200 }, put), { op: 'delete', key: put().key }]))
    for (let i = 0; i < 15; i++) write()
    log.one(c.slice(16, 1, { index: { prefix: '', paths: [[]], unique: false, multi: false } }))
    const { users, indexes } = log.machine
    const { list } = indexes.get('notes/')!
    while (!list.catchUp(users)) write()
    list.hasRoom = () => false
    write()
    assert.deepEqual([list.catchUp(users), list.isBuilt, list.heapBytes], [false, false, 0])
    list.hasRoom = () => true
    while (!list.catchUp(users)) write()
    checkIndexes(log.machine, 'after the second build')
    const { entries } = list.find({ ranges: [{ from: '', to: 'z' }] })!
    assert.equal(list.heapBytes, entries.join('').length + 40 * entries.length)
  })
})

test('index keys sort like their values, whatever key follows', () => {
  const chance = seededIntegers(9)
  const texts = ['', '\0', '\0\0', 'a', 'a\0', 'a\0b', 'a\u0001', 'ab', '\uffee', '\u{1f600}', '\ud800', 'é']
  const numbers = [0, -0, 1, -1, 0.5, -0.5, 1e300, -1e300, 5e-324, Infinity, -Infinity, NaN, 255, 256]
  const bigints = [0n, 1n, -1n, 15n, 16n, -16n, 255n, 2n ** 64n, -(2n ** 64n), 2n ** 200n, -(2n ** 200n)]
  const values: readonly unknown[] = [
    ...[...texts, ...numbers, ...bigints, null, true, false, [1], new Set([1]), new Map(), { a: 1 }],
    ...[0, -1, 1e12, NaN].map((time) => new Date(time)),
    ...['', '00', '0001', 'ff'].map((hex) => new Uint8Array(Buffer.from(hex, 'hex'))),
  ]
  const keys = ['k', '\0', '\u0001x', '\u0002', 'ÿ', '\u{1f600}']
  for (let i = 0; i < 20_000; i++) {
    const [a, b] = [pick(chance, values), pick(chance, values)]
    const [before, behind] = [indexKeyOf(a) + pick(chance, keys), indexKeyOf(b) + pick(chance, keys)]
    const expected = Math.sign(compareValues(a, b))
    if (expected !== 0)
      assert.equal(Math.sign(compareKeys(before, behind)), expected, `${String(a)} ${String(b)}`)
    assert.ok(keys.includes(before.slice(keyStart(before, 1))))
    const both = indexKeyOf(a) + indexKeyOf(b) + pick(chance, keys)
    assert.ok(keys.includes(both.slice(keyStart(both, 2))))
    const { from, to } = beginningWith(indexKeyOf(a))
    const isIn = compareKeys(from, behind) <= 0 && compareKeys(behind, to) < 0
    assert.equal(isIn, indexKeyOf(a) === indexKeyOf(b))
  }
  const long = (end: string): string => 'x'.repeat(400) + end
  const range = between('', { least: long('b') })
  assert.ok(compareKeys(indexKeyOf(long('c')), range.from) >= 0)
  const start = between('', { start: long('').slice(0, 300) })
  assert.ok(
    compareKeys(indexKeyOf(long('a')), start.from) >= 0 && compareKeys(indexKeyOf(long('a')), start.to) < 0,
  )
})

describe('a unique index', () => {
  const email: IndexDefinition = { prefix: 'users/', paths: [['email']], unique: true, multi: false }
  const withUsers = (): Log => {
    const log = new Log([notes])
    log.one(c.put('users/ada', { email: 'ada@example.org' }))
    log.one(c.put('users/bob', { email: 'bob@example.org' }))
    log.one(c.sliceRegister('notes', 1))
    log.one(c.slice(16, 1, { index: email }))
    return log
  }
  const taken = (key: string, other: string) => ({
    refused: 'NOT_UNIQUE',
    details: { index: 'email', key, other },
  })

  test('refuses a duplicate value in every kind of write', () => {
    const log = withUsers()
    const before = dump(log.machine)
    const ada = { email: 'ada@example.org' }
    assert.deepEqual(log.one(c.put('users/eve', ada)), taken('users/eve', 'users/ada'))
    const ops = [
      { op: 'put', key: 'other/eve', value: 1 },
      { op: 'put', key: 'users/eve', value: ada },
    ] as const
    assert.deepEqual(log.one(c.batch(ops)), taken('users/eve', 'users/ada'))
    assert.deepEqual(log.one(c.txn([], ops)), taken('users/eve', 'users/ada'))
    assert.deepEqual(
      log.one(c.txn([{ key: 'users/ada', revision: 99 }], [], ops)),
      taken('users/eve', 'users/ada'),
    )
    const twice = ['users/x', 'users/y'].map((key) => ({ op: 'put', key, value: { email: 'new' } }) as const)
    assert.deepEqual(log.one(c.batch(twice)), taken('users/y', 'users/x'))
    const { appliedIndex, ...after } = dump(log.machine) as { appliedIndex: number; hash: string }
    assert.deepEqual({ ...after, appliedIndex: 4, hash: '' }, { ...(before as object), hash: '' })
    assert.equal(appliedIndex, 9)
  })

  test('allows a value to move from one key to another, and ignores missing values and null', () => {
    const log = withUsers()
    const swap = [
      { op: 'put', key: 'users/ada', value: { email: 'bob@example.org' } },
      { op: 'put', key: 'users/bob', value: { email: 'ada@example.org' } },
    ] as const
    assert.ok('results' in (log.one(c.batch(swap)) as object))
    for (const value of [{ email: null }, {}, 5, { email: { a: 1 } }, { email: undefined }]) {
      for (const key of ['users/x', 'users/y'])
        assert.ok('revision' in (log.one(c.put(key, value)) as object))
    }
    assert.ok('revision' in (log.one(c.put('else/ada', { email: 'ada@example.org' })) as object))
    log.one(c.delete('users/bob'))
    assert.ok('revision' in (log.one(c.put('users/eve', { email: 'ada@example.org' })) as object))
  })

  test('does not count the value of an expired key', () => {
    const log = withUsers()
    log.one(c.put('users/tmp', { email: 'tmp' }, { ttlMs: 10 }))
    assert.deepEqual(log.one(c.put('users/eve', { email: 'tmp' })), taken('users/eve', 'users/tmp'))
    log.clusterTime += 10
    const { revision } = log.machine
    assert.deepEqual(log.one(c.put('users/eve', { email: 'tmp' })), { revision: revision + 2 })
    assert.deepEqual(Object.keys(contents(log.machine)), ['users/ada', 'users/bob', 'users/eve'])
  })

  test('compares long values completely', () => {
    const log = withUsers()
    const long = 'x'.repeat(5000)
    log.one(c.put('users/x', { email: `${long}1` }))
    assert.ok('revision' in (log.one(c.put('users/y', { email: `${long}2` })) as object))
    assert.deepEqual(log.one(c.put('users/z', { email: `${long}2` })), taken('users/z', 'users/y'))
  })

  test('is built in steps and reports existing duplicates', () => {
    for (const late of ['none', 'before', 'behind', 'mended'] as const) {
      const log = new Log([notes])
      for (let i = 10; i < 50; i++) log.one(c.put(`users/${i}`, { email: i }))
      log.one(c.sliceRegister('notes', 1))
      const step = () => log.one(c.slice(16, 1, {})) as { answer: [unknown, unknown[]] }
      log.one(c.slice(16, 1, { index: email }))
      step()
      if (late === 'before') log.one(c.put('users/10', { email: 49 }))
      if (late === 'behind' || late === 'mended') log.one(c.put('users/49', { email: 10 }))
      if (late === 'mended') log.one(c.put('users/49', { email: 99 }))
      const steps: unknown[] = []
      for (let i = 0; i < 20 && log.machine.indexes.size > 0; i++) steps.push(...step().answer[1])
      const restored = load(snapshotBytes(log.machine), [notes])
      assert.deepEqual(dump(restored), dump(log.machine))
      if (late === 'none' || late === 'mended') {
        assert.deepEqual(steps.at(-1), true, late)
        assert.deepEqual(log.one(c.put('users/x', { email: 11 })), taken('users/x', 'users/11'))
      } else {
        assert.deepEqual(steps.at(-1), { state: 'refused', keys: ['users/10', 'users/49'] })
        assert.ok('revision' in (log.one(c.put('users/x', { email: 11 })) as object))
      }
    }
  })

  test('is never violated by any log while it is in force', () => {
    for (const seed of [81, 82, 83]) {
      const chance = seededIntegers(seed)
      const { change: _, ...plainNotes } = notes
      const log = new Log([plainNotes])
      log.one(c.sliceRegister('notes', 1))
      log.one(c.slice(16, 1, { index: { prefix: '', paths: [[]], unique: true, multi: false } }))
      let refused = 0
      for (let i = 0; i < 800; i++) {
        log.clusterTime += chance(5)
        const [key, value] = [`k${chance(80)}`, anyValue(chance)]
        const { users, clusterTime } = log.machine
        const isAlike = (one: { key: string; value: unknown }) =>
          one.key !== key &&
          !dueAt(users, find(users, one.key), Math.max(clusterTime, log.clusterTime)) &&
          value !== null &&
          (typeof value !== 'object' || value instanceof Uint8Array) &&
          compareValues(openStored(one.value as never), value) === 0
        const other = [...scan(users)].find(isAlike)
        const result = log.one(c.put(key, value, { ttlMs: chance(3) === 0 ? 1 + chance(90) : undefined }))
        assert.deepEqual(
          result,
          other === undefined
            ? { revision: log.machine.revision }
            : { refused: 'NOT_UNIQUE', details: { index: '', key, other: other.key } },
        )
        if (other !== undefined) refused++
      }
      assert.ok(refused > 50)
      const again = createMachine([plainNotes])
      replay(again, log.entries)
      assert.deepEqual(dump(again), dump(log.machine))
    }
  })
})

test('a change that a slice refuses is undone completely', () => {
  const log = new Log([notes])
  log.one(c.sliceRegister('notes', 1))
  log.one(c.put('a', 1))
  log.one(c.put('b', 1, { ttlMs: 10 }))
  const counted = () => openStored([...scan(log.machine.spaces.get(16)!)][0]!.value)
  assert.equal(counted(), 2)
  const ops = [
    { op: 'put', key: 'c', value: 1 },
    { op: 'put', key: 'd', value: 98 },
    { op: 'increment', key: 'd', by: 1 },
  ] as const
  assert.deepEqual(log.one(c.batch(ops)), {
    refused: 'RULE_BROKEN',
    details: { why: 'no key is 99', key: 'd' },
  })
  assert.equal(counted(), 2)
  assert.ok('results' in (log.one(c.batch(ops.slice(0, 2))) as object))
  assert.equal(counted(), 4)
  log.one(c.delete('a'))
  log.clusterTime += 10
  log.one(c.put('b', 2))
  assert.equal(counted(), 3)
})

test('keys that violate a unique index are found, as fsck does', () => {
  const { change: _, ...plainNotes } = notes
  const log = new Log([plainNotes])
  log.one(c.sliceRegister('notes', 1))
  log.one(c.slice(16, 1, { index: { prefix: 'a/', paths: [[]], unique: true, multi: false } }))
  for (const key of ['a/1', 'a/2', 'b/1']) log.one(c.put(key, key === 'b/1' ? 'a/1' : key))
  assert.deepEqual([...duplicateKeys(log.machine)], [])
  log.machine.rules = undefined
  log.one(c.put('a/3', 'a/2'))
  assert.deepEqual([...duplicateKeys(log.machine)], [{ index: '', keys: ['a/2', 'a/3'] }])
})
