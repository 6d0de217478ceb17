// Readers with one prefix each share the search of new changes, and get the same as a reader that searches
// alone.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AbortError, ConcordError } from '../../../core/errors.ts'
import type { ChangeReading } from '../../../engine/plugin.ts'
import { CrashDisk } from '../../../runtime/testing/disk.ts'
import { seeded } from '../../support/seeds.ts'
import { entriesOf, keptOn } from './kept.ts'

/** `entriesOf` writes the keys k0 to k49 in turn. */
const PREFIXES = ['k1', 'k10', 'k4', 'k49', 'k', 'none', 'k1', 'k2']

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

test('fast and slow readers get their batches once, in order', async () => {
  for (let seed = 1; seed <= 3; seed++) {
    const chance = seeded(seed)
    const entries = entriesOf(6000, 20)
    const kept = await keptOn(new CrashDisk(), entries)
    const readers = PREFIXES.map((prefix) => {
      const seen: number[] = []
      const reading = kept.log.read({ after: 0, prefix })
      const done = (async () => {
        for await (const { revision, changes } of reading) {
          assert.ok(changes.some(({ key }) => key.startsWith(prefix)))
          seen.push(revision)
          // Some pause, and have more unread batches than are noted for them.
          if (chance() < 0.002) for (let left = chance() * 400; left > 0; left--) await turn()
        }
      })()
      return { prefix, seen, reading, done }
    })
    for (let at = 0; at < entries.length;) {
      const next = at + 1 + Math.floor(chance() * 60)
      kept.apply(entries.slice(at, next))
      at = next
      if (chance() < 0.1) await kept.saved()
      else await turn()
    }
    const wanted = (prefix: string): number[] =>
      entries.flatMap(({ index }) => (`k${index % 50}`.startsWith(prefix) ? [index] : []))
    for (const { prefix, seen, reading, done } of readers) {
      const expected = wanted(prefix)
      while (reading.position < entries.length) await turn()
      await turn()
      assert.deepEqual(seen, expected, `seed ${seed}, ${prefix}`)
      await reading.return?.()
      await done
    }
  }
})

test('a waiting prefix reader ends on abort, return or stop', async () => {
  const entries = entriesOf(100, 20)
  const kept = await keptOn(new CrashDisk(), entries)
  const abort = new AbortController()
  const read = (signal?: AbortSignal): ChangeReading => kept.log.read({ after: 0, prefix: 'none', signal })
  const [aborted, returned, stopped] = [read(abort.signal), read(), read()] as const
  const ends = [aborted, returned, stopped].map((reading) =>
    reading.next().then(
      (result) => result.done,
      (error: Error) => error,
    ),
  )
  kept.apply(entries)
  while (stopped.position < 100) await turn()
  abort.abort()
  await returned.return?.()
  await turn()
  await kept.log.stop()
  const [first, second, third] = await Promise.all(ends)
  assert.ok(first instanceof AbortError)
  assert.equal(second, true)
  assert.equal(ConcordError.is(third) && third.code, 'STOPPED')
})

for (const prefix of ['', 'k2']) {
  test(`a reader of "${prefix}" is called once when a batch is available, and not after it has unsubscribed`, async () => {
    const entries = entriesOf(100, 20)
    const kept = await keptOn(new CrashDisk(), entries)
    const reading = kept.log.read({ after: 0, prefix })
    assert.equal(reading.take(), undefined)
    let calls = 0
    const taken: (number | undefined)[] = []
    reading.whenMore(() => {
      calls++
      taken.push(reading.take()?.revision)
    })
    assert.equal(calls, 0)
    kept.apply(entries.slice(0, 2))
    assert.equal(calls, 0, 'not called while entries are applied')
    kept.apply(entries.slice(2, 30))
    await turn()
    assert.equal(calls, 1)
    for (let batch = reading.take(); batch !== undefined; batch = reading.take()) taken.push(batch.revision)
    const wanted = entries.slice(0, 30).filter(({ index }) => `k${index % 50}`.startsWith(prefix))
    assert.deepEqual(
      taken,
      wanted.map(({ index }) => index),
    )

    const leave = reading.whenMore(() => calls++)
    leave?.()
    kept.apply(entries.slice(30))
    await turn()
    assert.equal(calls, 1)
    // Changes that arrived in the meantime also trigger the callback.
    reading.whenMore(() => calls++)
    while (calls === 1) await turn()
    assert.notEqual(reading.take(), undefined)
    await reading.return?.()
    assert.equal(
      reading.whenMore(() => calls++),
      undefined,
    )
    assert.equal((await reading.next()).done, true)
  })
}

test('a reader that is ahead of the shared search gets no batch twice', async () => {
  const entries = entriesOf(200, 20)
  const kept = await keptOn(new CrashDisk(), entries)
  const follow = (after: number): { readonly reading: ChangeReading; readonly seen: number[] } => {
    const reading = kept.log.read({ after, prefix: 'k' })
    const seen: number[] = []
    const take = (): void => {
      for (let batch = reading.take(); batch !== undefined; batch = reading.take()) seen.push(batch.revision)
      reading.whenMore(take)
    }
    take()
    return { reading, seen }
  }
  const first = follow(0)
  await turn()
  kept.apply(entries.slice(0, 100))
  // It reads them before the other readers are woken.
  const second = follow(0)
  assert.equal(second.seen.length, 100)
  await turn()
  kept.apply(entries.slice(100))
  await turn()
  const revisions = entries.map(({ index }) => index)
  for (const { reading, seen } of [first, second]) {
    assert.deepEqual(seen, revisions)
    await reading.return?.()
  }
})

test('readers that the dispatcher drops during a burst wait for the next turn', async () => {
  const entries = entriesOf(2000, 20)
  const kept = await keptOn(new CrashDisk(), entries)
  /** Wakes in a row without a batch. A spinning reader would also block the timeout of this test, so it is cut off. */
  const MAX_IDLE_WAKES = 5000
  const readers = Array.from({ length: 10 }, () => {
    const reader = { reading: kept.log.read({ after: 0, prefix: 'k' }), seen: [] as number[], idleWakes: 0 }
    const take = (): void => {
      reader.idleWakes++
      for (let batch = reader.reading.take(); batch !== undefined; batch = reader.reading.take()) {
        reader.seen.push(batch.revision)
        reader.idleWakes = 0
      }
      // Like a `for await` loop, it continues only after the dispatcher has gone through the whole burst.
      if (reader.idleWakes < MAX_IDLE_WAKES) reader.reading.whenMore(() => queueMicrotask(take))
    }
    take()
    return reader
  })
  await turn()
  kept.apply(entries)
  for (let turns = 0; turns < 100; turns++) await turn()
  for (const { reading, seen, idleWakes } of readers) {
    assert.ok(idleWakes < MAX_IDLE_WAKES, 'the reader spins')
    assert.deepEqual(
      seen,
      entries.map(({ index }) => index),
    )
    await reading.return?.()
  }
})
