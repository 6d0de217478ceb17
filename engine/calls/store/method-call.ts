/**
 * A call of one of the store's own methods, such as `put`, together with its arguments. These functions examine and
 * copy such a call, and run it at once or later. store-calls.ts decides when.
 */
import { nameKeyIn } from '../../../core/base/arguments.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import type { Call, OptimisticOrder } from '../options/call-options.ts'
import type { StoreOperation } from './store-operation.ts'
import { type KeyItem, type UsedKey, itemsOfTxn } from '../order/touches.ts'
import type { Backend } from '../backend.ts'

export interface MethodCall {
  readonly backend: Backend
  readonly operation: StoreOperation
  /** The validated options, with the deadline. */
  readonly call: Call
  /** The arguments before the options, such as the key and the value of a `put`. `operation.run` validates them. */
  readonly first: unknown
  readonly second: unknown
}

/** Runs a call that has not waited. It may throw synchronously, and general-path.ts then adds the key to the error. */
export const run = ({ backend, operation, call, first, second }: MethodCall): Promise<unknown> =>
  Promise.resolve(operation.run(backend, call, first, second))

/** Like `run`, for a call that has waited. general-path.ts has returned by then, so this adds the key itself. */
export function runLate(method: MethodCall): Promise<unknown> {
  try {
    return run(method)
  } catch (error) {
    throw nameKeyIn(error, method.operation.keys?.(method.first))
  }
}

/** The same call, with the waits before its reads and its commit. */
export function withOrder(method: MethodCall, order: OptimisticOrder): MethodCall {
  return { ...method, call: { ...method.call, order } }
}

/** Copies the arguments, because the caller may change them while the call waits. */
export function copyOf({ backend, operation, call, first, second }: MethodCall): MethodCall {
  const callCopy = copyExpected(call)
  return { backend, operation, call: callCopy, first: copyArgument(first), second: copyArgument(second) }
}

/** The options were copied when they were validated, except for the value in `expected`. */
function copyExpected(call: Call): Call {
  const { expected } = call.options
  if (typeof expected !== 'object') return call
  return { ...call, options: { ...call.options, expected: copyArgument(expected) } }
}

/**
 * Returns the keys that a call touches, as far as its arguments show them. These are not validated yet, and touch
 * nothing if they are invalid.
 */
export function touchesOf({ operation, first }: Pick<MethodCall, 'operation' | 'first'>): readonly UsedKey[] {
  const keys = (operation.usedKeys ?? operation.keys)?.(first) ?? []
  return typeof keys === 'string' ? [keys] : keys
}

/**
 * Lists what a call does to each key, so that the order of calls can find the unique values that it takes and the locks
 * that it releases. The arguments are not validated yet. The list is empty for `deleteMany` and `touchMany`.
 */
export function itemsOf(
  method: Pick<MethodCall, 'operation' | 'first'> & Partial<MethodCall>,
): readonly KeyItem[] {
  const { first, second } = method
  const { name } = method.operation
  if (name === 'txn') return itemsOfTxn(first)
  if (name === 'putMany' && Array.isArray(first))
    return first.map((item) => ({ op: 'put', key: item?.key, value: item?.value }))
  if (typeof first !== 'string') return []
  return [{ op: name === 'putIf' ? 'put' : name, key: first, value: second }]
}
