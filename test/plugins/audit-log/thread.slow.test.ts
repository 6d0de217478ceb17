// The thread that writes the log may end unexpectedly: another one continues from the contents of the disk.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync, readdirSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { before, describe, test } from 'node:test'
import workerThreads, { Worker } from 'node:worker_threads'
import { escapeLine } from '../../../engine/plugin.ts'
import { jsonOf } from '../../../plugins/audit-log/text.ts'
import { type Batch, OWN, entriesIn } from '../../../plugins/audit-log/writer/batch.ts'
import { RestartingWriter } from '../../../plugins/audit-log/writer/restarting-writer.ts'
import { unwritten } from '../../../plugins/audit-log/writer/log-writer.ts'
import type { FromWriter, ToWriter, WriterStart } from '../../../plugins/audit-log/writer/writer-messages.ts'
import type { openWriter } from '../../../plugins/audit-log/writer/writer-port.ts'
import { until } from '../../support/until.ts'
import { HeldClock } from '../../support/clock.ts'
import { rejection } from '../../support/outcome.ts'
import { audited, entriesOf } from './log.ts'
import { NOON, batchOf, puts } from './written.ts'

const started: Worker[] = []

before(() => {
  workerThreads.Worker = class extends Worker {
    constructor(...given: ConstructorParameters<typeof Worker>) {
      super(...given)
      started.push(this)
    }
  }
  syncBuiltinESMExports()
})

/** Ends the thread of the log that was opened last, whatever it is doing. */
async function end(): Promise<void> {
  const thread = started.at(-1)!
  const ended = once(thread, 'exit')
  void thread.terminate()
  await ended
}

/** The nice values of all threads of this process (proc(5): field 19), the main thread first. */
const priorities = (): number[] =>
  readdirSync('/proc/self/task').map((id) => {
    const fields = readFileSync(`/proc/self/task/${id}/stat`, 'utf8').split(') ').at(-1)!.split(' ')
    return Number(fields[16])
  })

test(
  'the thread has a lower priority than all others of the process',
  { skip: process.platform !== 'linux' && 'only Linux has priorities of threads' },
  async (t) => {
    const [own] = priorities()
    const { db } = await audited(t, {})
    await db.put('a', 1)
    await entriesOf(db)
    assert.deepEqual(
      priorities().filter((nice) => nice !== own),
      [own! + 10],
    )
  },
)

describe('a thread that ends', () => {
  test('is replaced by another; meanwhile failClosed refuses writes', async (t) => {
    const { db } = await audited(t, { failClosed: true, plainKeys: true })
    await db.put('a', 1)
    await entriesOf(db)
    await end()
    const refused = await rejection(db.put('b', 1))
    assert.match(refused.message, /the thread that writes the log ended: exit code 1/)
    assert.equal(refused.code, 'NOT_READY')
    await until('the failure is over', async () => (await db.audit.stats()).trouble === null)
    await db.put('c', 1)
    assert.deepEqual(
      (await entriesOf(db)).map(({ key, code }) => [key, code]),
      [
        ['a', undefined],
        ['b', 'NOT_READY'],
        ['c', undefined],
      ],
    )
    assert.equal((await db.audit.verify()).result, 'intact')
  })

  test('is replaced without losing or repeating entries', async (t) => {
    const { db } = await audited(t, { plainKeys: true })
    let made = 0
    for (let round = 0; round < 3; round++) {
      const writing = Array.from({ length: 64 }, async () => {
        for (let n = 0; n < 20; n++) await db.put(`k${made++}`, n)
      })
      await until('more entries are made', () => made > round * 1280 + 400 + 100 * round)
      await end()
      await Promise.all(writing)
      await until('the failure is over', async () => (await db.audit.stats()).trouble === null)
    }
    const keys = (await entriesOf(db)).map(({ key }) => key)
    assert.equal(new Set(keys).size, made)
    assert.equal(keys.length, made)
    assert.equal((await db.audit.stats()).lost, 0)
    assert.equal((await db.audit.verify()).result, 'intact')
  })
})

/** A writer whose threads and responses the test controls. */
function lasting() {
  const clock = new HeldClock()
  const threads: { readonly start: WriterStart; readonly ids: number[]; end(): void }[] = []
  const heard: string[] = []
  const given = { answers: true, seq: 0 }
  const open: typeof openWriter = (start, { onAnswer, onFailure }) => {
    const ids: number[] = []
    threads.push({ start, ids, end: () => onFailure(new Error('gone')) })
    const post = ({ id }: ToWriter): void => {
      ids.push(id)
      const head = { seq: given.seq, hash: '' }
      if (given.answers) onAnswer({ id, error: undefined, head, file: '', bytes: 0, removed: undefined })
    }
    return { whyNoThread: undefined, post, wait: () => undefined, abandon: () => undefined }
  }
  const onAnswer = ({ id, error }: FromWriter): void => void heard.push(`${id} ${error?.message ?? 'ok'}`)
  const onLost = (count: number): void => void heard.push(`lost ${count}`)
  const writer = new RestartingWriter({} as WriterStart, clock, { onAnswer, onLost }, open)
  return { clock, threads, heard, given, writer, last: () => threads.at(-1)! }
}

const entries = (id: number, count: number): ToWriter => ({
  kind: 'entries',
  id,
  batch: batchOf(puts(Array.from({ length: count }, (_, at) => `${id}/${at}`))),
  isBehind: false,
})
const keysIn = (batch: Batch) => entriesIn(batch).map(({ keys }) => keys)
const GONE = 'the thread that writes the log ended: gone'

test('the thread gets the entries as they were recorded', () => {
  const [put] = puts(['a'])
  const rare = { ...put!, revision: 0, extra: { metadata: '{}' } }
  const given = [
    ...puts(['a', '', 'ключ', '𝄞', 'b\0']),
    { ...rare, keys: undefined },
    { ...rare, keys: ['x', '', 'y'] },
    { ...rare, keys: [], extra: undefined },
    ...puts(['c'], NOON + 1),
    { ...put!, kind: { ...OWN, operation: 'audit.lost' }, atMs: NOON + 1, revision: 2 ** 40 },
  ]
  const batch = structuredClone(batchOf(given))
  assert.deepEqual(entriesIn(batch), given)
  assert.equal(batch.runs.length, 3)
})

describe('the next thread', () => {
  test('restarts with backoff, and gets entries after a successful check', async () => {
    const { clock, threads, given, writer, last } = lasting()
    assert.deepEqual(last().ids, [], 'a node that does not start leaves the log alone')
    writer.post({ kind: 'check', id: 1 })
    assert.deepEqual(last().ids, [0, 1])
    given.answers = false
    last().end()
    writer.post(entries(2, 1))
    for (const pauseMs of [100, 200, 400]) {
      await clock.advance(pauseMs - 1)
      const count = threads.length
      await clock.advance(1)
      assert.equal(threads.length, count + 1)
      assert.deepEqual(last().ids, [0])
      last().end()
    }
    given.answers = true
    await clock.advance(800)
    assert.deepEqual(last().ids, [0, 2])
    await clock.advance(60_001)
    last().end()
    await clock.advance(100)
    assert.equal(threads.length, 6, 'after one that has lasted the pause is short again')
    last().end()
    writer.post({ kind: 'close', id: 3 })
    assert.deepEqual(last().ids, [0, 3], 'what is left is written before the node ends')
  })

  test('inherits unwritten entries, unless two threads died on them', async () => {
    const { clock, heard, given, writer, last } = lasting()
    given.seq = 7
    writer.post(entries(1, 5))
    given.answers = false
    writer.post(entries(2, 2))
    writer.post({ kind: 'cleanup', id: 3, nowMs: 0 })
    writer.post(entries(4, 1))
    heard.length = 0
    last().end()
    assert.deepEqual(
      heard,
      [0, 2, 3, 4].map((id) => `${id} ${GONE}`),
    )
    await clock.advance(100)
    const { resumption } = last().start
    assert.deepEqual(
      { ...resumption, batches: resumption!.batches.map(keysIn) },
      { after: 7, ownEntries: 2, batches: [['2/0', '2/1'], ['4/0']] },
    )
    heard.length = 0
    writer.post(entries(5, 1))
    last().end()
    assert.deepEqual(heard, ['lost 3', `0 ${GONE}`])
    given.answers = true
    await clock.advance(200)
    assert.deepEqual(last().start.resumption!.batches, [])
    assert.deepEqual(last().ids, [0, 5])
  })

  test('omits entries that are already in the log', () => {
    const batches = [batchOf(puts(['a', 'b'])), batchOf(puts(['c', 'd', 'e']))]
    const left = (seq: number, ownEntries = 0) =>
      unwritten({ after: 10, ownEntries, batches }, { seq, hash: '' }).map(({ keys }) => keys)
    assert.deepEqual(left(10), ['a', 'b', 'c', 'd', 'e'])
    assert.deepEqual(left(11), ['b', 'c', 'd', 'e'])
    assert.deepEqual(left(13), ['d', 'e'])
    assert.deepEqual(left(13, 1), ['c', 'd', 'e'])
    assert.deepEqual(left(15), [])
    const unknown = { after: undefined, ownEntries: 0, batches }
    assert.equal(unwritten(unknown, { seq: 12, hash: '' }).length, 5)
  })
})

test('the thread escapes the same characters as core', () => {
  const all = Array.from({ length: 0x10000 }, (_, code) => String.fromCharCode(code)).join('')
  assert.ok(jsonOf(all) === escapeLine(JSON.stringify(all)))
})
