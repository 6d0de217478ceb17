import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ChunkBuffer } from '../../../runtime/system/chunk-buffer.ts'

test('bytes that arrive one by one are returned in order, across every join', () => {
  const sent = Buffer.from(Array.from({ length: 10_000 }, (_, n) => n % 251))
  for (const size of [1, 700, 1024, 2500]) {
    const held = new ChunkBuffer()
    const taken: Buffer[] = []
    for (let at = 0; at < sent.length; at++) {
      held.push(sent.subarray(at, at + 1))
      if (held.length >= size + 3) taken.push(held.take(size))
    }
    taken.push(held.take(held.length))
    assert.deepEqual(Buffer.concat(taken), sent)
  }
})
