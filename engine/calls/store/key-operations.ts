/**
 * Declares most of the store's calls on keys: `put`, `get`, `delete`, `txn`, `putMany` and so on. A call must behave
 * alike on a node in this process and through a client, so each of these is declared only once, here. store-methods.ts
 * turns the declarations into the methods of `db`, general-path.ts runs them on a node, and the socket protocol
 * derives its requests from them.
 *
 * A declaration is a `StoreOperation`, whose main fields are:
 *
 *   params, result    what kind of data the arguments and the result hold, so that the protocol can encode them
 *   options           the names of the options that the call accepts
 *   effect            whether the call reads or writes
 *   check             validates the arguments in a client, before they are sent
 *   run               validates the arguments on the node, and executes the call
 *   keys              finds the call's keys, for events and for keeping a caller's writes in order
 *   event, describe   the call's own telemetry event, and the function that builds its data
 *
 * `run` gets the `backend`, which holds the parts of the node, and the `call`, which holds the checked options and the
 * deadline. A write becomes a command in the replicated log. The machine is the state machine that applies these
 * commands. A request id is an option that makes a write safe to retry: the retry gets the result of the first attempt.
 */
import { type IncrementAnswer, secondsLeft, toIncrement, toMany } from '../read/results.ts'
import { type Call, OPTIONS } from '../options/call-options.ts'
import { checkCount, checkList, checkPutItem, checkTouchItem } from '../options/batch-items.ts'
import { checkTouchTtl, checkTtl, isExpiring } from '../options/ttl.ts'
import { checkKey } from '../../../core/codec/index.ts'
import { checkBy, checkTxn } from '../txn/conditions.ts'
import { type OpResult, encodeBatch } from '../../../core/machine/index.ts'
import { type StoreOperation, storeOperation } from './store-operation.ts'
import type { Backend } from '../backend.ts'
import { keysOfTxn } from '../order/touches.ts'
import { entryOf, readAccess, readMany, readOne, valueOf } from '../read/read.ts'
import { commitJudged, recall, writeIf } from '../txn/conditional.ts'
import { wantsEntries } from '../read/entry-reads.ts'
import { commitTxn, linearizable, runTxnFunction } from '../txn/txn.ts'
import type { MapResult } from '../write/revocable-write.ts'
import type { Write } from '../../../core/api/hook-events.ts'
import type {
  Consistency,
  IncrementResult,
  Key,
  PutItem,
  Revision,
  TouchItem,
  Transaction,
  TxnOperation,
  TxnRequest,
} from '../../../core/api/types.ts'
import { NO_ACCESS, encodeOne, singleWrite } from '../write/requested-write.ts'
import { put as runPut, write } from '../write/write.ts'
import { sizeLimitsOf } from '../../node/size-limits.ts'

/** The kind of a parameter that is a key, so that a declaration can say `params: { key }`. */
const key = 'data'
const ofKey = (name: Key): object => ({ key: name })
const ofRead = (name: Key, _: unknown, consistency: Consistency): object => ({ key: name, consistency })
const ofList = (list: readonly unknown[]): { batchSize: number } => ({
  batchSize: Array.isArray(list) ? list.length : 0,
})
const ofCondition = (name: Key, options: Call['options']): object => ({
  key: name,
  hasCondition: 'condition' in options,
  hasExpected: 'expected' in options,
})
/** `keyIn` and `keysIn` find the keys of a call. They accept anything, because the arguments are not validated yet. */
const keyIn = (input: unknown): Key | undefined => (typeof input === 'string' ? input : undefined)
const keysIn = (list: readonly unknown[]): readonly Key[] | undefined =>
  Array.isArray(list) ? list.flatMap((item) => keyIn(item) ?? keyIn(Object(item)['key']) ?? []) : undefined
const checkKeys = (_: unknown, keys: readonly Key[]): void =>
  void checkList(keys, 'keys', Infinity, (listedKey) => checkKey(listedKey))

/**
 * The most items that one call may have. It is a setting of the cluster, and the machine checks it again when it
 * applies a write.
 */
const batchLimit = ({ log }: Backend): number => sizeLimitsOf(log).batch

/**
 * The limit to apply while the items of a write are validated. A call with a request id gets no limit here. It may be a
 * retry, which must get its first result even if the limit has been lowered since. `writeBatch` still checks the limit
 * before anything is written.
 */
const writeLimit = (backend: Backend, call: Call): number =>
  call.requestId === undefined ? batchLimit(backend) : Infinity

/** Commits all `writes` as one command. Returns one result for each write, in order, even if a key occurs twice. */
const writeBatch = (
  backend: Backend,
  name: string,
  listName: 'items' | 'keys',
  writes: readonly Write[],
  call: Call,
): Promise<OpResult[]> => {
  if (writes.length === 0) return Promise.resolve([])
  const checkLimit = (): undefined => {
    checkCount(writes, listName, batchLimit(backend))
  }
  return write(backend, call, {
    operation: name,
    writes,
    reads: NO_ACCESS,
    encode: encodeBatch,
    map: toMany,
    checkLimits: checkLimit,
  })
}

export const put = storeOperation<Key, unknown>({
  name: 'put',
  keys: keyIn,
  params: { key, value: 'value' },
  options: OPTIONS.put,
  effect: 'write',
  result: 'data',
  check: ({ ttl }, name) => void [checkTtl(ttl), checkKey(name)],
  run: runPut,
  event: 'api.put',
  describe: (name, { ttl }, _, { compressed }) => ({ key: name, hasTtl: isExpiring(ttl), compressed }),
})

export const get = storeOperation<Key>({
  name: 'get',
  keys: keyIn,
  params: { key },
  options: OPTIONS.read,
  effect: 'read',
  result: 'value',
  check: (_, name) => void checkKey(name),
  run: (backend, call, name) =>
    readOne(backend, 'get', name, call, wantsEntries(call.options) ? entryOf : valueOf),
  event: 'api.get',
  describe: ofRead,
})

export const getEntry = storeOperation<Key>({
  name: 'getEntry',
  keys: keyIn,
  params: { key },
  options: OPTIONS.read,
  effect: 'read',
  result: 'entry',
  check: (_, name) => void checkKey(name),
  run: (backend, call, name) => readOne(backend, 'getEntry', name, call, entryOf),
  event: 'api.get_with_ttl',
  describe: ofRead,
})

/**
 * The form of `txn` that takes a function. The function runs in the caller's process, so this call is never sent over a
 * socket.
 */
export const runTxn = storeOperation<(tx: Transaction) => unknown>({
  name: 'txn',
  params: { run: 'data' },
  options: OPTIONS.txnFunction,
  effect: 'write',
  result: 'value',
  run: runTxnFunction,
  event: 'api.txn',
  describe: (_, __, ___, { attempts }) => ({ attempts }),
})

/** The form of `txn` that takes plain data: comparisons, and the operations to run if they hold or fail. */
export const txn = storeOperation<TxnRequest>({
  name: 'txn',
  params: { request: 'request' },
  options: OPTIONS.write,
  effect: 'write',
  result: 'txn',
  usedKeys: keysOfTxn,
  hasWrites: isWritingTxn,
  check: (_, request) => void checkTxn(request, Infinity),
  run: (backend, call, request) => commitTxn(backend, 'txn', request, call),
  event: 'api.txn',
  describe: () => ({ attempts: 1 }),
})

export const keyOperations: readonly StoreOperation[] = [
  put,
  get,
  getEntry,
  txn,
  storeOperation<Key>({
    name: 'delete',
    keys: keyIn,
    params: { key },
    options: OPTIONS.write,
    effect: 'write',
    result: 'data',
    check: (_, name) => void checkKey(name),
    run: (backend, call, name) => write(backend, call, singleWrite({ op: 'delete', key: checkKey(name) })),
    event: 'api.delete',
    describe: ofKey,
  }),
  storeOperation<Key, number>({
    name: 'touch',
    keys: keyIn,
    params: { key, ttl: 'data' },
    options: OPTIONS.write,
    effect: 'write',
    result: 'data',
    check: (_, name, ttl) => void [checkTouchTtl(ttl), checkKey(name)],
    run: (backend, call, name, ttl) => {
      const touch = { op: 'touch', key: checkKey(name), ttlMs: checkTouchTtl(ttl) } as const
      return write(backend, call, singleWrite(touch))
    },
    event: 'api.touch',
    describe: ofKey,
  }),
  storeOperation<Key>({
    name: 'ttl',
    keys: keyIn,
    params: { key },
    options: OPTIONS.read,
    effect: 'read',
    result: 'ttl',
    check: (_, name) => void checkKey(name),
    run: (backend, call, name) =>
      readOne(backend, 'ttl', name, call, (_, { expiresAt }, now) => secondsLeft(expiresAt, now)),
    event: 'api.ttl',
    describe: ofRead,
  }),
  storeOperation<Key>({
    name: 'increment',
    keys: keyIn,
    params: { key },
    options: OPTIONS.increment,
    effect: 'write',
    result: 'increment',
    check: ({ by, ttl }, name) => void [checkBy(by), checkTtl(ttl), checkKey(name)],
    run: (backend, call, name) => {
      const { by, ttl } = call.options
      const change = { op: 'increment', key: checkKey(name), by: checkBy(by), ttlMs: checkTtl(ttl) } as const
      const map: MapResult<IncrementResult> = (done) => toIncrement(name, done as IncrementAnswer)
      const reads = [readAccess(name)]
      return write(backend, call, { operation: 'increment', writes: [change], reads, encode: encodeOne, map })
    },
    event: 'api.increment',
    describe: ofKey,
  }),
  storeOperation<Key, unknown>({
    name: 'putIf',
    keys: keyIn,
    params: { key, value: 'value' },
    options: OPTIONS.putIf,
    effect: 'write',
    result: 'conditional',
    run: (backend, call, name, value) => {
      const change = { op: 'put', key: checkKey(name), value, ttlMs: checkTtl(call.options.ttl) } as const
      return writeIf(backend, 'putIf', change, call)
    },
    event: 'api.put_if',
    describe: ofCondition,
  }),
  storeOperation<Key>({
    name: 'deleteIf',
    keys: keyIn,
    params: { key },
    options: OPTIONS.deleteIf,
    effect: 'write',
    result: 'conditional',
    run: (backend, call, name) => writeIf(backend, 'deleteIf', { op: 'delete', key: checkKey(name) }, call),
    event: 'api.delete_if',
    describe: ofCondition,
  }),
  storeOperation<readonly PutItem[]>({
    name: 'putMany',
    keys: keysIn,
    params: { items: 'items' },
    options: OPTIONS.put,
    effect: 'write',
    result: 'data',
    check: ({ ttl: common }, items) => {
      checkTtl(common)
      checkList(items, 'items', Infinity, (item, at) => void checkTtl(checkPutItem(item, at).ttl))
    },
    run: (backend, call, items) => {
      const common = checkTtl(call.options.ttl)
      const writes = checkList(items, 'items', writeLimit(backend, call), (item, at) => {
        const { key: name, value, ttl } = checkPutItem(item, at)
        return { op: 'put', key: name, value, ttlMs: ttl === undefined ? common : checkTtl(ttl) } as const
      })
      if (call.record !== undefined) call.record.hasTtl = writes.some(({ ttlMs }) => ttlMs !== undefined)
      return writeBatch(backend, 'putMany', 'items', writes, call)
    },
    event: 'api.put_many',
    describe: ofList,
  }),
  storeOperation<readonly Key[]>({
    name: 'getMany',
    keys: keysIn,
    params: { keys: 'data' },
    options: OPTIONS.read,
    effect: 'read',
    result: 'values',
    check: checkKeys,
    run: (backend, call, keys) => {
      const checked = checkList(keys, 'keys', batchLimit(backend), (name) => checkKey(name))
      if (!wantsEntries(call.options)) return readMany(backend, 'getMany', checked, call, valueOf)
      const fresh = linearizable(call)
      if (call.record !== undefined) call.record.consistency = fresh.consistency
      return readMany(backend, 'getMany', checked, fresh, entryOf)
    },
    event: 'api.get_many',
    describe: (keys, _, consistency) => ({ ...ofList(keys), consistency }),
  }),
  storeOperation<readonly Key[]>({
    name: 'deleteMany',
    keys: keysIn,
    params: { keys: 'data' },
    options: OPTIONS.write,
    effect: 'write',
    result: 'data',
    check: checkKeys,
    run: (backend, call, keys) => {
      const toDelete = (name: Key): Write => ({ op: 'delete', key: checkKey(name) })
      const writes = checkList(keys, 'keys', writeLimit(backend, call), toDelete)
      return writeBatch(backend, 'deleteMany', 'keys', writes, call)
    },
    event: 'api.delete_many',
    describe: ofList,
  }),
  storeOperation<readonly TouchItem[]>({
    name: 'touchMany',
    keys: keysIn,
    params: { items: 'data' },
    options: OPTIONS.write,
    effect: 'write',
    result: 'data',
    check: (_, items) => void checkList(items, 'items', Infinity, checkTouchItem),
    run: (backend, call, items) => {
      const writes = checkList(items, 'items', writeLimit(backend, call), (item, at) => {
        const { key: name, ttlMs } = checkTouchItem(item, at)
        return { op: 'touch', key: name, ttlMs } as const
      })
      return writeBatch(backend, 'touchMany', 'items', writes, call)
    },
    event: 'api.touch_many',
    describe: ofList,
  }),
]

const conditionalName = (change: TxnOperation): string =>
  Object(change)['op'] === 'delete' ? 'deleteIf' : 'putIf'

/**
 * Two requests for a client that evaluates the condition of a `putIf` or `deleteIf` itself, because a function cannot
 * be sent to the node. They are not methods of the store. COMPAT(wire, 17513048): later clients let the node ask them.
 *
 * `recall` returns the result of an earlier attempt with the same request id, or undefined if no attempt has taken
 * effect. `commitJudged` writes if the key still has the revision at which the client found the condition true (0 for
 * an absent key). Events report both requests under the name of the method that the user has called.
 */
export const valueConditionOperations: readonly StoreOperation[] = [
  storeOperation<TxnOperation>({
    name: 'recall',
    keys: (change) => keyIn(Object(change)['key']),
    reportedAs: (change) => ({ name: conditionalName(change), effect: 'read' }),
    params: { operation: 'operation' },
    options: OPTIONS.write,
    effect: 'read',
    result: 'data',
    run: recall,
  }),
  storeOperation<TxnOperation, Revision>({
    name: 'commitJudged',
    keys: (change) => keyIn(Object(change)['key']),
    reportedAs: (change) => ({ name: conditionalName(change), effect: 'write' }),
    params: { operation: 'operation', revision: 'data' },
    options: OPTIONS.write,
    effect: 'write',
    result: 'txn',
    run: commitJudged,
  }),
]

/**
 * A client that evaluates a condition itself reads the key with a `txn` request. These variants of `txn` make events
 * report that read as part of `putIf` or `deleteIf`. The map's keys are those two names. COMPAT(wire, 17513048)
 */
export const conditionReads: ReadonlyMap<unknown, StoreOperation> = new Map(
  ['putIf', 'deleteIf'].map((name) => [name, { ...txn, reportedAs: () => ({ name, effect: 'read' }) }]),
)

/**
 * Whether a transaction may write. It is a read if both branches hold nothing but `get`. The request is not validated
 * yet, so it may be anything.
 */
export function isWritingTxn(request: unknown): boolean {
  const { success, failure } = Object(request) as Partial<TxnRequest>
  return hasWrite(success) || hasWrite(failure)
}

const hasWrite = (branch: unknown): boolean =>
  Array.isArray(branch) ? branch.some((op) => Object(op).op !== 'get') : branch !== undefined
