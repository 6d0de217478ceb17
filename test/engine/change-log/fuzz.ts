// Malformed bytes for the reader of recorded changes; endless run: `npm run fuzz -- --only changes`.
//
// Blocks as nodes store and exchange them, with every type of record, are damaged. Each must either be
// refused with a MalformedError, at once or when a value is read, or be read completely, in order, and always
// with the same result.

import assert from 'node:assert/strict'
import { MalformedError, Writer } from '../../../core/codec/bytes.ts'
import { apply, createMachine, Recorder } from '../../../core/machine/index.ts'
import { RecordedReader } from '../../../core/machine/recorded.ts'
import { writeRestoreMark } from '../../../core/machine/recorder.ts'
import { damage } from '../../core/codec/fuzz.ts'
import { c, type Encode, entryData } from '../../support/machine.ts'
import type { Random } from '../../support/seeds.ts'
import { plainOf } from './node.ts'

const caller = { actor: 'ann', requestId: 'r1', trace: '00-00' }

const entries: readonly (readonly Encode[])[] = [
  [c.put('a', 'one'), c.put('a', { two: 2n }, caller), c.put('clé', null, { ttlMs: 50 })],
  [c.touch('a', 1e6, caller), c.delete('a', { actor: 'bob' }), c.increment('n', 5)],
  // So late that the key with a deadline has expired before the write.
  [c.put('clé', 'x'.repeat(300)), c.batch([put('b', 1), put('c', 2), { op: 'delete', key: 'b' }])],
]

function put(key: string, value: unknown) {
  return { op: 'put', key, value } as const
}

/** One block for each entry, one with all entries, and one with the mark of a restore. */
const corpus: readonly Buffer[] = blocks()

function blocks(): Buffer[] {
  const machine = createMachine()
  const all = entries.map((commands, i) => {
    const recorder = new Recorder(new Writer())
    const index = i + 1
    const data = entryData(commands)
    const times = { clusterTime: index * 1000, wallTime: index }
    apply(machine, { index, term: 1, kind: 'commands', ...times, data }, false, recorder)
    return Buffer.from(recorder.writer.take())
  })
  const mark = new Writer()
  writeRestoreMark(mark, { after: 300, revision: 301, prefix: 'flags/' })
  return [...all, Buffer.concat(all), Buffer.from(mark.take())]
}

/** Damages one block and reads it. Returns true if it was refused. */
export function fuzzOnce(random: Random): boolean {
  const below = (n: number): number => Math.floor(random() * n)
  let bytes: Buffer = Buffer.from(corpus[below(corpus.length)]!)
  for (let i = below(4); i >= 0; i--) bytes = damage(bytes, below, corpus)
  const found = read(bytes)
  assert.deepEqual(read(bytes), found, bytes.toString('hex'))
  return typeof found === 'string'
}

/** All changes in the block, or the reason for which it was refused. */
function read(bytes: Buffer): unknown {
  try {
    const reader = new RecordedReader(bytes)
    const batches: unknown[] = []
    let last = -1
    for (let batch = reader.next(); batch !== undefined; batch = reader.next()) {
      assert.equal(batch.changes.length === 0, batch.restoredPrefix !== undefined)
      assert.ok(batch.changes.every(({ revision }) => revision === batch.revision))
      assert.ok(batch.revision > last && Number.isSafeInteger(batch.revision))
      last = batch.revision
      batches.push(plainOf(batch))
    }
    return batches
  } catch (error) {
    if (error instanceof MalformedError) return error.message
    throw new Error(`not refused as it should be: ${bytes.toString('hex')}`, { cause: error })
  } finally {
    assert.deepEqual(Object.keys(Object.prototype), [])
  }
}
