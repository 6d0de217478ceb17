// Streams that are derived from others: a reader that leaves closes the source, whatever it was waiting for.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { derivedStream } from '../../../engine/plugin.ts'

/** Yields 1, 2 and 3, and then waits until it is closed. */
function numbers() {
  let count = 0
  let closed = 0
  const end = Promise.withResolvers<IteratorResult<number, undefined>>()
  const next = () => (count < 3 ? Promise.resolve({ done: false as const, value: ++count }) : end.promise)
  const close = () => {
    closed++
    end.resolve({ done: true, value: undefined })
    return end.promise
  }
  const source: AsyncIterable<number> = { [Symbol.asyncIterator]: () => ({ next, return: close }) }
  return { source, asked: () => count, closed: () => closed }
}

function doubled(source: AsyncIterable<number>, ended: () => void = () => {}) {
  const stream = derivedStream(source, async function* (found) {
    try {
      for await (const number of found) yield number * 2
    } finally {
      ended()
    }
  })
  return stream[Symbol.asyncIterator]()
}

async function all<T>(stream: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = []
  for await (const record of stream) found.push(record)
  return found
}

test('a reader that leaves before the first record closes the source', async () => {
  const { source, asked, closed } = numbers()
  const reader = doubled(source)
  assert.deepEqual(await reader.return!(), { done: true, value: undefined })
  assert.deepEqual([asked(), closed()], [0, 1])
  assert.equal((await reader.next()).done, true)
})

test('a reader that leaves between two records closes the source once, and the generator ends', async () => {
  const { source, closed } = numbers()
  let ended = 0
  const reader = doubled(source, () => ended++)
  assert.deepEqual(await reader.next(), { done: false, value: 2 })
  await reader.return!()
  await reader.return!()
  assert.equal((await reader.next()).done, true)
  assert.deepEqual([closed(), ended], [1, 1])
})

test('a reader that leaves while it waits for a record does not wait for the source', async () => {
  const { source, closed } = numbers()
  const reader = doubled(source)
  for (let n = 0; n < 3; n++) await reader.next()
  const waiting = reader.next()
  await reader.return!()
  assert.equal((await waiting).done, true)
  assert.equal(closed(), 1)
})

test('an error of the source reaches the generator, and one of the generator closes the source', async () => {
  const broken = derivedStream(
    (async function* (): AsyncGenerator<number> {
      yield 1
      throw new Error('broken')
    })(),
    async function* (source) {
      try {
        yield* source
      } catch (error) {
        yield (error as Error).message
      }
    },
  )
  assert.deepEqual(await all(broken), [1, 'broken'])
  const { source, closed } = numbers()
  const failing = derivedStream(source, async function* (found) {
    for await (const number of found) yield BigInt(number / 2)
  })
  await assert.rejects(all(failing), RangeError)
  assert.equal(closed(), 1)
})
