// Changes as bytes: reading them returns what observing hooks get, for every kind of write.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { MalformedError, Writer } from '../../../core/codec/bytes.ts'
import { appliedBatch } from '../../../core/hooks/applied.ts'
import {
  type RecordedBatch,
  RecordedReader,
  Recorder,
  apply,
  createMachine,
} from '../../../core/machine/index.ts'
import type { Entry } from '../../../core/raft/types.ts'
import { seededIntegers } from '../../support/seeds.ts'
import { c, Log } from '../../support/machine.ts'
import { commitAny, notes } from './workload.ts'

const FIELDS = [
  'type',
  'key',
  'revision',
  'createRevision',
  'version',
  'value',
  'previous',
  'previousRevision',
  'expiresAt',
  'actor',
  'requestId',
  'trace',
] as const

const shown = (change: object): unknown[] => FIELDS.map((field) => (change as Record<string, unknown>)[field])

interface Both {
  readonly writer: Writer
  /** What observing hooks got, by revision. */
  readonly commits: readonly unknown[]
}

function recordAll(entries: readonly Entry[]): Both {
  const writer = new Writer()
  const recorder = new Recorder(writer)
  const machine = createMachine([notes])
  const commits: { revision: number; clusterTime: number; wallTime: number; changes: unknown[] }[] = []
  for (const entry of entries) {
    const { changes } = apply(machine, entry, true, recorder)
    const { clusterTime } = machine
    for (const change of appliedBatch(entry, changes, machine.revision, false).changes) {
      const { revision } = change
      if (commits.at(-1)?.revision !== revision)
        commits.push({ revision, clusterTime, wallTime: entry.wallTime, changes: [] })
      commits.at(-1)!.changes.push(shown(change))
    }
  }
  return { writer, commits }
}

function readAll(reader: RecordedReader): unknown[] {
  const read: unknown[] = []
  for (let batch = reader.next(); batch !== undefined; batch = reader.next()) {
    read.push({ ...batch, changes: batch.changes.map(shown) })
  }
  return read
}

const one = (log: Log): RecordedBatch => {
  const { writer } = recordAll(log.entries)
  const reader = new RecordedReader(writer.buffer, writer.length)
  let last: RecordedBatch | undefined
  for (let batch = reader.next(); batch !== undefined; batch = reader.next()) last = batch
  assert.ok(last !== undefined)
  return last
}

describe('the recorded changes of an entry', () => {
  for (const seed of [1, 2, 3, 4, 5, 6]) {
    test(`are those that observing hooks get, for any command (seed ${seed})`, () => {
      const chance = seededIntegers(seed)
      const log = new Log([notes])
      for (let i = 0; i < 1500; i++) commitAny(log, chance, 120)
      const { writer, commits } = recordAll(log.entries)
      assert.ok(commits.length > 500)
      assert.deepEqual(readAll(new RecordedReader(writer.buffer, writer.length)), commits)
    })
  }

  test('can be read while more is written, also after their memory has moved', () => {
    const log = new Log()
    for (let i = 0; i < 300; i++) log.commit(c.put(`k${i % 7}`, 'x'.repeat(i * 3)), c.put('also', i))
    const writer = new Writer(64)
    const recorder = new Recorder(writer)
    const machine = createMachine()
    let reader: RecordedReader | undefined
    const seen: number[] = []
    for (const entry of log.entries) {
      apply(machine, entry, false, recorder)
      if (reader === undefined) reader = new RecordedReader(writer.buffer, writer.length)
      else reader.extend(writer.buffer, writer.length)
      for (let batch = reader.next(); batch !== undefined; batch = reader.next()) seen.push(batch.revision)
    }
    assert.deepEqual(
      seen,
      Array.from({ length: 600 }, (_, i) => i + 1),
    )
  })

  test('are empty for keys of plugins, settings and commands that change nothing', () => {
    const log = new Log([notes])
    log.commit(c.sliceRegister('notes', 1), c.settings({ batch: 100 }))
    log.commit(c.slice(16, 1, { add: 'a' }), c.put('p', 1, { space: 16 }))
    log.commit(c.delete('absent'), c.touch('absent', 5))
    assert.equal(recordAll(log.entries).writer.length, 0)
  })

  test('have the right key despite ambiguous length bytes', () => {
    const log = new Log()
    // The character before the last "A"s is their number, and looks like the length of a shorter key.
    const key = `é${String.fromCharCode(66)}${'A'.repeat(65)}`
    log.commit(c.put(key, 1))
    assert.equal(one(log).changes[0]!.key, key)
  })

  test('share nothing that a reader could change', () => {
    const log = new Log()
    log.commit(c.put('a', { list: [1] }))
    const { changes } = one(log)
    const { list } = changes[0]!.value as { list: number[] }
    list.push(2)
    assert.deepEqual(changes[0]!.value, { list: [1] })
    assert.throws(() => ((changes[0] as { key: string }).key = 'b'), TypeError)
    assert.throws(() => (changes as unknown[]).pop(), TypeError)
  })

  test('lose their largest previous values first, and nothing else', () => {
    const log = new Log()
    const sizes = [10, 1000, 10_000, 1000, 10_000, 10]
    for (const [at, size] of sizes.entries()) log.commit(c.put(`k${at}`, 'x'.repeat(size)))
    log.commit(c.batch(sizes.map((_, at) => ({ op: 'put', key: `k${at}`, value: at }))))
    const keptWithin = (roomBytes: number): number[] => {
      const machine = createMachine()
      const recorder = new Recorder(new Writer())
      recorder.roomBytes = roomBytes
      for (const entry of log.entries) apply(machine, entry, false, recorder)
      const reader = new RecordedReader(Buffer.from(recorder.writer.take()))
      const { changes } = log.entries.map(() => reader.next()).at(-1)!
      assert.deepEqual(
        changes.map(({ value }) => value),
        [...sizes.keys()],
      )
      return changes.map((change) => change.previousBytes && (change.previous as string).length)
    }
    assert.deepEqual(keptWithin(30_000), sizes)
    assert.deepEqual(keptWithin(15_000), [10, 1000, 0, 1000, 0, 10])
    assert.deepEqual(keptWithin(1500), [10, 0, 0, 0, 0, 10])
  })

  test('keep the value of a touch when the disk is far behind', () => {
    const log = new Log()
    for (const key of ['touched', 'deleted']) log.commit(c.put(key, 'x'.repeat(10_000)))
    log.commit(
      c.batch([
        { op: 'touch', key: 'touched', ttlMs: 1e9 },
        { op: 'delete', key: 'deleted' },
      ]),
    )
    const machine = createMachine()
    const recorder = new Recorder(new Writer())
    recorder.roomBytes = 5000
    for (const entry of log.entries) apply(machine, entry, false, recorder)
    const reader = new RecordedReader(Buffer.from(recorder.writer.take()))
    const [touched, deleted] = log.entries.map(() => reader.next()).at(-1)!.changes
    assert.deepEqual([touched!.value, deleted!.previousBytes], ['x'.repeat(10_000), 0])
  })

  test('are skipped only for an entry that is over the limit without previous values', () => {
    const log = new Log()
    log.commit(c.settings({ valueBytes: 16 * 1024 * 1024 }))
    const large = new Uint8Array(15 * 1024 * 1024)
    const keys = ['a', 'b', 'c', 'd', 'e', 'f']
    for (const key of keys) log.commit(c.put(key, large))
    log.commit(c.batch(keys.map((key) => ({ op: 'touch', key, ttlMs: 1e9 }))))
    log.commit(c.batch(keys.map((key) => ({ op: 'delete', key }))))
    log.commit(c.batch(keys.map((key) => ({ op: 'put', key, value: large }))))
    log.commit(c.put('small', 1))
    const machine = createMachine()
    const given: number[] = []
    for (const entry of log.entries) {
      const recorder = new Recorder(new Writer())
      apply(machine, entry, false, recorder)
      if (recorder.isTooLarge) given.push(entry.index)
    }
    assert.deepEqual(given, [10])
  })
})

test('damaged records are refused, or read without an endless loop', () => {
  const log = new Log([notes])
  const chance = seededIntegers(9)
  for (let i = 0; i < 60; i++) commitAny(log, chance, 20)
  const { writer } = recordAll(log.entries)
  const whole = Buffer.from(writer.buffer.subarray(0, writer.length))
  let refused = 0
  for (let i = 0; i < 3000; i++) {
    const bytes = Buffer.from(whole)
    bytes[chance(bytes.length)]! ^= 1 + chance(255)
    try {
      readAll(new RecordedReader(bytes, 1 + chance(bytes.length)))
    } catch (error) {
      assert.ok(error instanceof MalformedError, String(error))
      refused++
    }
  }
  assert.ok(refused > 500)
})
