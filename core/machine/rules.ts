/**
 * Rules over the users' keys: unique indexes that are in force, and slices that observe changes. The effects of a
 * command are computed before any of them is applied, so that a refusal leaves nothing changed.
 */
import { Encoded, type Stored, encodedOf, storedOf } from '../codec/index.ts'
import type { DecodedOp } from './commands/command.ts'
import type { Keyspace } from './keyspace/keyspace.ts'
import { dueAt, encodedAt, find, keyAt } from './keyspace/keyspace.ts'
import { type Machine, USERS } from './machine.ts'
import { type Refused, refusal } from './commands/result.ts'
import type { UniqueIndex } from './indexes/unique-index.ts'
import { uniqueIndexKeysOf } from './indexes/index-keys.ts'
import type { Run } from './write.ts'
import { expireKey, nextRevision } from './write.ts'

/** One change that a command is about to make. `previous` includes the effects of earlier changes in the same command. */
export interface PredictedChange {
  readonly type: 'put' | 'touch' | 'delete'
  readonly key: string
  readonly previous: Encoded | undefined
  readonly next: Encoded | undefined
}

/** A slice that observes changes. */
export interface Observer {
  readonly plugin: string
  /** Whether it gets the changes of this key. */
  observes(key: string): boolean
  /** Returns the refusal of the change, or undefined. `settle` keeps the writes of the slice, `forget` discards them. */
  foresee(run: Run, change: PredictedChange): Refused | undefined
  /** The same, once all changes of the command have been foreseen. */
  check(run: Run, change: PredictedChange): Refused | undefined
  settle(run: Run): void
  forget(): void
  /** A key expires, which cannot be refused. */
  expiring(run: Run, key: string, previous: Encoded, revision: number): void
}

/** Undefined in a machine without rules. */
export interface Rules {
  /** Unique indexes by name. */
  readonly uniques: readonly (readonly [name: string, unique: UniqueIndex])[]
  readonly observers: readonly Observer[]
}

/** Replaces some of the rules. */
export function setRules(machine: Machine, part: Partial<Rules>): void {
  const { uniques = [], observers = [] } = { ...machine.rules, ...part }
  machine.rules = uniques.length + observers.length === 0 ? undefined : { uniques, observers }
}

/** The result of an increment. `current` is undefined when the key is absent. */
export type Add = (current: Stored | undefined, by: number | bigint) => number | bigint

/**
 * Checks a command against all rules. None of its keys may be due, and the command must be possible. Afterwards it
 * must be applied, at the next revision.
 */
export function refusalOf(
  run: Run,
  space: Keyspace,
  ops: readonly DecodedOp[],
  add: Add,
): Refused | undefined {
  const { rules } = run.machine
  if (rules === undefined || space.id !== USERS) return undefined
  const ruled =
    ops.length === 1 && isFree(space, rules, ops[0]!) ? NONE : ops.filter((op) => isRuled(rules, op))
  if (ruled.length === 0) return undefined
  let { changes, last } = predict(space, ruled, add)
  const due = new Set<number>()
  for (const [name, unique] of rules.uniques) {
    const refused = notUnique(run, name, unique, last, due)
    if (refused !== undefined) return refused
  }
  if (due.size > 0) {
    expireAll(run, due)
    // Removing the expired keys may have moved values.
    if (rules.observers.length > 0) ({ changes, last } = predict(space, ruled, add))
  }
  return consultObservers(run, rules.observers, changes)
}

const NONE: readonly DecodedOp[] = []

const isRuled = ({ uniques, observers }: Rules, { key }: DecodedOp): boolean =>
  uniques.some(([, { definition }]) => key.startsWith(definition.prefix)) ||
  observers.some((observer) => observer.observes(key))

/** Shortcut for most commands: whether this one certainly breaks no rule. */
function isFree(space: Keyspace, { uniques, observers }: Rules, op: DecodedOp): boolean {
  const { key } = op
  for (const observer of observers) if (observer.observes(key)) return false
  if (op.op !== 'put') return op.op !== 'increment'
  const slot = find(space, key)
  for (const [, unique] of uniques) {
    if (key.startsWith(unique.definition.prefix) && !unique.isFree(space, slot, op.value)) return false
  }
  return true
}

/** The changes in order, and the final value of each key. */
function predict(
  space: Keyspace,
  ops: readonly DecodedOp[],
  add: Add,
): { readonly changes: readonly PredictedChange[]; readonly last: ReadonlyMap<string, Encoded | undefined> } {
  const changes: PredictedChange[] = []
  const last = new Map<string, Encoded | undefined>()
  for (const op of ops) {
    if (op.op === 'get') continue
    const { key } = op
    const previous = last.has(key) ? last.get(key) : currentValue(space, key)
    if (previous === undefined && (op.op === 'delete' || op.op === 'touch')) continue
    const next = valueAfter(op, previous, add)
    changes.push({ type: op.op === 'increment' ? 'put' : op.op, key, previous, next })
    last.set(key, next)
  }
  return { changes, last }
}

function currentValue(space: Keyspace, key: string): Encoded | undefined {
  const slot = find(space, key)
  return slot < 0 ? undefined : encodedAt(space, slot)
}

function valueAfter(
  op: DecodedOp & { readonly op: 'put' | 'delete' | 'touch' | 'increment' },
  previous: Encoded | undefined,
  add: Add,
): Encoded | undefined {
  if (op.op === 'put') return op.value
  if (op.op === 'delete') return undefined
  if (op.op === 'touch') return previous
  const sum = encodedOf(add(previous === undefined ? undefined : storedOf(previous), op.by))
  // The bytes are valid only until the next call of `encodedOf`.
  return new Encoded(Buffer.from(sum.buffer.subarray(sum.from, sum.to)), 0, sum.bytes)
}

/**
 * Checks the final values of the keys, because a command may move a value from one key to another.
 *
 * @param due collects the slots of keys that would be in conflict if they were not due.
 */
function notUnique(
  { machine: { users, clusterTime } }: Run,
  index: string,
  unique: UniqueIndex,
  last: ReadonlyMap<string, Encoded | undefined>,
  due: Set<number>,
): Refused | undefined {
  const taken = new Map<string, string>()
  for (const [key, value] of last) {
    if (value === undefined || !key.startsWith(unique.definition.prefix)) continue
    for (const indexKey of uniqueIndexKeysOf(value, unique.definition)) {
      const slot = unique.owner(users, indexKey, (one) => !last.has(keyAt(users, one)))
      const isDue = slot >= 0 && dueAt(users, slot, clusterTime)
      if (isDue) due.add(slot)
      const other = slot < 0 || isDue ? taken.get(indexKey) : keyAt(users, slot)
      if (other !== undefined) return refusal('NOT_UNIQUE', { index, key, other })
      taken.set(indexKey, key)
    }
  }
  return undefined
}

/** Expired keys no longer hold their index keys. They are removed first, at a revision of their own. */
function expireAll(run: Run, slots: ReadonlySet<number>): void {
  const { machine } = run
  const revision = nextRevision(run)
  for (const slot of slots) expireKey(run, machine.users, slot, revision)
  machine.revision = revision
}

function consultObservers(
  run: Run,
  observers: readonly Observer[],
  changes: readonly PredictedChange[],
): Refused | undefined {
  const refused =
    firstRefusal(run, observers, changes, 'foresee') ?? firstRefusal(run, observers, changes, 'check')
  for (const observer of observers) {
    if (refused === undefined) observer.settle(run)
    else observer.forget()
  }
  return refused
}

function firstRefusal(
  run: Run,
  observers: readonly Observer[],
  changes: readonly PredictedChange[],
  method: 'foresee' | 'check',
): Refused | undefined {
  for (const change of changes) {
    for (const observer of observers) {
      const refused = observer[method](run, change)
      if (refused !== undefined) return refused
    }
  }
  return undefined
}
