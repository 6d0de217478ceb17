/**
 * Decides whether a command may change the users' keys, before anything of the command is applied. There are two kinds
 * of rules:
 *
 * - A unique index forbids two keys to have the same index key, for example the same email address in their values.
 * - An observer is a slice (a plugin's part of the state machine) that sees each change of the keys below its prefixes.
 *   It may refuse the change, unless that is an expiry, and may write keys of its own along with it.
 *
 * A refused command must leave no changes behind, even if only its last operation breaks a rule. So this file first
 * predicts the command's changes to the keys that have a rule, and checks the prediction. The writes of observers are
 * held back until every rule has accepted it. `checkRules` in ops.ts is the caller.
 *
 * A key is "due" if its TTL has ended but it has not been removed yet. A slot is the position of a key in its keyspace.
 * A `Run` is the context in which a command is applied, and includes the machine.
 */
import { Encoded, type Stored, encodedOf, storedOf } from '../codec/index.ts'
import type { DecodedOp } from './commands/command.ts'
import { type Keyspace, dueAt, encodedAt, find, keyAt } from './keyspace/keyspace.ts'
import { type Machine, USERS } from './machine.ts'
import { type Refused, refusal } from './commands/result.ts'
import type { DecodedSlots, UniqueIndex } from './indexes/unique-index.ts'
import { uniqueIndexKeysOf } from './indexes/index-keys.ts'
import { type Run, expireKey, nextRevision } from './write.ts'

/** One change that a command is about to make. `previous` includes the effects of earlier changes in the same command. */
export interface PredictedChange {
  readonly type: 'put' | 'touch' | 'delete'
  readonly key: string
  readonly previous: Encoded | undefined
  readonly next: Encoded | undefined
}

/** A slice that observes changes of the users' keys. slices/slice-observer.ts implements this. */
export interface Observer {
  readonly plugin: string
  /** Whether the observer wants to see the changes of this key. */
  observes(key: string): boolean
  /** Shows the observer a predicted change, and returns its refusal, if any. What the observer writes is held back. */
  foresee(run: Run, change: PredictedChange): Refused | undefined
  /** Gives the observer a second chance to refuse a change, after `foresee` has shown it all predicted changes. */
  check(run: Run, change: PredictedChange): Refused | undefined
  /** Applies the writes that were held back, because the command is accepted. */
  settle(run: Run): void
  /** Discards the writes that were held back, because the command is refused. */
  forget(): void
  /** Tells the observer that a key expires. An expiry cannot be refused. */
  expiring(run: Run, key: string, previous: Encoded, revision: number): void
}

/** The rules that are in force. If there are none, `machine.rules` is undefined. */
export interface Rules {
  /** Unique indexes by name. */
  readonly uniques: readonly (readonly [name: string, unique: UniqueIndex])[]
  readonly observers: readonly Observer[]
}

/** Replaces the unique indexes, the observers, or both. */
export function setRules(machine: Machine, part: Partial<Rules>): void {
  const { uniques = [], observers = [] } = { ...machine.rules, ...part }
  machine.rules = uniques.length + observers.length === 0 ? undefined : { uniques, observers }
}

/** Computes the result of an increment. `current` is undefined when the key is absent. */
export type Add = (current: Stored | undefined, by: number | bigint) => number | bigint

/**
 * Checks the operations of a command against all rules, and returns the refusal if there is one.
 *
 * The caller must have removed the command's due keys, and checked that its increments are possible. If there is no
 * refusal, the caller must apply the command at the next revision, because the observers have already written their own
 * keys at that revision.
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
    // Predict again: the predicted values point into the keyspace's memory, where the removal may have moved them.
    if (rules.observers.length > 0) ({ changes, last } = predict(space, ruled, add))
  }
  return consultObservers(run, rules.observers, changes)
}

const NONE: readonly DecodedOp[] = []

const isRuled = ({ uniques, observers }: Rules, { key }: DecodedOp): boolean =>
  uniques.some(([, { definition }]) => key.startsWith(definition.prefix)) ||
  observers.some((observer) => observer.observes(key))

/** A shortcut for the usual command with one operation. True if it certainly breaks no rule, false if unsure. */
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

/** Computes, without applying anything, the `changes` that the operations would make, and each key's `last` value. */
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
  // Copy the bytes, because the next call of `encodedOf` overwrites them.
  return new Encoded(Buffer.from(sum.buffer.subarray(sum.from, sum.to)), 0, sum.bytes)
}

/**
 * Returns a refusal if the command would give two keys the same index key. Only the final values count, because a
 * command may move a value from one key to another, for example to swap the email addresses of two users.
 *
 * @param due collects the slots of due keys that hold an index key which the command needs. They are no conflict, but
 *   the caller must remove them.
 */
function notUnique(
  { machine: { users, clusterTime } }: Run,
  index: string,
  unique: UniqueIndex,
  last: ReadonlyMap<string, Encoded | undefined>,
  due: Set<number>,
): Refused | undefined {
  const taken = new Map<string, string>()
  const decoded: DecodedSlots = new Map()
  for (const [key, value] of last) {
    if (value === undefined || !key.startsWith(unique.definition.prefix)) continue
    for (const indexKey of uniqueIndexKeysOf(value, unique.definition)) {
      const slot = unique.owner(users, indexKey, decoded, (candidate) => !last.has(keyAt(users, candidate)))
      const isDue = slot >= 0 && dueAt(users, slot, clusterTime)
      if (isDue) due.add(slot)
      const ownerKey = slot < 0 || isDue ? taken.get(indexKey) : keyAt(users, slot)
      if (ownerKey !== undefined) return refusal('NOT_UNIQUE', { index, key, other: ownerKey })
      taken.set(indexKey, key)
    }
  }
  return undefined
}

/**
 * Removes due keys, to free their index keys for the command. The removal gets a revision of its own.
 *
 * A restore is an exception, because it has chosen its revision beforehand. If it restores a prefix at revision 100 and
 * removes a due key outside that prefix, the removal gets 100 too. The observers then write at 101, while the store
 * stays at 100. That must not be corrected here, because existing logs must replay to the same state. Instead,
 * engine/plugin-host/restore/whole-state.ts proposes a further command, which takes revision 101. A log may lack that
 * command, so core/machine/snapshot/loader.ts also accepts keys that are one revision ahead.
 */
function expireAll(run: Run, slots: ReadonlySet<number>): void {
  const { machine } = run
  const revision = nextRevision(run)
  for (const slot of slots) expireKey(run, machine.users, slot, revision)
  machine.revision = revision
}

/** Shows the changes to the observers, and returns the first refusal. Keeps their writes only if there is none. */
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
