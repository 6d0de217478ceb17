// The memory of small values: it contains what was stored, releases what is no longer needed, and is never
// shared outside the machine.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { encodedOf, openStored } from '../../../core/codec/index.ts'
import {
  type Arena,
  MAX_CELL_BYTES,
  createArena,
  lengthAt,
  release,
  slabAt,
  startAt,
  store,
  storeOver,
} from '../../../core/machine/keyspace/arena.ts'
import {
  createBudget,
  openView,
  recordAt,
  scan,
  snapshotSource,
  stateHash,
  valueAt,
} from '../../../core/machine/index.ts'
import {
  bytesAt,
  createKeyspace,
  encodedAt,
  find,
  insert,
  openAt,
  remove,
  replace,
} from '../../../core/machine/keyspace/keyspace.ts'
import { pick, type RandomInteger, seededIntegers } from '../../support/seeds.ts'
import { c, contents, load, Log, snapshotBytes } from '../../support/machine.ts'

/** The unused space that a few sizes in use may have: one slab each. */
const SLACK_BYTES = 512 * 1024

/** Any size that a cell may have, small ones as often as large ones. */
const anySize = (chance: RandomInteger): number => Math.min(MAX_CELL_BYTES, 2 + chance(2 ** (1 + chance(12))))

const anyBytes = (chance: RandomInteger, bytes: number): Buffer => Buffer.alloc(bytes, 1 + chance(255))

class Model {
  readonly arena: Arena = createArena((slot, place) => {
    this.moves++
    this.places.set(slot, place)
  })
  readonly places = new Map<number, number>()
  readonly values = new Map<number, Buffer>()
  moves = 0

  put(slot: number, bytes: Buffer): void {
    const place = this.places.get(slot)
    this.values.set(slot, bytes)
    if (place !== undefined && storeOver(this.arena, place, bytes, 0, bytes.length)) return
    this.places.set(slot, store(this.arena, slot, bytes, 0, bytes.length))
    if (place !== undefined) release(this.arena, place)
  }

  drop(slot: number): void {
    const place = this.places.get(slot)
    if (place === undefined) return
    this.places.delete(slot)
    this.values.delete(slot)
    release(this.arena, place)
  }

  check(): void {
    let bytes = 0
    for (const [slot, expected] of this.values) {
      const place = this.places.get(slot)!
      const slab = slabAt(this.arena, place)
      const from = startAt(slab, place)
      assert.deepEqual(slab.bytes.subarray(from, from + lengthAt(slab, from)), expected, `slot ${slot}`)
      bytes += expected.length
    }
    assert.equal(this.arena.liveBytes, bytes, 'liveBytes is the size of all values')
    const held = this.arena.slabs.reduce((sum, slab) => sum + (slab?.bytes.length ?? 0), 0)
    assert.equal(this.arena.heldBytes, held, 'heldBytes is the size of all slabs')
  }
}

describe('the arena', () => {
  for (const seed of [1, 2, 3]) {
    test(`returns the stored values after any sequence of changes (seed ${seed})`, () => {
      const chance = seededIntegers(seed)
      const model = new Model()
      for (let step = 0; step < 30_000; step++) {
        // The arena grows and shrinks in turn.
        const isGrowing = Math.floor(step / 5000) % 2 === 0
        const slot = chance(2500)
        if (chance(10) < (isGrowing ? 8 : 3)) model.put(slot, anyBytes(chance, anySize(chance)))
        else model.drop(slot)
        if (step % 3000 === 0) model.check()
      }
      model.check()
      assert.ok(model.moves > 0, 'sparse slabs are emptied')
      for (const slot of model.places.keys()) model.drop(slot)
      model.check()
      assert.deepEqual([model.arena.heldBytes, model.arena.liveBytes], [0, 0])
    })
  }

  test('releases the memory of old sizes when the sizes of values change', () => {
    const chance = seededIntegers(4)
    const model = new Model()
    const slots = 6000
    for (let slot = 0; slot < slots; slot++) model.put(slot, anyBytes(chance, 100))
    for (const bytes of [700, 90, 350, 20, 1500]) {
      for (let i = 0; i < slots; i++) {
        model.put((i * 4999) % slots, anyBytes(chance, bytes))
        const { heldBytes, liveBytes } = model.arena
        const most = liveBytes * 1.6 + slots * 16 + SLACK_BYTES
        assert.ok(heldBytes <= most, `${heldBytes} bytes held for ${liveBytes}, ${i} of ${bytes} bytes`)
      }
      model.check()
    }
    const living = model.arena.slabs.filter((slab) => slab !== undefined).length
    assert.equal(model.arena.freeIds.length + living, model.arena.slabs.length, 'slab ids are reused')
  })

  test('shrinks after most values of one size are deleted', () => {
    const chance = seededIntegers(5)
    const model = new Model()
    for (let slot = 0; slot < 20_000; slot++) model.put(slot, anyBytes(chance, 200))
    const full = model.arena.heldBytes
    for (let slot = 0; slot < 20_000; slot++) if (slot % 10 !== 3) model.drop(slot)
    model.check()
    assert.ok(model.arena.heldBytes < full / 5, `${model.arena.heldBytes} of ${full} bytes`)
  })

  test('stores values of any length up to its limit', () => {
    const chance = seededIntegers(6)
    const model = new Model()
    for (let bytes = 1; bytes < MAX_CELL_BYTES; bytes += 1 + (bytes >> 8))
      model.put(bytes, anyBytes(chance, bytes))
    model.put(MAX_CELL_BYTES, anyBytes(chance, MAX_CELL_BYTES))
    model.check()
    const { heldBytes, liveBytes } = model.arena
    assert.ok(heldBytes < liveBytes * 1.35, `${heldBytes} bytes held for ${liveBytes}`)
  })
})

describe('values in a space', () => {
  const anyValue = (chance: RandomInteger): unknown => {
    const units = anySize(chance) * (chance(20) === 0 ? 24 : 1)
    const text = String.fromCharCode(97 + chance(26)).repeat(units)
    return chance(3) === 0 ? { text, n: chance(1000) } : text
  }

  test('are the latest ones, small and large, while others are moved', () => {
    const chance = seededIntegers(7)
    const space = createKeyspace(0)
    const model = new Map<string, unknown>()
    for (let step = 1; step < 20_000; step++) {
      const key = `k${chance(700)}`
      const slot = find(space, key)
      if (chance(4) === 0) {
        if (slot >= 0) remove(space, slot)
        model.delete(key)
        continue
      }
      const value = anyValue(chance)
      const stored = typeof value === 'string' ? value : storedObject(value)
      if (slot < 0) insert(space, key, encodedOf(stored), step, 0)
      else replace(space, slot, encodedOf(stored), step, 0)
      model.set(key, value)
    }
    for (const [key, value] of model) {
      const slot = find(space, key)
      assert.deepEqual(openAt(space, slot), value)
      assert.deepEqual(openStored(valueAt(space, slot)), value)
    }
    assert.equal(space.count, model.size)
    const slots = [...model.keys()].map((key) => find(space, key))
    const small = slots.map((slot) => bytesAt(space, slot)).filter((bytes) => bytes <= MAX_CELL_BYTES)
    const { arena } = space.columns
    assert.equal(
      arena.liveBytes,
      small.reduce((sum, bytes) => sum + bytes, 0),
      'all memory is released',
    )
  })

  test('have the same hash after replaying the log and after loading a snapshot, at every length', () => {
    const log = new Log()
    for (const bytes of [
      0, 1, 63, 64, 127, 128, 4000, 4092, 4093, 4094, 4095, 4096, 4097, 32_763, 32_764, 70_000,
    ]) {
      log.commit(c.put(`text${bytes}`, 'x'.repeat(bytes)), c.put(`bytes${bytes}`, new Uint8Array(bytes)))
      log.commit(c.put(`wide${bytes}`, '€'.repeat(bytes)), c.put(`list${bytes}`, ['y'.repeat(bytes)]))
    }
    const before = stateHash(log.machine)
    assert.equal(before, 'f315dd44e2bc89c3', 'members of earlier versions compute this hash')
    assert.equal(stateHash(load(snapshotBytes(log.machine))), before)
    // A second machine, from the log alone.
    const again = new Log()
    for (const entry of log.entries) again.commitData(entry.data)
    assert.equal(stateHash(again.machine), before)
  })

  test('that have left the machine do not change when their keys change', () => {
    const log = new Log()
    const bytes = (n: number) => new Uint8Array(50).fill(n)
    log.commit(
      c.put('text', 'a'.repeat(50)),
      c.put('bytes', bytes(1)),
      c.put('list', [bytes(1), 'a'.repeat(40)]),
    )
    const { users } = log.machine
    const view = openView(log.machine, { budget: createBudget(1e9) })
    const records = ['text', 'bytes', 'list'].map((key) => recordAt(users, find(users, key)))
    const opened = ['text', 'bytes', 'list'].map((key) => openAt(users, find(users, key)))
    const { changes } = log.commit(
      c.put('text', 'b'.repeat(50)),
      c.put('bytes', bytes(2)),
      c.put('list', [bytes(2), 'b'.repeat(40)]),
    )
    log.commit(c.delete('text'), c.delete('bytes'), c.delete('list'), c.put('other', 'c'.repeat(50)))
    const first = ['a'.repeat(50), bytes(1), [bytes(1), 'a'.repeat(40)]]
    const second = ['b'.repeat(50), bytes(2), [bytes(2), 'b'.repeat(40)]]
    assert.deepEqual(opened, first)
    assert.deepEqual(
      records.map(({ value }) => openStored(value)),
      first,
    )
    assert.deepEqual(
      changes.map(({ previous }) => openStored(previous!.value)),
      first,
    )
    assert.deepEqual(
      changes.map(({ value }) => openStored(value!)),
      second,
    )
    const seen = view.next(10)!.map(({ key, value }) => [key, openStored(value)])
    assert.deepEqual(Object.fromEntries(seen), { text: first[0], bytes: first[1], list: first[2] })
  })

  for (const seed of [1, 2, 3]) {
    test(`are overwritten in place without changing what earlier readers hold (seed ${seed})`, () => {
      const chance = seededIntegers(seed)
      const log = new Log()
      const { users } = log.machine
      const model: Record<string, unknown> = {}
      const checks: (() => void)[] = []
      const expect = (read: () => unknown, expected: unknown): void =>
        void checks.push(() => assert.deepEqual(read(), expected))
      const sizes = [100, 4090, 10_000, MAX_CELL_BYTES - 12, 40_000]
      const change = (): void => {
        const n = chance(2 * sizes.length)
        const key = `k${n}`
        if (chance(6) === 0) return void log.commit(c.touch(key, 1e6))
        const before = model[key]
        const bytes = new Uint8Array(sizes[n % sizes.length]! + chance(8)).fill(chance(256))
        const value =
          chance(8) === 0 ? undefined : pick(chance, [bytes, Buffer.from(bytes).toString('latin1')])
        const [made] = log.commit(value === undefined ? c.delete(key) : c.put(key, value)).changes
        expect(() => made?.previous && openStored(made.previous.value), before)
        if (value === undefined) return void delete model[key]
        model[key] = value
        const record = recordAt(users, find(users, key))
        const opened = openAt(users, find(users, key))
        expect(() => [openStored(made!.value!), openStored(record.value), opened], [value, value, value])
      }
      for (let round = 0; round < 12; round++) {
        const expected = { ...model }
        const view = openView(log.machine, { budget: createBudget(1e9) })
        const source = snapshotSource(log.machine)
        const records = view.next(1 + chance(3)) ?? []
        const pieces: Uint8Array[] = []
        for (let piece = source.next(20_000); piece !== undefined; piece = source.next(20_000)) {
          // A piece is written to disk while entries are applied.
          for (let i = chance(4); i > 0; i--) change()
          pieces.push(Buffer.from(piece))
        }
        for (let i = 0; i < 8; i++) change()
        for (let next = view.next(3); next !== undefined; next = view.next(3)) records.push(...next)
        expect(() => Object.fromEntries(records.map(({ key, value }) => [key, openStored(value)])), expected)
        assert.deepEqual(contents(load(Buffer.concat(pieces), [], 65_536)), expected)
      }
      for (const check of checks) check()
    })
  }

  test('of the same size reuse their memory', () => {
    const log = new Log()
    const { users } = log.machine
    for (const bytes of [100, 10_000, 30_000]) {
      log.commit(c.put('k', 'a'.repeat(bytes)))
      const { buffer, from } = encodedAt(users, find(users, 'k'))
      log.commit(c.put('k', 'b'.repeat(bytes)))
      assert.equal(buffer.toString('latin1', from + 10, from + 13), 'bbb', `${bytes} bytes`)
    }
  })

  test('do not share the bytes of their entry', () => {
    const log = new Log()
    log.commit(c.put('small', 'a'.repeat(100)), c.put('large', 'a'.repeat(40_000)))
    const before = stateHash(log.machine)
    for (const { data } of log.entries) data.fill(0)
    const values = [...scan(log.machine.users)].map(({ value }) => openStored(value))
    assert.deepEqual(values, ['a'.repeat(40_000), 'a'.repeat(100)])
    assert.equal(stateHash(log.machine), before)
  })
})

/** Containers as `Stored`, as a machine returns them. */
function storedObject(value: unknown) {
  const log = new Log()
  log.commit(c.put('k', value))
  return valueAt(log.machine.users, find(log.machine.users, 'k'))
}
