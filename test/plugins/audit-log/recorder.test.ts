// What the recorder sends to the writer.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Batch, entriesIn } from '../../../plugins/audit-log/writer/batch.ts'
import { type Finished, Recorder, type RecorderOptions } from '../../../plugins/audit-log/recorder.ts'
import { NOON } from './written.ts'

/** A recorder whose queue only collects what it gets. `waiting` are calls that have ended and are not recorded yet. */
function recording() {
  const sent: Batch[] = []
  const waiting: Finished[] = []
  const queue = { isFull: false, send: (batch: Batch) => void sent.push(batch) }
  const clock = {
    nowMs: 0,
    wallMs: () => NOON,
    monotonicMs: () => clock.nowMs,
    after: () => 1,
    cancel: () => {},
  }
  const losses = {
    total: 0,
    unwritten: 0,
    add: (count: number) => {
      losses.total += count
      losses.unwritten += count
    },
    get isUnwritten() {
      return losses.unwritten > 0
    },
    take: () => {
      const count = losses.unwritten
      losses.unwritten = 0
      return count
    },
  }
  const catchUp = (): void => {
    for (const call of waiting.splice(0)) recorder.finished(call)
  }
  const options = { queue, clock, losses, reads: 0, trace: () => undefined, catchUp }
  const recorder = new Recorder(options as unknown as RecorderOptions)
  return { recorder, queue, clock, losses, waiting, sent, entries: () => sent.flatMap(entriesIn) }
}

const call = (operation: string, keys?: string, endedMs = 0): Finished =>
  ({ operation, keys, endedMs, code: 'OK', effect: 'write' }) as Finished

test('entries that the full queue refuses leave nothing in memory', () => {
  const { recorder, queue, losses, sent } = recording()
  queue.isFull = true
  for (let n = 0; n < 1000; n++) recorder.finished(call(n % 2 === 0 ? 'put' : 'delete'))
  assert.equal(losses.total, 1000)
  losses.take()
  queue.isFull = false
  recorder.finished(call('put'))
  recorder.flush()
  assert.deepEqual(
    sent.map(({ runs }) => runs.map(({ kind }) => kind.operation)),
    [['put']],
  )
})

test('the loss count survives a queue that fills again', () => {
  const { recorder, queue, losses, waiting, entries } = recording()
  losses.add(7)
  waiting.push(call('put', 'a'))
  const { send } = queue
  queue.send = (batch) => {
    send(batch)
    queue.isFull = true
  }
  // Long enough for a batch of its own.
  waiting.push({ ...call('putMany'), keys: Array.from({ length: 1024 }, () => 'k'.repeat(1024)) })
  recorder.recordLosses()
  queue.isFull = false
  recorder.recordLosses()
  recorder.flush()
  const [lost] = entries().filter(({ kind }) => kind.operation === 'audit.lost')
  assert.deepEqual([entries().length, lost?.extra?.metadata], [3, '{"count":7}'])
})

test('a batch that becomes full while calls wait loses none of them', () => {
  const { recorder, waiting, entries } = recording()
  // Entries without keys are the smallest, so a batch has most of these.
  const change = (revision: number): Finished => ({ ...call('txn'), revision })
  for (let revision = 1; revision <= 5000; revision++) {
    if (revision === 4096) waiting.push(change(5001))
    recorder.finished(change(revision))
  }
  recorder.flush()
  assert.deepEqual(
    entries().map(({ revision }) => revision),
    Array.from({ length: 5001 }, (_, at) => at + 1),
  )
})

test('a batch exceeds its size limit by one entry at most', () => {
  const { recorder, sent, entries } = recording()
  const keys = Array.from({ length: 1024 }, (_, at) => `${at}`.padEnd(512, 'k'))
  for (let n = 0; n < 100; n++) recorder.finished({ ...call(n % 2 === 0 ? 'putMany' : 'acme.take'), keys })
  recorder.flush()
  assert.equal(entries().length, 100)
  const largest = Math.max(...sent.map(({ keyBytes }) => keyBytes))
  assert.ok(largest < 2 * 1024 * 1024, `${largest} bytes`)
})

test('an entry has the end time of its call', () => {
  const { recorder, clock, entries } = recording()
  const end = (endedMs: number): void => recorder.finished(call('put', 'a', endedMs))
  clock.nowMs = 5000
  for (const endedMs of [2000, 2000, 5000]) end(endedMs)
  // The wall clock still shows the same millisecond.
  clock.nowMs = 5000.9
  end(5000.8)
  // It has been set back.
  clock.nowMs = 9000
  end(8000)
  recorder.flush()
  assert.deepEqual(
    entries().map(({ atMs }) => atMs - NOON),
    [-3000, -3000, 0, 0, -1000],
  )
})
