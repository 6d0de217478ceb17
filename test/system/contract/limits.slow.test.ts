// The contract of the store at its limits, on every surface of surfaces.ts.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { changesOf } from './reads.ts'
import { onEverySurface } from './surfaces.ts'
import { assertReadBack, textOfBytes } from './values.ts'

const MiB = 2 ** 20

describe('with the highest limits.valueBytes', () => {
  const config = {
    limits: { valueBytes: 16 * MiB },
    plugins: { compression: false, http: { port: 0, bodyBytes: 32 * MiB } },
  }
  onEverySurface(config, (subject, surface) => {
    test('reads return a value of 16 MiB', () =>
      assertReadBack(subject, surface, 'large/', {
        values: [textOfBytes(16 * MiB)],
        // These send a value as `get` does, and each takes long.
        without: ['getEntry', 'txn as data', 'txn as a function', 'a refused putIf'],
      }))
  })
})

// With this queue a message of a client has at most 2 MiB.
describe('with the smallest queue', () => {
  onEverySurface({ limits: { queueBytes: MiB } }, (subject, surface) => {
    test('every read returns limits.batch keys of 1024 bytes', () =>
      assertReadBack(subject, surface, 'many/', {
        values: Array.from({ length: 500 }, (_, n) => n),
        keyOf: (n) => `many/${String(n).padStart(3, '0')}${'ü'.repeat(508)}`,
        without: ['get', 'getEntry', 'a refused putIf'],
      }))

    test('a value that no message can carry is refused by limits.valueBytes', () =>
      assert.rejects(subject.db.put('k', 'x'.repeat(3 * MiB)), {
        code: 'VALUE_TOO_LARGE',
        details: { maxBytes: MiB, key: 'k' },
      }))

    test('a watch delivers a batch that is larger than a message', async () => {
      const keys = Array.from({ length: 6 }, (_, n) => `batch/${n}`)
      const value = textOfBytes(MiB / 2)
      for (const key of keys) await subject.direct.put(key, value, { compress: false })
      const [first] = await subject.direct.deleteMany(keys)
      const changes = await changesOf(subject.db, { after: first!.revision - 1, previous: true }, 1)
      assert.deepEqual(
        changes.map(({ key, previous }) => [key, previous === value]),
        keys.map((key) => [key, true]),
      )
    })
  })
})
