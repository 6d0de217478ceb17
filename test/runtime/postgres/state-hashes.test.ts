import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type ReportedHashes, StateHashes } from '../../../runtime/postgres/state-hashes.ts'

const of = (id: string, hashes: Record<number, string>): ReportedHashes => ({
  id,
  hashes: Object.entries(hashes).map(([index, hash]) => [Number(index), hash]),
})

/** Has applied 4000 entries; its hash at each is `h` and the index. */
function self(): StateHashes {
  const hashes = new StateHashes('self', [0, 'h0'])
  for (let index = 1; index <= 4000; index++) hashes.applied(index, `h${index}`, index === 77)
  return hashes
}

test('a process reports its current hash, the last one of each step, and a requested one', () => {
  assert.deepEqual(Object.fromEntries(self().reported), {
    77: 'h77',
    2048: 'h2048',
    3968: 'h3968',
    4000: 'h4000',
  })
})

test('hashes at indexes that the process has forgotten, or not reached, are ignored', () => {
  const others = [of('p', { 2047: 'x', 3999: 'h3999' }), of('q', { 2047: 'x', 4001: 'x' })]
  assert.deepEqual(self().compare(others), { isInDoubt: false, found: undefined })
})

test('a process stops if a majority agrees on another hash, also at an earlier index', () => {
  assert.throws(
    () => self().compare([of('p', { 2048: 'x', 4100: 'y' }), of('q', { 2048: 'x', 4200: 'z' })]),
    {
      code: 'DIVERGED',
      details: { index: 2048, own: 'h2048', agreed: 'x', count: 2, processes: 3 },
    },
  )
})

test('half of the processes are no majority, for either side', () => {
  const others = [of('p', { 3990: 'x' }), of('q', { 3990: 'x' }), of('r', { 4000: 'h4000' })]
  assert.partialDeepStrictEqual(self().compare(others), { isInDoubt: true, found: { index: 3990 } })
})

test('a process of the majority reports the difference once, and is not in doubt', () => {
  const hashes = self()
  const others = [of('p', { 2048: 'h2048' }), of('q', { 4000: 'x' })]
  assert.partialDeepStrictEqual(hashes.compare(others), { isInDoubt: false, found: { own: 'h4000' } })
  assert.deepEqual(hashes.compare(others), { isInDoubt: false, found: undefined })
})

test('a doubt lasts until the states are found equal, or the other process is gone', () => {
  const hashes = self()
  const readings = [{ 3990: 'x' }, { 5000: 'y' }, { 4000: 'h4000' }, { 4000: 'x' }].map((each) => [
    of('p', each as never),
  ])
  const doubts = [...readings, []].map((others) => hashes.compare(others).isInDoubt)
  assert.deepEqual(doubts, [true, true, false, true, false])
})
