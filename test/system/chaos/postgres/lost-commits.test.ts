/** The checker accepts the loss of exactly the writes that a failover has lost, and no repeated fencing token. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { WatchPlan } from '../../../support/watches/watch-plan.ts'
import type { ObservedChange, Operation, Seen } from '../history.ts'
import type { WatchEvent } from '../watchers/watch-record.ts'
import { type Grant, checkTokens } from './lockers.ts'
import { checkBranches } from './lost-commits.ts'

const NEW = 5_000_000
const FAILOVER = { asynchronousMs: 15, endedMs: 50, keptIndex: 2, era: 0 }

/** Puts of one key, as the time, the revision and the previous revision. The failover loses the third. */
const PUTS = [
  [10, 1, 0],
  [20, 2, 1],
  [30, 3, 2],
  [60, NEW + 3, 2],
] as const

const seenAt = (revision: number): Seen => ({
  value: `v${revision}`,
  revision,
  createRevision: 1,
  version: revision % NEW,
})

const CHANGES = PUTS.map(([, revision, previousRevision]): ObservedChange => {
  const what = { type: 'put', key: 'k', previousRevision, requestId: null }
  return { ...seenAt(revision), ...what, index: revision % NEW, term: 1 }
})

const acknowledged = (startMs: number, endMs: number) =>
  ({ id: startMs, client: 'c', node: 'n1', startMs, endMs, outcome: 'ok' }) as const

const WRITES = PUTS.map(([atMs, revision]): Operation => ({
  ...acknowledged(atMs, atMs + 1),
  call: { kind: 'put', key: 'k', value: `v${revision}` },
  answer: { kind: 'put', revision },
}))

const read = (startMs: number, endMs: number, revision: number): Operation => ({
  ...acknowledged(startMs, endMs),
  call: { kind: 'get', key: 'k', level: 'strong' },
  answer: { kind: 'get', seen: seenAt(revision) },
})

function check({ reads = [] as Operation[], failover = FAILOVER, events = [] as WatchEvent[] } = {}) {
  const histories = [
    { source: 'n1.1', changes: CHANGES.slice(0, 3) },
    { source: 'n1.1.1', changes: CHANGES.toSpliced(2, 1) },
  ]
  const plan: WatchPlan = { from: 'now', selections: [{ name: '' }], previous: false }
  const watchRecords = [{ name: 'w', plan, events, isWhole: false }]
  const history = { operations: [...WRITES, ...reads], histories, hashes: [], watchRecords }
  const { problems, lostWrites } = checkBranches(history, [failover])
  return { rules: problems.map(({ rule }) => rule), lostWrites }
}

test('a write that the standby lacked may be lost', () => {
  const reads = [read(35, 36, 3), read(55, 56, 2), read(65, 66, NEW + 3)]
  assert.deepEqual(check({ reads }), { rules: [], lostWrites: [1] })
})

test('a lost write comes back only by an earlier attempt whose outcome was unknown', () => {
  const rulesWith = (hasOpenAttempt: boolean): string[] => {
    const operations = [WRITES[0]!, WRITES[1]!, { ...WRITES[2]!, hasOpenAttempt }]
    const histories = [
      { source: 'n1.1', changes: CHANGES.slice(0, 3) },
      { source: 'n1.1.1', changes: [...CHANGES.slice(0, 2), { ...CHANGES[3]!, value: 'v3' }] },
    ]
    return checkBranches({ operations, histories, hashes: [] }, [FAILOVER]).problems.map(({ rule }) => rule)
  }
  assert.deepEqual(rulesWith(false), ['nothing from nowhere'])
  assert.deepEqual(rulesWith(true), [])
})

test('a read that spans the failover may get its answer from either server', () => {
  const reads = [read(45, 70, 3), read(46, 70, 2), read(47, 70, NEW + 3)]
  assert.deepEqual(check({ reads }).rules, [])
  assert.deepEqual(check({ reads: [read(45, 70, 1)] }).rules, ['real time'])
})

test('a write that the standby had, or that has waited for it, must not be lost', () => {
  assert.ok(check({ failover: { ...FAILOVER, keptIndex: 3 } }).rules.includes('revisions only jump'))
  assert.ok(check({ failover: { ...FAILOVER, asynchronousMs: 40 } }).rules.includes('acknowledged is there'))
})

test('a lost write is read until the failover, and never after it', () => {
  assert.deepEqual(check({ reads: [read(35, 36, 2)] }).rules, ['real time'])
  assert.deepEqual(check({ reads: [read(55, 56, 3)] }).rules, ['an answer holds at a moment'])
})

test('a watch must not continue after a lost revision', () => {
  const at = (revision: number): WatchEvent => ({ kind: 'batch', batch: { revision, changes: [] } })
  const events: WatchEvent[] = [{ kind: 'begins' }, at(3), at(NEW + 3)]
  assert.deepEqual(check({ events }).rules, ['a watch does not continue a lost history'])
})

test('fencing tokens neither repeat nor fall', () => {
  const grant = (token: number, startMs: number, endMs: number): Grant => ({
    node: 'n1',
    token,
    startMs,
    endMs,
  })
  const rulesOf = (...grants: Grant[]): string[] => checkTokens(grants).map(({ rule }) => rule)
  assert.deepEqual(rulesOf(grant(2, 0, 5), grant(1, 1, 6), grant(3, 7, 8)), [])
  assert.deepEqual(rulesOf(grant(2, 0, 5), grant(2, 1, 6)), ['fencing tokens never repeat'])
  assert.deepEqual(rulesOf(grant(3, 0, 5), grant(2, 1, 9), grant(1, 6, 7)), ['fencing tokens rise'])
})
