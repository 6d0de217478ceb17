// Whatever a write accepts can be read, even if proxies, getters and overridden methods give impossible answers.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import { memoryNode } from '../../support/node.ts'
import { pick, type RandomInteger, seededIntegers, seeds } from '../../support/seeds.ts'
import { omitStacks } from '../../support/stacks.ts'
import { encode, isIrregular } from './help.ts'

const NAMES = ['a', 'b', '', '0', '2', '10', '02', '-1', '4294967294', '4294967295', '__proto__', '€']
const SCALARS = [0, -0, 1, 2, 1.5, -1, 50, 1e16, NaN, 2n, '2', 'a', '\ud800', true, null, undefined]

const override = <T extends object>(value: T, name: PropertyKey, get: () => unknown): T =>
  Object.defineProperty(value, name, { get, enumerable: typeof name === 'string', configurable: true })

/** Returns a random value. `change` is called by getters, and changes one of the containers around them. */
function unruly(chance: RandomInteger, depth: number, change: () => void): unknown {
  const scalar = (): unknown => pick(chance, SCALARS)
  if (depth === 0) return scalar()
  const several = <T>(make: () => T): T[] => Array.from({ length: chance(4) }, make)
  const inner = (changeHere = change): unknown => unruly(chance, chance(depth), changeHere)
  const pair = (): [unknown, unknown] => [scalar(), inner()]
  const fields = (): object => Object.fromEntries(several(() => [pick(chance, NAMES), inner()]))
  const changing = (changeHere: () => void): object =>
    override(fields(), 'a', () => {
      changeHere()
      return scalar()
    })
  const makers: (() => unknown)[] = [
    fields,
    () => changing(change),
    () => new Proxy(fields(), { ownKeys: (target) => Reflect.ownKeys(target).toReversed() }),
    () => new Proxy(fields(), { get: () => inner() }),
    () => several(inner),
    () => new Proxy(several(inner), { get: scalar }),
    () => {
      const array = several(inner)
      array.unshift(changing(() => array.pop()))
      return array
    },
    () => {
      // The getter replaces a later key by one that has been written already, so the size stays the same.
      const map = new Map<unknown, unknown>().set('first', 1)
      const changeMap = (): unknown => map.delete('last') && map.delete('first') && map.set('first', 2)
      return map.set('middle', inner(changeMap)).set('last', 3)
    },
    () => {
      const set = new Set<unknown>().add('first')
      return set
        .add(changing(() => set.delete('last') && set.delete('first') && set.add('first')))
        .add('last')
    },
    () => override(new Map(several(pair)), Symbol.iterator, () => () => several(pair).values()),
    () => override(new Set(several(inner)), Symbol.iterator, () => () => several(scalar).values()),
    () => override(pick(chance, [new Map(several(pair)), new Set(several(inner))]), 'size', scalar),
    () => override(new Date(5), 'getTime', () => scalar),
    () => override(pick(chance, [Buffer.alloc(chance(60)), new Uint8Array(chance(60))]), 'length', scalar),
    () => {
      const Base = pick<unknown>(chance, [
        Array,
        Map,
        Set,
        Date,
        Uint8Array,
        Float64Array,
      ]) as new () => object
      const instance = new (class extends Base {})()
      override(Object.getPrototypeOf(instance) as object, pick(chance, ['length', 'size']), scalar)
      return instance
    },
  ]
  return pick(chance, makers)()
}

for (const seed of seeds(50)) {
  test(`an unruly value is refused, or can be read (seed ${seed})`, async (t) => {
    omitStacks(t)
    const db = await memoryNode(t)
    const chance = seededIntegers(seed)
    const accepted = { put: 0, strictly: 0 }
    const unlessInvalid = (error: unknown): undefined => {
      if (!ConcordError.is(error) || error.code !== 'INVALID_VALUE') throw error
    }
    for (let round = 0; round < 500; round++) {
      if ((await db.put('key', [unruly(chance, 3, () => {})]).catch(unlessInvalid)) === undefined) continue
      assert.ok(Array.isArray(await db.get('key')))
      accepted.put++
    }
    // Earlier versions read strictly, and must be able to read new values too.
    for (let round = 0; round < 3000; round++) {
      try {
        assert.ok(!isIrregular(encode([unruly(chance, 3, () => {})])), `round ${round}`)
        accepted.strictly++
      } catch (error) {
        unlessInvalid(error)
      }
    }
    assert.ok(accepted.put > 100 && accepted.strictly > 600, JSON.stringify(accepted))
  })
}

test('each field of a proxy keeps its value, whatever order the proxy lists', async (t) => {
  const db = await memoryNode(t)
  const fields = { 200: 'found', 404: 'missing', b: 1, a: 2 }
  await db.put('key', new Proxy(fields, { ownKeys: () => ['b', '404', 'a', '200'] }))
  assert.equal(JSON.stringify(await db.get('key')), JSON.stringify(fields))
})

test('a byte array is stored with its real length', async (t) => {
  const db = await memoryNode(t)
  await db.put(
    'key',
    override(new Uint8Array(50), 'length', () => 500),
  )
  assert.deepEqual(await db.get('key'), new Uint8Array(50))
})
