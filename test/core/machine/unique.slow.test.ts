// A command is refused exactly if it would leave two keys with the same value under a unique index: whatever
// it contains, on every node, after any number of restarts, and while indexes are created and dropped.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { gzipSync } from 'node:zlib'
import { Writer } from '../../../core/codec/bytes.ts'
import {
  deepEqualValues,
  encodeValue,
  openStored,
  packCompressed,
  valueBody,
} from '../../../core/codec/index.ts'
import { collectDue, createMachine, duplicateKeys, scan } from '../../../core/machine/index.ts'
import type { CommandResult, IndexDefinition, Machine, Op, Slice } from '../../../core/machine/index.ts'
import { compareValues, fieldAt } from '../../../plugins/query/values.ts'
import { pick, type RandomInteger, seededIntegers } from '../../support/seeds.ts'
import { c, dump, load, Log, plain, replay, snapshotBytes } from '../../support/machine.ts'

const INDEXES: Readonly<Record<string, IndexDefinition>> = {
  mail: { prefix: '', paths: [['mail']], unique: true, multi: false },
  both: { prefix: 'a/', paths: [['mail'], ['list', '0']], unique: true, multi: false },
  items: { prefix: 'b\ud83d', paths: [['list']], unique: true, multi: true },
  itself: { prefix: 'n', paths: [[]], unique: true, multi: false },
}
const KEYS = ['a/', 'b\u{1f600}', 'b\u{1f601}', 'n', 'n\uffff']
const LONG = 'a long text that shrinks '.repeat(40)

type Note = { readonly create?: string; readonly drop?: string }

const indexer: Slice = {
  name: 'indexer',
  version: 1,
  apply({ indexes, put }, { create, drop }: Note) {
    if (create !== undefined) indexes.create(create, INDEXES[create]!)
    if (drop !== undefined) indexes.drop(drop)
    const steps = indexes.list().map(({ name }) => [name, indexes.build(name, 5)])
    put('steps', steps)
    return steps
  },
}

const anyScalar = (chance: RandomInteger): unknown =>
  pick(chance, [
    ...[0, -0, NaN, 1, 1n, '1', '', '\0', '\ud800', '\ud801', LONG, `${LONG}.`, true, null, undefined],
    ...[new Date(5), new Date(NaN), new Uint8Array([1]), [1], 2n ** 70n, -(2n ** 70n)],
    ...Array.from({ length: 12 }, () => chance(60)),
  ])

const anyValue = (chance: RandomInteger): unknown =>
  chance(4) === 0
    ? (anyScalar(chance) ?? 5)
    : { mail: anyScalar(chance), list: [anyScalar(chance), anyScalar(chance)], text: LONG }

function anyOp(chance: RandomInteger): Op<unknown> {
  const key = pick(chance, KEYS) + chance(6)
  const ttlMs = chance(3) === 0 ? 1 + chance(40) : undefined
  const op = pick(chance, ['put', 'put', 'put', 'put', 'delete', 'touch', 'increment'] as const)
  if (op === 'put') return { op, key, value: anyValue(chance), ttlMs }
  if (op === 'touch') return { op, key, ttlMs: 1 + chance(40) }
  return op === 'delete' ? { op, key } : { op, key: `n${chance(6)}`, by: 1, ttlMs }
}

/** The values of the keys afterwards; undefined when an increment fails. */
function after(alive: ReadonlyMap<string, unknown>, ops: readonly Op<unknown>[]) {
  const held = new Map(alive)
  for (const op of ops) {
    if (op.op === 'put') held.set(op.key, op.value)
    if (op.op === 'delete') held.delete(op.key)
    if (op.op !== 'increment') continue
    const current = held.get(op.key) ?? (held.has(op.key) ? null : 0)
    if (typeof current === 'bigint') held.set(op.key, current + 1n)
    else if (typeof current !== 'number' || Number.isNaN(current)) return undefined
    else held.set(op.key, current + 1)
  }
  return held
}

const counts = (one: unknown): boolean =>
  one !== undefined &&
  one !== null &&
  (typeof one !== 'object' || one instanceof Date || one instanceof Uint8Array)

/** Compares every pair. */
function hasTwoAlike(held: ReadonlyMap<string, unknown>, { prefix, paths, multi }: IndexDefinition): boolean {
  const seen: (readonly unknown[])[] = []
  for (const [key, value] of held) {
    if (!key.startsWith(prefix)) continue
    const members = paths.map((path) => fieldAt(value, path))
    const [only] = members
    const its = multi && Array.isArray(only) ? only.map((item: unknown) => [item]) : [members]
    const whole = its.filter((list) => list.every(counts))
    const isAlike = (a: readonly unknown[]) =>
      whole.some((b) => a.every((one, at) => compareValues(one, b[at]) === 0))
    if (seen.some(isAlike)) return true
    seen.push(...whole)
  }
  return false
}

function aliveAt({ users, clusterTime }: Machine, now: number): Map<string, unknown> {
  const time = Math.max(clusterTime, now)
  const records = [...scan(users)].filter(({ expiresAt }) => expiresAt === 0 || expiresAt > time)
  return new Map(records.map(({ key, value }) => [key, openStored(value)]))
}

/** Compressed, as a plugin would send it. */
function compressed(op: Op<unknown>): Op<unknown> {
  if (op.op !== 'put' || typeof op.value !== 'object' || op.value === null) return op
  const writer = new Writer(256)
  encodeValue(writer, op.value)
  const body = valueBody(writer.take())
  return { ...op, value: packCompressed('gzip', body.length, gzipSync(body)) }
}

for (const seed of [91, 92, 93, 94]) {
  test(`any command is refused exactly if two values would be equal (seed ${seed})`, () => {
    const chance = seededIntegers(seed)
    const log = new Log([indexer])
    const results: unknown[] = []
    const one = (command: Parameters<Log['one']>[0]): unknown => {
      results.push(log.one(command))
      return results.at(-1)
    }
    one(c.sliceRegister('indexer', 1))
    // Some indexes exist before any key, and are in force at once.
    for (const create of Object.keys(INDEXES)) if (chance(2) === 0) one(c.slice(16, 1, { create }))
    let refused = 0
    for (let i = 0; i < 500; i++) {
      log.clusterTime += chance(6)
      const { machine } = log
      const name = pick(chance, Object.keys(INDEXES))
      if (chance(12) === 0) one(c.slice(16, 1, chance(4) === 0 ? { drop: name } : { create: name }))
      if (chance(6) === 0) one(c.slice(16, 1, {}))
      if (chance(20) === 0) one(c.expire(log.term, collectDue(machine, log.clusterTime, 3)))
      const ops = Array.from({ length: chance(2) === 0 ? 1 : 1 + chance(5) }, () => anyOp(chance))
      const held = after(aliveAt(machine, log.clusterTime), ops)
      const inForce = [...machine.indexes.values()].filter(({ building }) => building === undefined)
      const isTaken = held !== undefined && inForce.some(({ definition }) => hasTwoAlike(held, definition))
      const sent = chance(4) === 0 ? ops.map(compressed) : ops
      const requestId = chance(4) === 0 ? `r${i}` : undefined
      const command = chance(2) === 0 ? c.batch(sent, { requestId }) : c.txn([], sent, [], { requestId })
      const { refused: code } = one(command) as { readonly refused?: string }
      assert.equal(code, isTaken ? 'NOT_UNIQUE' : undefined, `command ${i}`)
      assert.deepEqual([...duplicateKeys(machine)], [])
      refused += Number(isTaken)
    }
    assert.ok(refused > 10, `${refused} were refused`)

    let restarted = createMachine([indexer])
    const again: CommandResult[] = []
    for (const entry of log.entries) {
      again.push(...replay(restarted, [entry]))
      if (chance(10) === 0) restarted = load(snapshotBytes(restarted), [indexer])
    }
    assert.ok(deepEqualValues(again.map(plain), results))
    assert.ok(deepEqualValues(dump(restarted), dump(log.machine)))
  })
}
