// A value in a frame fills its envelope exactly: it takes no bytes of the next value, and leaves none over.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { MalformedError } from '../../../core/codec/bytes.ts'
import { EncodedValue, readMessage } from '../../../runtime/protocol/frames.ts'
import { encode } from '../../core/codec/help.ts'
import { bytesOf } from '../../support/endpoint.ts'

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
