// A value in a frame fills its envelope exactly: it takes no bytes of the next value, and leaves none over.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { MalformedError, Reader, Writer } from '../../../core/codec/bytes.ts'
import { decodeValue } from '../../../core/codec/index.ts'
import { readCommonHead, writeCommonHead } from '../../../runtime/protocol/common-heads.ts'
import { EncodedValue, readMessage } from '../../../runtime/protocol/frames.ts'
import { encode } from '../../core/codec/help.ts'
import { bytesOf } from '../../support/endpoint.ts'
import { seededIntegers } from '../../support/seeds.ts'

const LENGTH_BYTES = 4

/** The values of a frame that has this envelope, and another value after it. */
function valuesWith(envelope: Uint8Array): readonly unknown[] {
  const frame = bytesOf({ head: { method: 'put' }, values: [new EncodedValue(envelope), 'next'] })
  return readMessage(frame.subarray(LENGTH_BYTES)).values
}

describe('a value in a frame', () => {
  const table = { 'a string': 'abc', 'a number': 0.5, 'an array': [1, 'abc'], 'an object': { a: 'abc' } }
  for (const [what, value] of Object.entries(table)) {
    test(`${what} is refused when it is cut short, or a byte follows it`, () => {
      const whole = encode(value)
      assert.deepEqual(valuesWith(whole), [value, 'next'])
      for (let end = 0; end < whole.length; end++)
        assert.throws(() => valuesWith(whole.subarray(0, end)), MalformedError)
      assert.throws(() => valuesWith(Uint8Array.of(...whole, 0)), MalformedError)
    })
  }
})

describe('a common head', () => {
  const keys = [
    '',
    'k',
    'ü'.repeat(30),
    '€',
    'x'.repeat(90),
    'x'.repeat(200),
    'x'.repeat(2000),
    7,
    null,
    ['k'],
  ]
  const requests = [
    ...keys.flatMap((key) => [
      { method: 'get', key },
      { method: 'put', key, value: 0 },
    ]),
    // The first two have the same slot in the cache of names.
    ...['aXb', 'aYb', '__proto__', '€', '', 3].map((name) => ({ method: 'operation', name, effect: 'read' })),
  ]
  const heads = [
    ...requests.flatMap((head) => [1, 4899.5].map((timeoutMs) => ({ timeoutMs, ...head }))),
    ...[0, 2 ** 40, null, undefined].flatMap((field) => [{ revision: field }, { result: field }]),
  ]
  const headIn = (envelope: Uint8Array): unknown =>
    readMessage(bytesOf({ head: new EncodedValue(envelope), values: ['next'] }).subarray(LENGTH_BYTES)).head

  function assertSameBytes(whole: object): void {
    const { timeoutMs, ...head } = whole as { readonly timeoutMs?: number }
    assert.deepEqual(bytesOf({ head, timeoutMs }), bytesOf({ head: new EncodedValue(encode(whole)) }))
    assert.deepEqual(headIn(encode(whole)), whole)
  }

  const shapes = [
    { timeoutMs: 1, method: 'get', key: 'k' },
    { timeoutMs: 1, method: 'put', key: 'k', value: 0 },
    { timeoutMs: 1, method: 'operation', name: 'limit', effect: 'write' },
    { revision: 1 },
    { result: 0 },
    { timeoutMs: 1, method: 'get', key: 'k', options: { token: 't' } },
    { timeoutMs: 1, method: 'put', key: 'k', value: 0, options: { token: 't' } },
    { timeoutMs: 1, method: 'operation', name: 'limit', effect: 'write', options: { token: 't' } },
    ...[{ consistency: 'leader' }, { token: 't', consistency: 'leader' }].map((options) => ({
      timeoutMs: 1,
      method: 'operation',
      name: 'caches.get',
      effect: 'read',
      options,
    })),
  ]

  test('has the bytes of any other envelope', () => {
    for (const whole of heads) assertSameBytes(whole)
  })

  test('does not pass through the general codec', () => {
    for (const whole of shapes) {
      const { timeoutMs, ...head } = whole
      assert.ok(writeCommonHead(new Writer(), head, timeoutMs))
      assert.deepEqual(readCommonHead(new Reader(encode(whole).subarray(1))), whole)
    }
  })

  test('has the same bytes with any scalar in any field', () => {
    const integers = [0, 6, 7, 8, 14, 31, 32, 53, 64].flatMap((bits) => [2 ** bits - 1, 2 ** bits])
    const numbers = [...integers, 0.1, Number.MIN_VALUE, Number.MAX_VALUE, Infinity, NaN].flatMap((n) => [
      n,
      -n,
    ])
    const texts = ['\0', '0', 'key', 'get', '\xff', '\u0100', '\ud800', 'a\udfff', '\ufeffa', '\u{1f600}']
    const others = [true, false, null, undefined, 0n, -(2n ** 70n), new Date(0), {}]
    for (const shape of shapes) {
      for (const name of Object.keys(shape)) {
        for (const field of name === 'timeoutMs' ? numbers : [...numbers, ...texts, ...others])
          assertSameBytes({ ...shape, [name]: field })
      }
    }
  })

  test('has the same bytes with any options', () => {
    const tokens = ['', '€', 'x'.repeat(1025), 1, null, undefined, {}].map((token) => ({ token }))
    for (const options of [...tokens, { token: 't', ttl: 1 }, { ttl: 1, token: 't' }, { taken: 't' }, ['t']])
      assertSameBytes({ timeoutMs: 1, method: 'get', key: 'k', options })
  })

  test('has the same bytes wherever a length needs one more', () => {
    for (const units of [...Array(140).keys(), 1023, 1024, 1025]) {
      for (const unit of ['x', '€', '\ud800']) {
        assertSameBytes({ timeoutMs: 1, method: unit.repeat(units), key: 'k' })
        assertSameBytes({ result: unit.repeat(units) })
      }
    }
  })

  test('has the same bytes with a field less, a field more, or another order', () => {
    for (const shape of shapes) {
      assertSameBytes({ ...shape, more: 1 })
      for (const [name, field] of Object.entries(shape)) {
        const rest = Object.fromEntries(Object.entries(shape).filter(([other]) => other !== name))
        assertSameBytes(rest)
        if (name !== 'timeoutMs') assertSameBytes({ ...rest, [name]: field })
      }
    }
  })

  test('is read, or refused, like any other envelope when it is damaged', () => {
    const outcome = (read: () => unknown): unknown => {
      try {
        return read()
      } catch (error) {
        if (error instanceof MalformedError) return 'malformed'
        throw error
      }
    }
    const below = seededIntegers(1)
    for (const whole of heads.map((head) => encode(head))) {
      for (let round = 0; round < 40; round++) {
        const damaged = Uint8Array.from(whole.subarray(0, whole.length - (round % 2) * below(3)))
        damaged[1 + below(Math.min(damaged.length - 1, 60))] = below(256)
        assert.deepEqual(
          outcome(() => headIn(damaged)),
          outcome(() => decodeValue(damaged)),
        )
      }
    }
  })
})
