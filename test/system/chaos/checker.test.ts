/**
 * The history checker of the chaos runs accepts correct histories, and rejects those with one error, by the rule that
 * was violated.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Answer, Call, History, Operation, Seen, ObservedChange } from './history.ts'
import { checkHistory } from './checker/checker.ts'
import { type Draft, trueHistory } from './true-history.ts'

const violatedRules = (draft: Draft): string[] => checkHistory(draft as History).map(({ rule }) => rule)

test('correct histories are accepted, whatever operations overlap', () => {
  for (let seed = 1; seed <= 40; seed++) {
    assert.deepEqual(checkHistory(trueHistory(seed)), [], `seed ${seed}`)
  }
})

test('one change may have keys of several other workloads, in any order, but a key outside them needs an operation', () => {
  const rulesOf = (...keys: string[]): string[] => {
    const draft = trueHistory(1)
    const revision = nextRevision(draft)
    const { index, term } = draft.histories[0]!.changes.at(-1)!
    for (const key of keys) add(draft, { revision, index: index + 1, term, key, value: 'other' })
    return checkHistory({ ...draft, foreignPrefixes: ['schedules/'] }).map(({ rule }) => rule)
  }
  assert.deepEqual(rulesOf('schedules/tick/run', 'locks/mutex/a'), [])
  assert.deepEqual(rulesOf('locks/mutex/a', 'schedules/tick/run'), [])
  assert.deepEqual(rulesOf('locks/mutex/a', 'unwritten'), ['nothing from nowhere'])
})

/** An error, and the rule that must detect it. */
const FALSEHOODS: Readonly<Record<string, readonly [rule: string, (draft: Draft) => void]>> = {
  'a stale read': [
    'real time',
    (draft) => {
      // It begins after everything has ended, and returns a value that was overwritten long before.
      const old = draft.operations.find(({ answer }) => answer?.kind === 'get' && answer.seen !== null)!
      overwrite(draft, (old.call as { key: string }).key)
      draft.operations.push({ ...old, id: 9000, startMs: 1e6, endMs: 1e6 + 1 })
    },
  ],
  'a read of a value that was written later': [
    'real time',
    (draft) => {
      const { answer, call } = lastOk(draft, 'put')
      const { key, value } = call as { readonly key: string; readonly value: string }
      const { revision } = answer as { readonly revision: number }
      const entry = draft.histories[0]!.changes.find((change) => change.revision === revision)!
      const { createRevision, version } = entry
      const seen = { value, revision, createRevision, version }
      const read = { kind: 'get', key, level: 'strong' } as const
      const before = { id: 9001, client: 'c0', node: 'n1', call: read, startMs: -20, endMs: -10 }
      draft.operations.push({ ...before, outcome: 'ok', answer: { kind: 'get', seen } })
    },
  ],
  'an acknowledged write that is missing': [
    'acknowledged is there',
    (draft) => {
      const call = { kind: 'put', key: 'k1', value: 'c9.1' } as const
      const answer = { kind: 'put', revision: 7 } as const
      draft.operations.push(ended({ id: 9002, call, answer }))
    },
  ],
  'an acknowledged write at another revision': [
    'acknowledged is there',
    (draft) => {
      const operation = lastOk(draft, 'put')
      const { revision } = operation.answer as { readonly revision: number }
      replace(draft, operation, { ...operation, answer: { kind: 'put', revision: revision - 1 } })
    },
  ],
  'a refused write that was applied': [
    'refused is never applied',
    (draft) => {
      const operation = lastOk(draft, 'put')
      replace(draft, operation, { ...operation, outcome: 'refused', answer: undefined })
    },
  ],
  'a write that was applied twice': [
    'applied once',
    (draft) => {
      const [first, last] = [firstTold(draft, 'put', isTag), lastTold(draft, 'put', isTag)]
      for (const { changes } of draft.histories) {
        const again = changes.find(({ revision }) => revision === last)
        const value = draft.histories[0]!.changes.find(({ revision }) => revision === first)!.value
        if (again !== undefined) Object.assign(again, { value })
      }
    },
  ],
  'an increment that counts twice': [
    'applied once',
    (draft) => {
      const counts = draft.histories[0]!.changes.filter(({ key }) => key === 'count')
      const [one, other] = [counts[0]!, counts[1]!]
      for (const { changes } of draft.histories) {
        const again = changes.find(({ revision }) => revision === other.revision)
        if (again !== undefined) Object.assign(again, { requestId: one.requestId })
      }
    },
  ],
  'a counter that skips a number': [
    'a write follows from what was there',
    (draft) => {
      const revision = lastTold(draft, 'put', (change) => change.key === 'count')
      const operation = draft.operations.find(
        ({ answer }) => answer?.kind === 'increment' && answer.revision === revision,
      )
      everywhere(draft, revision, (change) => ({ ...change, value: Number(change.value) + 1 }))
      const answer = operation?.answer as { kind: 'increment'; value: number; revision: number } | undefined
      if (operation && answer)
        replace(draft, operation, { ...operation, answer: { ...answer, value: answer.value + 1 } })
    },
  ],
  'two nodes with different changes': [
    'one order',
    (draft) => Object.assign(draft.histories[1]!.changes[10]!, { value: 'c1.11111' }),
  ],
  'two nodes with one change in different terms': [
    'one order',
    (draft) => Object.assign(draft.histories[1]!.changes[12]!, { term: 3 }),
  ],
  'a node with the changes in another order': [
    'one order',
    ({ histories }) =>
      void histories[1]!.changes.splice(10, 2, ...histories[1]!.changes.slice(10, 12).reverse()),
  ],
  'a node with a duplicate change': [
    'one order',
    ({ histories }) => void histories[1]!.changes.push({ ...histories[1]!.changes[4]! }),
  ],
  'a revision that no node has reported': [
    'no gap',
    (draft) => {
      for (const observed of draft.histories) {
        observed.changes = observed.changes.filter(({ revision }) => revision !== 9)
      }
    },
  ],
  'a change without an operation': [
    'nothing from nowhere',
    (draft) => {
      const revision = lastTold(draft, 'put', isTag)
      everywhere(draft, revision, (change) => ({ ...change, value: 'c7.77' }))
    },
  ],
  'a batch with a missing half': [
    'all or nothing',
    (draft) => {
      const { answer } = lastOk(draft, 'putMany')
      const [revision] = (answer as { readonly revisions: readonly number[] }).revisions
      for (const observed of draft.histories) {
        const at = observed.changes.findLastIndex((change) => change.revision === revision)
        if (at >= 0) observed.changes.splice(at, 1)
      }
    },
  ],
  'a conditional write whose condition did not hold': [
    'a write follows from what was there',
    (draft) => {
      const operation = lastOk(draft, 'putIf', ({ answer }) => answer?.kind === 'putIf' && answer.ok)
      replace(draft, operation, { ...operation, call: { ...operation.call, revision: 3 } as Call })
    },
  ],
  'a condition that failed although it held': [
    'an answer holds at a moment',
    (draft) => {
      const operation = lastOk(draft, 'putIf', ({ answer }) => answer?.kind === 'putIf' && !answer.ok)
      const answer = operation.answer as { readonly seen: Seen | null }
      const revision = answer.seen?.revision ?? 0
      replace(draft, operation, { ...operation, call: { ...operation.call, revision } as Call })
    },
  ],
  'a result with values of two moments': [
    'an answer holds at a moment',
    (draft) => {
      // One is the first value of a key that was overwritten, the other was written after that.
      const [first, second] = overwritten(draft)
      const call = { kind: 'getMany', keys: [first.key, 'late'], level: 'strong' } as const
      const revision = nextRevision(draft)
      add(draft, { ...second, revision, key: 'late', value: 'c8.1' })
      const late = { kind: 'put', key: 'late', value: 'c8.1' } as const
      draft.operations.push(ended({ id: 9003, call: late, answer: { kind: 'put', revision } }))
      draft.operations.push(
        ended({ id: 9004, call, answer: { kind: 'getMany', values: [first.value, 'c8.1'] } }),
      )
    },
  ],
  'a transaction with another revision than that of its values': [
    'an answer holds at a moment',
    (draft) => {
      // Its values no longer exist at the given revision.
      const operation = lastOk(draft, 'moment', ({ answer }) => {
        return answer?.kind === 'moment' && answer.seen[0] !== null
      })
      overwrite(draft, 'k1')
      const answer = { ...operation.answer, revision: nextRevision(draft) - 1 } as Answer
      replace(draft, operation, { ...operation, answer })
    },
  ],
  'a deletion that missed an existing key': [
    'an answer holds at a moment',
    (draft) => {
      const revision = overwrite(draft, 'k2')
      const call = { kind: 'delete', key: 'k2', requestId: 'c9.9' } as const
      draft.operations.push(ended({ id: 9005, call, answer: { kind: 'delete', deleted: false, revision } }))
    },
  ],
  'a write before an operation that had ended when it began': [
    'real time',
    (draft) => {
      const operation = draft.operations.find(({ answer }) => answer?.kind === 'put')!
      replace(draft, operation, { ...operation, startMs: 1e6, endMs: 1e6 + 1 })
    },
  ],
  'a write of unknown outcome that took effect before it began': [
    'real time',
    (draft) => {
      const operation = draft.operations.find(({ answer }) => answer?.kind === 'put')!
      replace(draft, operation, {
        ...operation,
        startMs: 1e6,
        endMs: Infinity,
        outcome: 'unknown',
        answer: undefined,
      })
    },
  ],
  'a wrong version number': [
    'changes follow from each other',
    (draft) => {
      const revision = lastTold(draft, 'put', isTag)
      everywhere(draft, revision, (change) => ({ ...change, version: change.version + 1 }))
    },
  ],
  'different states at the same index': [
    'equal state at equal index',
    ({ hashes }) => void hashes.push({ source: 'n2', index: 40, hash: 'abd' }),
  ],
}

for (const [what, [rule, falsify]] of Object.entries(FALSEHOODS)) {
  test(`an error is rejected: ${what}`, () => {
    for (let seed = 1; seed <= 10; seed++) {
      const draft = trueHistory(seed)
      falsify(draft)
      const rules = violatedRules(draft)
      assert.ok(
        rules.includes(rule),
        `seed ${seed}: ${rule} expected, found ${rules.join('; ') || 'nothing'}`,
      )
    }
  })
}

// ------------------------------------------------------------------------------------------ falsifying

const isTag = ({ value, requestId, revision }: ObservedChange, changes: readonly ObservedChange[]): boolean =>
  typeof value === 'string' &&
  requestId === null &&
  changes.filter((change) => change.revision === revision).length === 1

function ended({ id, call, answer }: { id: number; call: Call; answer: Answer }): Operation {
  return {
    id,
    client: 'c9',
    node: 'n1',
    call,
    answer,
    startMs: 2e6 + id,
    endMs: 2e6 + id + 0.5,
    outcome: 'ok',
  }
}

function lastOk(
  { operations }: Draft,
  kind: Call['kind'],
  isMeant: (operation: Operation) => boolean = () => true,
): Operation {
  return operations.findLast((each) => each.call.kind === kind && each.outcome === 'ok' && isMeant(each))!
}

function replace(draft: Draft, operation: Operation, by: Operation): void {
  draft.operations[draft.operations.indexOf(operation)] = by
}

const nextRevision = ({ histories }: Draft): number => histories[0]!.changes.at(-1)!.revision + 1

function firstTold(
  draft: Draft,
  type: string,
  isMeant: (entry: ObservedChange, all: readonly ObservedChange[]) => boolean,
): number {
  const { changes } = draft.histories[0]!
  return changes.find((entry) => entry.type === type && isMeant(entry, changes))!.revision
}

function lastTold(
  draft: Draft,
  type: string,
  isMeant: (entry: ObservedChange, all: readonly ObservedChange[]) => boolean,
): number {
  const { changes } = draft.histories[0]!
  return changes.findLast((entry) => entry.type === type && isMeant(entry, changes))!.revision
}

function everywhere(
  { histories }: Draft,
  revision: number,
  change: (entry: ObservedChange) => ObservedChange,
): void {
  for (const observed of histories) {
    observed.changes = observed.changes.map((entry) => (entry.revision === revision ? change(entry) : entry))
  }
}

/** Adds one more change on all nodes. */
function add(
  { histories }: Draft,
  entry: Omit<ObservedChange, 'type' | 'createRevision' | 'version' | 'previousRevision' | 'requestId'>,
): void {
  const last = histories[0]!.changes.findLast(({ key }) => key === entry.key)
  const held = last?.value === null ? undefined : last
  const change: ObservedChange = {
    ...entry,
    type: 'put',
    createRevision: held?.createRevision ?? entry.revision,
    version: (held?.version ?? 0) + 1,
    previousRevision: held?.revision ?? 0,
    requestId: null,
  }
  for (const { changes } of histories) changes.push(change)
}

/** Writes the key, with an acknowledgement, after everything else has ended. Returns the revision. */
function overwrite(draft: Draft, key: string): number {
  const revision = nextRevision(draft)
  const { index, term } = draft.histories[0]!.changes.at(-1)!
  const value = `c9.${revision}`
  add(draft, { revision, index: index + 1, term, key, value })
  const call = { kind: 'put', key, value } as const
  const [startMs, endMs] = [9e5, 9e5 + 1]
  const answer = { kind: 'put', revision } as const
  draft.operations.push({ ...ended({ id: revision + 5000, call, answer }), startMs, endMs })
  return revision
}

/** Two changes of one key, of which the second has overwritten the first. */
function overwritten({ histories }: Draft): [ObservedChange, ObservedChange] {
  const { changes } = histories[0]!
  for (const first of changes) {
    const second = changes.find((entry) => entry.previousRevision === first.revision)
    if (typeof first.value === 'string' && second !== undefined) return [first, second]
  }
  throw new Error('no key was written twice')
}
