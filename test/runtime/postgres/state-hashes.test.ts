import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type ReportedHashes, compareHashes } from '../../../runtime/postgres/state-hashes.ts'

const of = (id: string, hashes: Record<number, string>): ReportedHashes => ({
  id,
  hashes: Object.entries(hashes).map(([index, hash]) => [Number(index), hash]),
})
const self = of('self', { 2048: 'a', 2176: 'b', 2200: 'c' })

test('only hashes at the same index are compared', () => {
  assert.equal(compareHashes(self, [of('p', { 2048: 'a', 2304: 'x' }), of('q', { 2201: 'x' })]), undefined)
})

test('a process stops if a majority agrees on another hash, also at an earlier index', () => {
  const others = [of('p', { 2048: 'x', 2304: 'y' }), of('q', { 2048: 'x', 2432: 'z' })]
  assert.throws(() => compareHashes(self, others), {
    code: 'DIVERGED',
    details: { index: 2048, own: 'a', agreed: 'x', count: 2, processes: 3 },
  })
})

test('half of the processes are no majority, for either side', () => {
  const others = [of('p', { 2176: 'x' }), of('q', { 2176: 'x' }), of('r', { 2200: 'c' })]
  assert.partialDeepStrictEqual(compareHashes(self, others), {
    index: 2176,
    differing: ['p', 'q'],
    isInDoubt: true,
  })
})

test('a process of the majority reports the difference, and is not in doubt', () => {
  const others = [of('p', { 2048: 'a' }), of('q', { 2200: 'x' })]
  assert.partialDeepStrictEqual(compareHashes(self, others), { differing: ['q'], isInDoubt: false })
})
