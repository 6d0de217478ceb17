// How the changes of a watch are divided into runs of a command, and how many are read ahead.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Batch, Batches } from '../../../runtime/cli/watch/batches.ts'
import { rejection } from '../../support/outcome.ts'

const changed = (...revisions: readonly number[]): Batch[] =>
  revisions.map((revision) => ({ revision, changes: [{ key: 'k', type: 'put' }] }))
const SNAPSHOT: readonly Batch[] = [
  { revision: 1, changes: [], snapshot: 'begin' },
  ...changed(1, 1).map((batch): Batch => ({ ...batch, snapshot: 'part' })),
  { revision: 1, changes: [], snapshot: 'end' },
]
const lost = new Error('lost')

class Source {
  asked = 0
  readonly #batches: readonly Batch[]

  constructor(batches: readonly Batch[]) {
    this.#batches = batches
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Batch> {
    for (const batch of this.#batches) {
      this.asked++
      yield batch
    }
    throw lost
  }
}

/** How many batches each run gets, until the watch ends. */
async function runs(batches: Batches): Promise<number[]> {
  const counts: number[] = []
  const all = async (): Promise<void> => {
    for (;;) {
      // All available batches have arrived by then.
      await new Promise((resolve) => setImmediate(resolve))
      counts.push((await batches.take()).length)
    }
  }
  assert.equal(await rejection(all()), lost, 'what ended the watch is said behind its last batch')
  return counts
}

test('a run gets one batch, or a whole snapshot; or everything that waits', async () => {
  const source = [...SNAPSHOT, ...changed(2, 3, 4)]
  assert.deepEqual(await runs(new Batches(new Source(source), false)), [4, 1, 1, 1])
  const all = new Batches(new Source(source), true)
  const first = await all.take()
  assert.ok(first.length >= 4, 'no part of a snapshot')
  assert.deepEqual(
    [first.length, ...(await runs(all))].reduce((sum, count) => sum + count),
    7,
  )
})

test('reading ahead is bounded, and a snapshot above the bound is divided', async () => {
  const source = new Source(changed(...Array.from({ length: 100 }, (_, at) => at)))
  const batches = new Batches(source, false, 200)
  await batches.take()
  await new Promise((resolve) => setImmediate(resolve))
  assert.ok(source.asked < 10, `asked for ${source.asked}`)
  const counts = await runs(new Batches(new Source(SNAPSHOT), false, 100))
  assert.ok(counts.length > 1, 'in several runs')
  assert.equal(
    counts.reduce((sum, count) => sum + count),
    4,
  )
})
