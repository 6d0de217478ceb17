// The checker of watches: it accepts correct batches, and names the violated rule for each kind of error.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { History } from '../../sim/node/history.ts'
import { WatchChecker } from './watch-checker.ts'
import type { SeenBatch, SeenChange } from './change-history.ts'
import type { WatchPlan } from './watch-plan.ts'

const put = (
  key: string,
  value: string,
  createRevision: number,
  version: number,
  requestId?: string,
): SeenChange => ({ type: 'put', key, value, createRevision, version, requestId })

const gone = (type: string, key: string, createRevision: number, version: number): SeenChange => {
  return { type, key, value: undefined, createRevision, version, requestId: undefined }
}

/** Revision 4 belongs to a plugin. */
const history = new History()
history.report('n1', 1, [put('a', '1', 1, 1), put('b', '1', 1, 1)])
history.report('n1', 2, [put('a', '2', 1, 2, 'me/1')])
history.report('n1', 3, [gone('delete', 'a', 1, 2), put('a', '3', 3, 1), put('b', '3', 1, 2)])
history.report('n1', 5, [gone('expire', 'b', 1, 2)])
history.report('n1', 6, [put('c', '6', 6, 1)])

const everything: WatchPlan = { from: 'first change', selections: [{ name: '' }], previous: false }

function checkerOf(plan: Partial<WatchPlan> = {}, { isGone = false, isOverdue = false } = {}) {
  const allowed = { isGone: () => isGone, isOverdue: () => isOverdue }
  return new WatchChecker('watcher', { ...everything, ...plan }, history, allowed)
}

const at = (revision: number): SeenBatch => ({ revision, changes: [] })
const all = (revision: number): SeenBatch => ({ revision, changes: history.changesAt(revision) })

function receiveAll(checker: WatchChecker, ...batches: readonly SeenBatch[]): WatchChecker {
  checker.begin()
  for (const batch of batches) checker.receive(batch)
  return checker
}

test('a complete watch is accepted, also with a new watch between any two batches', () => {
  const checker = receiveAll(checkerOf(), at(0), all(1), all(2))
  assert.equal(checker.isDone, false)
  receiveAll(checker, at(2), all(3), at(4))
  receiveAll(checker, at(4), all(5), all(6))
  assert.equal(checker.isDone, true)
  const store = new Map([
    ['a', '3'],
    ['c', '6'],
  ])
  assert.equal(checker.differsFrom(store), undefined)
  assert.match(checker.differsFrom(new Map([...store, ['c', '5']])) ?? '', /c = 6, not 5/)
  assert.match(checker.differsFrom(new Map([...store, ['d', '1']])) ?? '', /d = undefined, not 1/)
})

test('each error of a watch is detected by its rule', () => {
  const [first, ...others] = history.changesAt(3) as [SeenChange, SeenChange, SeenChange]
  const wrong: Record<string, SeenBatch[]> = {
    'a watch begins somewhere': [all(1)],
    'a watch goes on where it was': [at(1)],
    'nothing is missed': [at(0), all(1), all(3)],
    'each change once, in order': [at(0), all(1), all(2), all(2)],
    'a heartbeat is asked for': [at(0), { ...at(0), leaderlessMs: 0 }],
    'a snapshot is asked for': [{ ...at(6), snapshot: 'begin' }],
  }
  for (const [invariant, batches] of Object.entries(wrong))
    assert.throws(() => receiveAll(checkerOf(), ...batches), { invariant }, invariant)
  const unlike = [
    others,
    [...others, first],
    [first, ...others, put('d', '3', 3, 1)],
    [first, { ...others[0], value: '4' }, others[1]],
    [first, { ...others[0], createRevision: 1 }, others[1]],
    [first, { ...others[0], version: 2 }, others[1]],
    [first, { ...others[0], requestId: 'me/3' }, others[1]],
    [{ ...first, type: 'expire' }, ...others],
    [{ ...first, previous: '2' }, ...others],
  ]
  for (const changes of unlike)
    assert.throws(() => receiveAll(checkerOf(), at(0), all(1), all(2), { revision: 3, changes }), {
      invariant: 'a batch is whole',
    })
})

test('changes that are not selected are not missing, and must not be delivered', () => {
  const plan: Partial<WatchPlan> = {
    selections: [{ name: '', prefix: 'a', types: ['put'] }],
    previous: true,
    except: 'me/',
  }
  const report = { ...put('a', '3', 3, 1), previous: undefined }
  const checker = receiveAll(checkerOf(plan), at(0), { revision: 1, changes: [put('a', '1', 1, 1)] })
  checker.receive({ revision: 3, changes: [report] })
  assert.equal(checker.isDone, true)
  assert.throws(() => checker.receive(all(5)), { invariant: 'a batch is whole' })
  const named = { selections: [{ name: 'one', prefix: 'a' }, { name: 'all' }] }
  const [a, b] = history.changesAt(1) as [SeenChange, SeenChange]
  const changes = [
    { ...a, selections: ['one', 'all'] },
    { ...b, selections: ['all'] },
  ]
  receiveAll(checkerOf(named), at(0), { revision: 1, changes })
  assert.throws(() => receiveAll(checkerOf(named), at(0), all(1)), { invariant: 'a batch is whole' })
})

const ofThree = [put('a', '3', 3, 1), put('b', '3', 1, 2)]
const snapshot = (revision: number, ...parts: (readonly SeenChange[])[]): SeenBatch[] => [
  { ...at(revision), snapshot: 'begin' },
  ...parts.map((changes): SeenBatch => ({ revision, changes, snapshot: 'part' })),
  { ...at(revision), snapshot: 'end' },
]

test('a snapshot is the store at its revision, followed by the changes after it', () => {
  const from = 'snapshot'
  const checker = receiveAll(checkerOf({ from }), ...snapshot(3, ofThree), all(5), all(6))
  assert.equal(
    checker.differsFrom(
      new Map([
        ['a', '3'],
        ['c', '6'],
      ]),
    ),
    undefined,
  )
  const wrong: Record<string, SeenBatch[]> = {
    'a snapshot is shown': [at(3)],
    'a snapshot is of one revision': snapshot(2, ofThree),
    'a snapshot is whole': snapshot(3, ofThree, ofThree),
  }
  for (const [invariant, batches] of Object.entries(wrong))
    assert.throws(() => receiveAll(checkerOf({ from }), ...batches), { invariant }, invariant)
  const cut = snapshot(3, ofThree.slice(1))
  assert.throws(() => receiveAll(checkerOf({ from }), ...cut), { invariant: 'a snapshot is of one revision' })
  receiveAll(checkerOf({ from }, { isOverdue: true }), ...cut)
  const interrupted = [snapshot(3)[0]!, all(5)]
  assert.throws(() => receiveAll(checkerOf({ from }), ...interrupted), { invariant: 'a snapshot is whole' })
  const late = checkerOf({ from })
  late.begin(5)
  assert.throws(() => snapshot(3, ofThree).forEach((batch) => late.receive(batch)), {
    invariant: 'a snapshot is of now',
  })
})

test('a key that a snapshot leaves out is judged by its deadline and the time of the snapshot', () => {
  const expiring = new History()
  expiring.report('n1', 1, [{ ...put('a', '1', 1, 1), expiresAt: 1000 }])
  const emptyAt = (clusterTime: number) => () =>
    receiveAll(
      new WatchChecker('watcher', { ...everything, from: 'snapshot' }, expiring, {
        isGone: () => false,
        isOverdue: ({ expiresAt }, now) => expiresAt! <= now!,
      }),
      ...snapshot(1).map((batch) => ({ ...batch, clusterTime })),
    )
  assert.throws(emptyAt(999), { invariant: 'a snapshot is of one revision' })
  assert.equal(emptyAt(1000)().snapshots, 1)
})

test('a gap must be reported, with a text that says how to continue', () => {
  const text = 'no longer kept. Watch with snapshot: true to start with the current keys'
  const checker = receiveAll(checkerOf({}, { isGone: true }), at(0), all(1))
  checker.refused('COMPACTED', text)
  const { after, snapshot: isAsked } = checker.begin()
  assert.deepEqual([after, isAsked], [undefined, true])
  for (const batch of snapshot(3, ofThree)) checker.receive(batch)
  receiveAll(checker, at(3), all(5), all(6))
  assert.equal(
    checker.differsFrom(
      new Map([
        ['a', '3'],
        ['c', '6'],
      ]),
    ),
    undefined,
  )
  const refused = (code: string, words: string, isGone: boolean) => () =>
    receiveAll(checkerOf({}, { isGone }), at(0)).refused(code, words)
  assert.throws(refused('COMPACTED', text, false), { invariant: 'changes are kept' })
  assert.throws(refused('COMPACTED', 'too late', true), { invariant: 'an error says the way on' })
  assert.throws(refused('REVISION_UNKNOWN', text, true), { invariant: 'a watch ends for a reason' })
})

test('another snapshot may follow if changes are gone, or were too large', () => {
  const from = 'snapshot'
  const again = [...snapshot(1, [put('a', '1', 1, 1), put('b', '1', 1, 1)]), ...snapshot(3, ofThree)]
  assert.throws(() => receiveAll(checkerOf({ from }), ...again), { invariant: 'changes are kept' })
  assert.equal(receiveAll(checkerOf({ from }, { isGone: true }), ...again).repairs, 1)
  const large = new History()
  large.report('n1', 1, [put('a', '1', 1, 1)])
  large.report('n1', 2, [{ ...put('a', '2', 1, 2), valueBytes: 5000 }])
  const never = { isGone: () => false, isOverdue: () => false }
  const limited = (): WatchChecker =>
    new WatchChecker('limited', { ...everything, from, maxBatchBytes: 1024 }, large, never)
  const first = snapshot(1, [put('a', '1', 1, 1)])
  receiveAll(limited(), ...first, ...snapshot(2, [put('a', '2', 1, 2)]))
  const whole = { revision: 2, changes: large.changesAt(2) }
  assert.throws(() => receiveAll(limited(), ...first, whole), { invariant: 'a batch fits' })
})
