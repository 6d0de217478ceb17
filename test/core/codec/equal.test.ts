// Equality of values as conditions with `expected` use it, and the hash by which nodes compare their states.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'

import * as fc from 'fast-check'

import { Writer } from '../../../core/codec/bytes.ts'
import {
  WORDS_LIMIT_BYTES,
  deepEqualValues,
  hashKey,
  hashLong,
  hashReadKey,
  hashWords,
  openStored,
} from '../../../core/codec/index.ts'
import { anyValue, nested, values } from './corpus.ts'
import { encode, store } from './help.ts'

describe('equality of values', () => {
  test('a value equals its copy, and no other value of the corpus', () => {
    const copies = values.map((value) => openStored(store(value)))
    values.forEach((value, i) => {
      copies.forEach((copy, j) => assert.equal(deepEqualValues(value, copy), i === j, `${i} and ${j}`))
    })
  })

  test('any value equals its copy; values with the same bytes are equal', async () => {
    await fc.assert(
      fc.property(anyValue, anyValue, (a, b) => {
        assert.ok(deepEqualValues(a, openStored(store(a))))
        if (encode(a).equals(encode(b))) assert.ok(deepEqualValues(a, b))
        assert.equal(deepEqualValues(a, b), deepEqualValues(b, a))
      }),
      { numRuns: 300, seed: 2 },
    )
  })

  const equal: readonly (readonly [unknown, unknown])[] = [
    [NaN, NaN],
    [
      { a: 1, b: 2 },
      { b: 2, a: 1 },
    ],
    [Buffer.from('ab'), new Uint8Array([97, 98])],
    [Object.assign(Object.create(null), { a: 1 }), { a: 1 }],
    [new Set([1, { a: 1 }, [2]]), new Set([[2], 1, { a: 1 }])],
    [
      new Map<unknown, unknown>([
        ['a', 1],
        [{ k: 1 }, 2],
      ]),
      new Map<unknown, unknown>([
        [{ k: 1 }, 2],
        ['a', 1],
      ]),
    ],
    [nested(64), nested(64)],
  ]
  const different: readonly (readonly [unknown, unknown])[] = [
    [0, -0],
    [1, 1n],
    [1, '1'],
    [null, undefined],
    [{ a: undefined }, {}],
    [{ a: undefined }, { b: undefined }],
    [{ toString: undefined }, { valueOf: undefined }],
    [[], {}],
    [[1], [1, undefined]],
    [new Date(1), new Date(2)],
    [new Date(1), {}],
    [new Map([['a', 1]]), new Set(['a'])],
    [new Map([['a', undefined]]), new Map([['b', undefined]])],
    [new Set([[1], [1]]), new Set([[1], [2]])],
    [
      new Map([
        [[1], 1],
        [[1], 2],
      ]),
      new Map([
        [[1], 1],
        [[1], 1],
      ]),
    ],
    [/x/, /x/],
  ]
  test('the order of members, the prototype and the type of a byte array do not matter', () => {
    for (const [a, b] of equal) assert.ok(deepEqualValues(a, b) && deepEqualValues(b, a))
  })
  test('types, members and the sign of zero matter', () => {
    for (const [a, b] of different) assert.ok(!deepEqualValues(a, b) && !deepEqualValues(b, a))
  })

  test('cyclic values are compared without an endless loop', () => {
    const a: unknown[] = []
    a.push(a)
    const b: unknown[] = []
    b.push(b)
    assert.equal(deepEqualValues(a, b), false)
  })
})

/** The hash of an encoded value, as the machine computes it. */
function hashOf(seed: number, value: unknown): number {
  const bytes = encode(value)
  if (bytes.length > WORDS_LIMIT_BYTES) return hashLong(seed, bytes)
  return hashWords(seed, new DataView(bytes.buffer, bytes.byteOffset), 0, bytes.length)
}

describe('the hash', () => {
  test('does not change between versions of Concord, which compare their states by it', () => {
    const some = ['abc', 'x'.repeat(5000), '€'.repeat(200), 1.5, null, { a: 1 }]
    assert.deepEqual(
      some.map((value) => hashOf(0, value)),
      [-1820767474, 1579773461, -17355599, 1564703620, 76347067, 1237461699],
    )
    assert.deepEqual(
      ['k', 'x'.repeat(200), '€'.repeat(200)].map((key) => hashKey(1, key)),
      [-980623302, 506812363, 1117156181],
    )
  })

  test('of a key depends only on its code units, not on how V8 stores the string', () => {
    for (const units of [3, 50, 127, 128, 129, 1024, 5000]) {
      const flat = Buffer.alloc(units, 'abcdefg').toString('latin1')
      const twoByte = `€${flat}`.slice(1)
      const rope = flat.slice(0, units >> 1) + flat.slice(units >> 1)
      assert.equal(hashKey(7, twoByte), hashKey(7, flat))
      assert.equal(hashKey(7, rope), hashKey(7, flat))
    }
  })

  test('of a key is the same when it is computed from the bytes that the key was read from', () => {
    for (const last of ['', '\0', '\x7f', 'é', '€', '\u{1f600}']) {
      for (let units = 0; units < 300; units++) {
        const key = 'user/0123456789'.repeat(20).slice(0, units) + last
        const writer = new Writer(16)
        writer.u8(key.length & 0xff)
        writer.utf8(key)
        assert.equal(hashReadKey(7, key, writer.buffer, 1), hashKey(7, key), key)
      }
    }
  })

  test('of a value depends only on its bytes, not on their position in the buffer', () => {
    for (const length of [2, 3, 7, 8, 9, 15, 103, 4096]) {
      const bytes = Buffer.alloc(length + 20, 'repeated bytes')
      const moved = Buffer.concat([Buffer.alloc(13, 0xff), bytes])
      const at = (buffer: Buffer, from: number) =>
        hashWords(5, new DataView(buffer.buffer, buffer.byteOffset), from, length)
      assert.equal(at(moved, 13), at(bytes, 0), `${length} bytes`)
    }
  })

  test('differs for all values of the corpus, and for each changed bit, length and seed', () => {
    const hashes = new Set(values.map((value) => hashOf(1, value)))
    assert.equal(hashes.size, values.length)
    for (const base of [
      'key',
      'x'.repeat(100),
      'y'.repeat(300),
      '€'.repeat(200),
      JSON.stringify({ a: 'z'.repeat(5000) }),
    ]) {
      for (const hash of [hashOf, hashKey]) {
        const near = new Set<number>([hash(1, base), hash(2, base), hash(1, `${base}\0`)])
        let expected = 3
        for (let at = 0; at < base.length; at += 1 + (base.length >> 6)) {
          for (let bit = 0; bit < 7; bit++) {
            const changed = String.fromCharCode(base.charCodeAt(at) ^ (1 << bit))
            near.add(hash(1, base.slice(0, at) + changed + base.slice(at + 1)))
            expected++
          }
        }
        assert.equal(near.size, expected)
      }
    }
  })

  test('is distributed evenly, with few collisions', () => {
    for (const hash of [hashOf, hashKey]) {
      const counts = Array.from({ length: 32 }, () => 0)
      const seen = new Set<number>()
      const total = 20_000
      for (let i = 0; i < total; i++) {
        const found = hash(0, i % 2 === 0 ? `user:${i}` : `${i}`)
        seen.add(found)
        for (let bit = 0; bit < 32; bit++) counts[bit]! += (found >>> bit) & 1
      }
      assert.ok(counts.every((count) => Math.abs(count / total - 0.5) < 0.02))
      assert.ok(total - seen.size < 5)
    }
  })
})
