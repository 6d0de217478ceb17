// A value in a frame fills its envelope exactly: it takes no bytes of the next value, and leaves none over.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { MalformedError } from '../../../core/codec/bytes.ts'
import { decodeValue } from '../../../core/codec/index.ts'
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

  test('has the bytes of any other envelope', () => {
    for (const whole of heads) {
      const { timeoutMs, ...head } = whole as { readonly timeoutMs?: number }
      assert.deepEqual(bytesOf({ head, timeoutMs }), bytesOf({ head: new EncodedValue(encode(whole)) }))
      assert.deepEqual(headIn(encode(whole)), whole)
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
