/** The store's calls on keys. */
import { secondsLeft, toIncrement } from './results.ts'
import {
  type Call,
  OPTIONS,
  checkList,
  checkPutItem,
  checkTouchItem,
  checkTouchTtl,
  checkTtl,
} from './call-options.ts'
import { checkKey } from '../codec/index.ts'
import { checkBy, checkCondition, checkTxn } from './txn/conditions.ts'
import { storeOperation, type StoreOperation } from './operation.ts'
import { readAccess } from './read.ts'
import type {
  Consistency,
  Key,
  PutItem,
  Revision,
  TouchItem,
  Transaction,
  TxnOperation,
  TxnRequest,
} from '../api/types.ts'
import { encodeOne } from './write/write.ts'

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
/** Keys for the events of calls. The arguments may be invalid: they are not validated yet. */
const keyIn = (found: unknown): Key | undefined => (typeof found === 'string' ? found : undefined)
const keysIn = (list: readonly unknown[]): readonly Key[] | undefined =>
  Array.isArray(list) ? list.flatMap((item) => keyIn(item) ?? keyIn(Object(item)['key']) ?? []) : undefined
const checkKeys = (_: unknown, keys: readonly Key[]): void =>
  void checkList(keys, 'keys', Infinity, (one) => checkKey(one))

export const put = storeOperation<Key, unknown>({
  name: 'put',
  keys: keyIn,
  params: { key, value: 'value' },
  options: OPTIONS.put,
  effect: 'write',
  result: 'data',
  check: ({ ttl }, name) => void [checkTtl(ttl), checkKey(name)],
  run: ({ admission, writes }, call, name, value) => {
    const ttlMs = checkTtl(call.options.ttl)
    checkKey(name)
    if (admission.hasNoWriteTaps) return writes.put(name, value, ttlMs, call)
    return writes.write('put', [{ op: 'put', key: name, value, ttlMs }], call, encodeOne)
  },
  event: 'api.put',
  describe: (name, { ttl }, _, { compressed }) => ({ key: name, hasTtl: ttl !== undefined, compressed }),
})

export const get = storeOperation<Key>({
  name: 'get',
  keys: keyIn,
  params: { key },
  options: OPTIONS.read,
  effect: 'read',
  result: 'value',
  check: (_, name) => void checkKey(name),
  run: ({ admission, reads }, call, name) =>
    reads.one('get', checkKey(name), call, (record, _, request) => admission.outgoing(record, request)),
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
  run: ({ reads }, call, name) =>
    reads.one('getEntry', checkKey(name), call, (record, now, request) => reads.entry(record, now, request)),
  event: 'api.get_with_ttl',
  describe: ofRead,
})

/** `txn` with a function, which only its caller can run: never on the wire. */
export const runTxn = storeOperation<(tx: Transaction) => unknown>({
  name: 'txn',
  params: { run: 'data' },
  options: OPTIONS.call,
  effect: 'write',
  result: 'value',
  run: ({ txns }, call, run) => txns.run(run, call),
  event: 'api.txn',
  describe: (_, __, ___, { attempts }) => ({ attempts }),
})

export const txn = storeOperation<TxnRequest>({
  name: 'txn',
  params: { request: 'request' },
  options: OPTIONS.write,
  effect: 'write',
  result: 'txn',
  check: (_, request) => void checkTxn(request, Infinity),
  run: ({ txns }, call, request) => txns.commit('txn', request, call),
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
    run: ({ writes }, call, name) =>
      writes.write('delete', [{ op: 'delete', key: checkKey(name) }], call, encodeOne),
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
    run: ({ writes }, call, name, ttl) =>
      writes.write(
        'touch',
        [{ op: 'touch', key: checkKey(name), ttlMs: checkTouchTtl(ttl) }],
        call,
        encodeOne,
      ),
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
    run: ({ reads }, call, name) =>
      reads.one('ttl', checkKey(name), call, ({ expiresAt }, now) => secondsLeft(expiresAt, now)),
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
    run: ({ writes }, call, name) => {
      const { by, ttl } = call.options
      const write = { op: 'increment', key: checkKey(name), by: checkBy(by), ttlMs: checkTtl(ttl) } as const
      return writes.write('increment', [write], call, encodeOne, toIncrement, [readAccess(name)])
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
    run: ({ conditional }, call, name, value) => {
      const write = { op: 'put', key: checkKey(name), value, ttlMs: checkTtl(call.options.ttl) } as const
      return conditional.write('putIf', write, checkCondition(call.options), call)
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
    run: ({ conditional }, call, name) =>
      conditional.write(
        'deleteIf',
        { op: 'delete', key: checkKey(name) },
        checkCondition(call.options),
        call,
      ),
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
    run: ({ many }, call, items) => many.put(items, call),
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
    run: ({ many }, call, keys) => many.get(keys, call),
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
    run: ({ many }, call, keys) => many.delete(keys, call),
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
    run: ({ many }, call, items) => many.touch(items, call),
    event: 'api.touch_many',
    describe: ofList,
  }),
]

const conditionalName = (write: TxnOperation): string =>
  Object(write)['op'] === 'delete' ? 'deleteIf' : 'putIf'

/**
 * For clients that check the condition of a `putIf` or `deleteIf` themselves; they are not methods of the store. `recall`
 * returns the result of an earlier attempt with the same request id (undefined if it has not taken effect); `commitJudged`
 * writes if the key still has the revision that was checked (0 for an absent key). Events report both under the name of the
 * method that the user has called.
 */
export const valueConditionOperations: readonly StoreOperation[] = [
  storeOperation<TxnOperation>({
    name: 'recall',
    keys: (write) => keyIn(Object(write)['key']),
    reportedAs: (write) => ({ name: conditionalName(write), effect: 'read' }),
    params: { operation: 'operation' },
    options: OPTIONS.write,
    effect: 'read',
    result: 'data',
    run: ({ valueConditions }, call, write) => valueConditions.recordedResult(write, call),
  }),
  storeOperation<TxnOperation, Revision>({
    name: 'commitJudged',
    keys: (write) => keyIn(Object(write)['key']),
    reportedAs: (write) => ({ name: conditionalName(write), effect: 'write' }),
    params: { operation: 'operation', revision: 'data' },
    options: OPTIONS.write,
    effect: 'write',
    result: 'txn',
    run: ({ valueConditions }, call, write, revision) => valueConditions.commit(write, revision, call),
  }),
]

/** `txn` for the reads of such a client, by the name of the method that it executes. */
export const conditionReads: ReadonlyMap<unknown, StoreOperation> = new Map(
  ['putIf', 'deleteIf'].map((name) => [name, { ...txn, reportedAs: () => ({ name, effect: 'read' }) }]),
)
