/**
 * Increments, batches and transactions. A batch or a transaction is one command with one revision, and is applied
 * completely or not at all (H73).
 *
 * Everything that could fail in the middle is checked before the first change: sizes, counts, and increments of
 * values that are not numbers. Keys that are due are removed first, together and at a revision of their own, so that
 * no operation finds one.
 */
import { assert, assertNever } from '../base/assert.ts'
import type { Stored } from '../codec/index.ts'
import { encodedOf, storedBytes, storedOf } from '../codec/index.ts'
import type { Command, Compare, DecodedOp } from './commands/command.ts'
import type { Keyspace } from './keyspace/keyspace.ts'
import { bytesAt, expiresAt, find, findRecord, valueAt } from './keyspace/keyspace.ts'
import type { Machine } from './machine.ts'
import { USERS, isTooLarge, spaceOf } from './machine.ts'
import { GROUP, preloadWrites } from './keyspace/preload.ts'
import {
  type BatchDone,
  type FailedOp,
  type IncrementDone,
  type IncrementFailure,
  type OpResult,
  type Refused,
  type TxnDone,
  refusal,
} from './commands/result.ts'
import { refusalOf } from './rules.ts'
import type { Run } from './write.ts'
import {
  changeValue,
  conditionRevision,
  deleteKey,
  expireAllDue,
  nextRevision,
  putKey,
  touchKey,
} from './write.ts'

/** Maximum size of the results of `get` operations in the request table. */
const REMEMBERED_BYTES = 64 * 1024

export function applyBatch(run: Run, space: Keyspace, ops: readonly DecodedOp[]): BatchDone | Refused {
  const { machine } = run
  const refused = checkLimits(machine, ops)
  if (refused !== undefined) return refused
  expireAllDue(run, space, ops)
  return runOps(run, space, ops)
}

export function applyTxn(
  run: Run,
  space: Keyspace,
  { compares, success, failure }: Command & { readonly kind: 'txn' },
): TxnDone | Refused {
  const { machine } = run
  const refused =
    checkLimits(machine, compares) ?? checkLimits(machine, success) ?? checkLimits(machine, failure)
  if (refused !== undefined) return refused
  expireAllDue(run, space, compares)
  const index = compares.findIndex((compare) => !holds(space, compare))
  const branch = index < 0 ? success : failure
  expireAllDue(run, space, branch)
  if (index < 0) {
    const done = runOps(run, space, branch)
    if ('refused' in done) return done
    // Spreading an object would take a tenth of a conditional put.
    const { revision, results, failed } = done
    return failed === undefined ? { succeeded: true, revision, results } : { succeeded: true, ...done }
  }
  if (run.header.space === USERS) (run.conflicts ??= []).push(compares[index]!.key)
  // Read before the failure operations change the key that was compared.
  const conflict = { index, current: findRecord(space, compares[index]!.key) }
  const done = runOps(run, space, branch)
  return 'refused' in done ? done : { succeeded: false, ...done, conflict }
}

/**
 * Adds to a number; `slot` -1 counts as 0, of the type of `by`. A counter keeps its type: a whole number is added to
 * a bigint exactly, and a bigint to a number if the sum is a safe integer. When the increment is impossible, nothing
 * changes.
 */
export function increment(
  run: Run,
  space: Keyspace,
  slot: number,
  op: { readonly key: string; readonly by: number | bigint; readonly ttlMs?: number | undefined },
  revision: number,
): IncrementDone {
  const { by, key, ttlMs = 0 } = op
  const current = slot < 0 ? zeroLike(by) : valueAt(space, slot)
  const value = add(current, by, run.machine.settings.valueBytes)
  if (typeof value === 'string') return { ok: false, reason: value, current }
  const encoded = encodedOf(value)
  if (slot < 0) putKey(run, space, slot, key, encoded, ttlMs, revision)
  else changeValue(run, space, slot, encoded, expiresAt(space, slot), revision)
  return { ok: true, value, revision }
}

/**
 * A refusal when the result of a command could be larger than the request table should store. Decided before anything
 * is evaluated, by the sizes of all values that its `get`s and its conflict could return.
 */
export function checkResultSize(machine: Machine, command: Command): Refused | undefined {
  if (command.kind !== 'txn' && command.kind !== 'batch') return undefined
  const space = spaceOf(machine, command.header.space)
  if (space === undefined) return undefined
  const ops = command.kind === 'batch' ? command.ops : [...command.success, ...command.failure]
  let largestPut = 0
  for (const op of ops) if (op.op === 'put') largestPut = Math.max(largestPut, op.value.bytes)
  let bytes = 0
  for (const { op, key } of ops) if (op === 'get') bytes += Math.max(largestPut, sizeOf(space, key))
  if (command.kind === 'txn' && command.failure.length > 0) {
    let largest = 0
    for (const { key } of command.compares) largest = Math.max(largest, sizeOf(space, key))
    bytes += largest
  }
  if (bytes <= REMEMBERED_BYTES) return undefined
  return refusal('VALUE_TOO_LARGE', { field: 'results', bytes, maxBytes: REMEMBERED_BYTES })
}

function sizeOf(space: Keyspace, key: string): number {
  const slot = find(space, key)
  return slot < 0 ? 0 : bytesAt(space, slot)
}

function checkLimits(machine: Machine, ops: readonly (DecodedOp | Compare)[]): Refused | undefined {
  const { settings } = machine
  if (ops.length > settings.batch) {
    return refusal('BATCH_TOO_LARGE', { count: ops.length, max: settings.batch })
  }
  for (let index = 0; index < ops.length; index++) {
    const op = ops[index]!
    if (!('value' in op) || !isTooLarge(machine, op.value.bytes)) continue
    const { bytes } = op.value
    const details = { index, key: op.key, bytes, maxBytes: settings.valueBytes }
    return refusal('VALUE_TOO_LARGE', details)
  }
  return undefined
}

function holds(space: Keyspace, compare: Compare): boolean {
  return conditionRevision(space, find(space, compare.key)) === compare.revision
}

/** None of the keys may be due. */
function runOps(run: Run, space: Keyspace, ops: readonly DecodedOp[]): BatchDone | Refused {
  const { machine } = run
  const failed = badIncrement(space, ops, machine.settings.valueBytes)
  if (failed !== undefined) return { revision: machine.revision, results: [], failed }
  const refused = machine.rules === undefined ? undefined : checkRules(run, space, ops)
  if (refused !== undefined) return refused
  const revision = nextRevision(run)
  const before = run.effects
  const results = Array<OpResult>(ops.length)
  for (let at = 0; at < ops.length; at++) {
    if (at % GROUP === 0) preloadWrites(space, ops, at)
    const isChanged = run.effects > before
    results[at] = runOp(run, space, ops[at]!, revision, isChanged ? revision : machine.revision)
  }
  if (run.effects > before) machine.revision = revision
  return { revision: machine.revision, results }
}

/**
 * The refusal of these operations by the machine's rules; undefined when there is none, and then the operations must
 * be run next. None of their keys may be due. Operations with an impossible increment are not checked, because they
 * fail for that reason.
 */
export function checkRules(run: Run, space: Keyspace, ops: readonly DecodedOp[]): Refused | undefined {
  const { valueBytes } = run.machine.settings
  if (badIncrement(space, ops, valueBytes) !== undefined) return undefined
  return refusalOf(run, space, ops, (current, by) => {
    const sum = add(current ?? zeroLike(by), by, valueBytes)
    assert(typeof sum !== 'string', 'only increments that can be done are checked')
    return sum
  })
}

/** `current` is the revision of the store, for an operation that changes nothing. */
function runOp(run: Run, space: Keyspace, op: DecodedOp, revision: number, current: number): OpResult {
  const slot = find(space, op.key)
  switch (op.op) {
    case 'put':
      putKey(run, space, slot, op.key, op.value, op.ttlMs ?? 0, revision)
      return { revision }
    case 'delete':
      if (slot < 0) return { deleted: false, revision: current }
      deleteKey(run, space, slot, revision)
      return { deleted: true, revision }
    case 'touch':
      if (slot < 0) return { touched: false, revision: current }
      touchKey(run, space, slot, op.ttlMs, revision)
      return { touched: true, revision }
    case 'increment':
      return increment(run, space, slot, op, revision)
    case 'get':
      return { entry: findRecord(space, op.key) }
    default:
      return assertNever(op)
  }
}

/** The first impossible increment, taking into account the operations before it. */
function badIncrement(space: Keyspace, ops: readonly DecodedOp[], maxBytes: number): FailedOp | undefined {
  if (!ops.some((op) => op.op === 'increment')) return undefined
  const pending = new Map<string, Stored | undefined>()
  for (const [index, op] of ops.entries()) {
    if (op.op === 'put') pending.set(op.key, storedOf(op.value))
    else if (op.op === 'delete') pending.set(op.key, undefined)
    else if (op.op === 'increment') {
      const slot = find(space, op.key)
      const before = slot < 0 ? undefined : valueAt(space, slot)
      const found = pending.has(op.key) ? pending.get(op.key) : before
      const current = found === undefined ? zeroLike(op.by) : found
      const sum = add(current, op.by, maxBytes)
      if (typeof sum === 'string') return { index, reason: sum, current }
      pending.set(op.key, sum)
    }
  }
  return undefined
}

const zeroLike = (by: number | bigint): number | bigint => (typeof by === 'bigint' ? 0n : 0)

/** The sum, in the type of `current`, or why there is none. */
export function add(
  current: Stored,
  by: number | bigint,
  maxBytes: number,
): number | bigint | IncrementFailure {
  if (typeof current === 'bigint') {
    if (typeof by === 'number' && !Number.isSafeInteger(by)) return 'not-a-number'
    const sum = current + BigInt(by)
    return storedBytes(sum) > maxBytes ? 'overflow' : sum
  }
  if (typeof current !== 'number' || Number.isNaN(current) || Number.isNaN(by)) return 'not-a-number'
  if (typeof by === 'bigint') return addBigint(current, by)
  const sum = current + by
  if (Number.isInteger(current) && Number.isInteger(by)) return Number.isSafeInteger(sum) ? sum : 'overflow'
  return Number.isFinite(sum) ? sum : 'overflow'
}

function addBigint(current: number, by: bigint): number | IncrementFailure {
  if (!Number.isInteger(current)) return 'not-a-number'
  const sum = BigInt(current) + by
  return sum >= Number.MIN_SAFE_INTEGER && sum <= Number.MAX_SAFE_INTEGER ? Number(sum) : 'overflow'
}
