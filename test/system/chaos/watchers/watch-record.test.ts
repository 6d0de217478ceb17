// The batches of watching applications, compared with the history of a chaos run.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { orderOf } from '../checker/order.ts'
import { trueHistory } from '../true-history.ts'
import { checkWatchRecords, type WatchEvent, type WatchRecord } from './watch-record.ts'

const { changes } = orderOf(trueHistory(3).histories)

const batch = (revision: number): WatchEvent => ({
  kind: 'batch',
  batch: {
    revision,
    changes: (changes[revision] ?? []).map(({ value, requestId, ...rest }) => ({
      ...rest,
      value: value === null ? undefined : String(value),
      requestId: requestId ?? undefined,
    })),
  },
})

const whole: readonly WatchEvent[] = [
  { kind: 'begins' },
  { kind: 'batch', batch: { revision: 0, changes: [] } },
  ...Array.from({ length: changes.length - 1 }, (_, at) => batch(at + 1)),
]

const rulesOf = (events: readonly WatchEvent[], isWhole = true): string[] => {
  const plan = { from: 'first change', selections: [{ name: '' }], previous: false } as const
  const watched: WatchRecord = { name: 'one', plan, events, isWhole }
  return checkWatchRecords([watched], changes).map(({ rule }) => rule)
}

test('a complete record is accepted, and one with missing, repeated or lost changes is not', () => {
  assert.ok(whole.length > 50)
  assert.deepEqual(rulesOf(whole), [])
  assert.deepEqual(rulesOf(whole.toSpliced(20, 1)), ['nothing is missed'])
  assert.deepEqual(rulesOf(whole.toSpliced(20, 0, whole[20]!)), ['each change once, in order'])
  assert.deepEqual(rulesOf(whole.slice(0, -5)), ['watches come to the end'])
  assert.deepEqual(rulesOf(whole.slice(0, -5), false), [])
  const refused: WatchEvent = { kind: 'refused', code: 'COMPACTED', text: 'gone. Watch with snapshot: true' }
  const unlike: WatchEvent = { kind: 'begins' }
  assert.deepEqual(rulesOf([...whole.slice(0, 20), refused, unlike, whole[1]!]), ['a snapshot is shown'])
})
