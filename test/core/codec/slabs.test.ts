// A writer with a pool: a message is valid while it is held, and visibly invalid afterwards.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Writer } from '../../../core/codec/bytes.ts'
import { holdSlab, isPooled, SlabPool } from '../../../core/codec/slabs.ts'

function pooled(maxFree: number) {
  const pool = new SlabPool(1000, maxFree)
  const writer = new Writer(0, pool)
  const message = (byte: number, bytes = 900): Uint8Array => {
    writer.bytes(Buffer.alloc(bytes, byte))
    return writer.take()
  }
  return { pool, message }
}

const consistsOf = (view: Uint8Array, byte: number): boolean => view.every((each) => each === byte)

test('a slab is overwritten and reused only after its last hold is released', () => {
  const { pool, message } = pooled(4)
  const first = message(1)
  const releases = [holdSlab(first), holdSlab(first.subarray(5))] as const
  const second = message(2)
  releases[0]()
  releases[0]()
  pool.recycle()
  assert.ok(consistsOf(first, 1), 'a second call of a release ends no other hold')
  assert.ok(consistsOf(second, 2), 'the writer holds its current slab')
  releases[1]()
  const late = holdSlab(first)
  pool.recycle()
  assert.ok(consistsOf(first, 1))
  late()
  pool.recycle()
  assert.ok(consistsOf(first, 0xff))
  assert.equal(message(3).buffer, first.buffer)
})

test('a pool keeps a limited number of slabs, and no message that is larger than one', () => {
  const { pool, message } = pooled(2)
  const burst = (): ArrayBufferLike[] => Array.from({ length: 10 }, (_, n) => message(n).buffer)
  const before = burst()
  pool.recycle()
  assert.equal(burst().filter((memory) => before.includes(memory)).length, 2)
  assert.equal(isPooled(message(1, 1000)), true)
  assert.equal(isPooled(message(1, 1001)), false)
})
