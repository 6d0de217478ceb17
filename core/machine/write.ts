/**
 * The changes that commands make to keys, and the events for watchers. Every write path ends here: single commands,
 * batches, transactions, expiry and slices (H72).
 */
import { Encoded } from '../codec/index.ts'
import type { Entry } from '../raft/types.ts'
import { keyAt } from './keyspace/columns.ts'
import type { CommandHeader } from './commands/command.ts'
import { KeyChange } from './key-change.ts'
import type { Keyspace } from './keyspace/keyspace.ts'
import {
  aboutAt,
  dueAt,
  encodedAt,
  extend,
  find,
  insert,
  nextDueIn,
  recordAt,
  remove,
  replace,
  revisionAt,
} from './keyspace/keyspace.ts'
import { USERS, type Machine } from './machine.ts'
import type { Recorder } from './recorder.ts'
import type { Change, RecordView, Refused, RestoreDone } from './commands/result.ts'
import type { SliceFailure, SliceHistory } from './slices/slice-failure.ts'

/** One entry being applied. */
export interface Run {
  readonly machine: Machine
  readonly entry: Entry
  /** Undefined when there are no watchers. */
  readonly changes: Change[] | undefined
  /** Records the changes of the users' keys; undefined when those of this entry are not recorded. */
  readonly recorder: Recorder | undefined
  /** Header of the current command. */
  header: CommandHeader
  /** Position of the current command in the entry. */
  position: number
  /** Number of changes that the current command has made itself, without the removal of keys that it found due. */
  effects: number
  /** Result of the restore in this entry, which ran before; undefined once it has been returned. */
  restored?: RestoreDone | Refused | undefined
  /** Users' keys that had changed, which made transactions of the entry fail. */
  conflicts?: string[]
  /** Undefined unless the entry may have been applied before a restart. */
  readonly history: SliceHistory | undefined
  /** Undefined until the code of a slice is called. */
  sliceFailures?: SliceFailure[] | undefined
  /** How often the code of a slice was called; undefined until it is. */
  sliceCalls?: number | undefined
}

const NO_CALLER = { actor: undefined, requestId: undefined, trace: undefined }

/** The revision of the next change. */
export const nextRevision = (run: Run): number => run.machine.revision + 1

/** The slot of a key, or -1. A key that is due is removed first, at its own revision, and counts as absent. */
export function findAndExpire(run: Run, space: Keyspace, key: string): number {
  const slot = find(space, key)
  if (slot < 0 || !dueAt(space, slot, run.machine.clusterTime)) return slot
  const revision = nextRevision(run)
  run.machine.revision = revision
  expireKey(run, space, slot, revision)
  return -1
}

/** Removes those of the keys that are due, together at one revision. Returns how many. */
export function expireAllDue(run: Run, space: Keyspace, keys: Iterable<{ readonly key: string }>): number {
  if (nextDueIn(space) > run.machine.clusterTime) return 0
  const revision = nextRevision(run)
  let expired = 0
  for (const { key } of keys) {
    const slot = find(space, key)
    if (slot < 0 || !dueAt(space, slot, run.machine.clusterTime)) continue
    expireKey(run, space, slot, revision)
    expired++
  }
  if (expired > 0) run.machine.revision = revision
  return expired
}

/** Sets a key; `slot` is that of the key, or -1. `ttlMs` 0: it does not expire. */
export function putKey(
  run: Run,
  space: Keyspace,
  slot: number,
  key: string,
  value: Encoded,
  ttlMs: number,
  revision: number,
): void {
  setKey(run, space, slot, key, value, deadlineOf(run, ttlMs), revision)
}

/** Like `putKey`, for an increment, which keeps the deadline of the key. */
export function changeValue(
  run: Run,
  space: Keyspace,
  slot: number,
  value: Encoded,
  deadline: number,
  revision: number,
): void {
  setKey(run, space, slot, keyAt(space.columns, slot), value, deadline, revision)
}

function setKey(
  run: Run,
  space: Keyspace,
  slot: number,
  key: string,
  value: Encoded,
  deadline: number,
  revision: number,
): void {
  const previous = run.changes === undefined || slot < 0 ? undefined : recordAt(space, slot)
  if (run.recorder !== undefined && space.id === USERS) {
    run.recorder.put(space, slot, key, value, deadline, revision, run.header)
  }
  run.effects++
  let now = slot
  if (slot < 0) now = insert(space, key, value, revision, deadline)
  else replace(space, slot, value, revision, deadline)
  if (run.changes !== undefined)
    addChange(run, run.changes, space, 'put', aboutAt(space, now), lasting(value), previous, revision)
}

export function touchKey(run: Run, space: Keyspace, slot: number, ttlMs: number, revision: number): void {
  const previous = run.changes === undefined ? undefined : recordAt(space, slot)
  if (run.recorder !== undefined && space.id === USERS) {
    run.recorder.touch(space, slot, deadlineOf(run, ttlMs), revision, run.header)
  }
  extend(space, slot, revision, deadlineOf(run, ttlMs))
  run.effects++
  if (run.changes !== undefined)
    addChange(run, run.changes, space, 'touch', aboutAt(space, slot), undefined, previous, revision)
}

export function deleteKey(run: Run, space: Keyspace, slot: number, revision: number): void {
  run.effects++
  removeKey(run, space, slot, 'delete', revision)
}

export function expireKey(run: Run, space: Keyspace, slot: number, revision: number): void {
  const { rules } = run.machine
  if (rules !== undefined && space.id === USERS) {
    const key = keyAt(space.columns, slot)
    // Writes that slices make for the expiry do not count as effects of the current command either.
    const { effects } = run
    for (const one of rules.observers) one.expiring(run, key, encodedAt(space, slot), revision)
    run.effects = effects
  }
  removeKey(run, space, slot, 'expire', revision)
}

/** The revision that conditions compare with; 0 for an absent key, whose `slot` is -1. */
export const conditionRevision = (space: Keyspace, slot: number): number =>
  slot < 0 ? 0 : revisionAt(space, slot)

/** In ms of clusterTime; 0 for a key that does not expire. */
const deadlineOf = (run: Run, ttlMs: number): number => (ttlMs === 0 ? 0 : run.machine.clusterTime + ttlMs)

function removeKey(
  run: Run,
  space: Keyspace,
  slot: number,
  type: 'delete' | 'expire',
  revision: number,
): void {
  if (run.recorder !== undefined && space.id === USERS) {
    run.recorder.gone(space, slot, type, revision, run.header)
  }
  if (run.changes === undefined) {
    remove(space, slot)
    return
  }
  const record = recordAt(space, slot)
  remove(space, slot)
  addChange(run, run.changes, space, type, record, undefined, record, revision)
}

/** The value in bytes that are never overwritten. */
const lasting = (value: Encoded): Encoded => {
  if (value.lasting) return value
  const copy = Buffer.from(value.buffer.subarray(value.from, value.to))
  return new Encoded(copy, 0, copy.length, true)
}

function addChange(
  run: Run,
  changes: Change[],
  space: Keyspace,
  type: Change['type'],
  record: Omit<RecordView, 'value'>,
  value: Encoded | undefined,
  previous: RecordView | undefined,
  revision: number,
): void {
  const { entry, machine } = run
  // A key expires because its deadline has passed, not because of the call that found it.
  const header = type === 'expire' ? NO_CALLER : run.header
  const { index, wallTime } = entry
  const by = { index, clusterTime: machine.clusterTime, wallTime, header }
  changes.push(new KeyChange(space.id, type, record, value, previous, revision, by))
}
