// The encoding of Raft messages: they are read back as written, and everything else is refused.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import * as fc from 'fast-check'

import { MalformedError, Reader, Writer } from '../../../core/codec/bytes.ts'
import type { AppendEntries, Message } from '../../../core/raft/message.ts'
import { readMessage, writeMessage } from '../../../runtime/transport/message-codec.ts'
import { omitStacks } from '../../support/stacks.ts'
import { messages, plain } from './messages.ts'
import { entries } from './nodes.ts'

function encode(message: Message): Uint8Array {
  const writer = new Writer()
  writeMessage(writer, message)
  return writer.take()
}

for (const [type, values] of Object.entries(messages)) {
  test(`${type}: is read back as written, and every shorter or longer input is refused`, async (t) => {
    omitStacks(t)
    await fc.assert(
      fc.property(values, (message) => {
        const bytes = encode(message)
        assert.deepEqual(plain(readMessage(new Reader(bytes))), plain(message))
        for (let end = 0; end < bytes.length; end++) {
          assert.throws(() => readMessage(new Reader(bytes, 0, end)), MalformedError)
        }
        assert.throws(() => readMessage(new Reader(Buffer.concat([bytes, Buffer.from([0])]))), MalformedError)
      }),
      { numRuns: 25 },
    )
  })

  test(`H96: ${type}: damaged bytes are decoded or refused, and a decoded message can be encoded`, async (t) => {
    omitStacks(t)
    await fc.assert(
      fc.property(
        values,
        fc.array(fc.tuple(fc.nat(), fc.nat({ max: 255 })), { maxLength: 3 }),
        (message, damage) => {
          const bytes = Buffer.from(encode(message))
          // The first byte, the format, stays: otherwise nothing else would be tested.
          for (const [at, value] of damage) bytes[1 + (at % (bytes.length - 1))] = value
          try {
            encode(readMessage(new Reader(bytes)))
          } catch (error) {
            assert.ok(error instanceof MalformedError, String(error))
          }
        },
      ),
      { numRuns: 100 },
    )
  })
}

const refused = (change: Partial<AppendEntries>, expected: RegExp) => {
  const message = { ...(entries(5, 3, 4) as AppendEntries), ...change }
  assert.throws(() => readMessage(new Reader(encode(message))), expected)
}

test('H20: entries whose indexes are not consecutive are refused', () => {
  refused({ prevIndex: 4 }, /expected entry 5, found 6/)
  const [first, , third] = (entries(5, 3, 4) as AppendEntries).entries
  refused({ entries: [first!, third!] }, /expected entry 7, found 8/)
})

test('entries with a decreasing term, a term above the sender’s, or no term are refused', () => {
  refused({ prevTerm: 4 }, /expected a term from 4 to 3, found 3/)
  refused({ term: 2 }, /expected a term from 3 to 2, found 3/)
  const none = (entries(5, 1, 4) as AppendEntries).entries.map((entry) => ({ ...entry, term: 0 }))
  refused({ entries: none, prevTerm: 0 }, /expected a term from 0 to 3, found 0/)
})

test('times that are not numbers are refused', () => {
  refused({ clusterTime: NaN }, /expected a time/)
  refused({ clusterTime: Infinity }, /expected a time/)
  const never = (entries(5, 1, 4) as AppendEntries).entries.map((entry) => ({ ...entry, wallTime: NaN }))
  refused({ entries: never }, /expected a time/)
})

test('a count without the data is refused', () => {
  const writer = new Writer()
  writeMessage(writer, { ...(entries(0, 0, 0) as AppendEntries) })
  const bytes = Buffer.concat([writer.take().slice(0, -1), Buffer.from('ffffffffffff0f', 'hex')])
  assert.throws(() => readMessage(new Reader(bytes)), MalformedError)
})

test('H82: an unknown format or type of message is refused, and the error names it', () => {
  const bytes = encode({ type: 'timeoutNow', term: 1 })
  assert.throws(
    () => readMessage(new Reader(Uint8Array.from([2, ...bytes.slice(1)]))),
    /expected message format 1, found 2/,
  )
  assert.throws(() => readMessage(new Reader(Uint8Array.from([1, 99, 1]))), /unknown type of message 99/)
})
