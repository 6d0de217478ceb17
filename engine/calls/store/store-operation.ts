/**
 * One call of the store, declared once. The method (in this process, in clients and for plugins), the request on the wire
 * and the events are derived from the declaration; see store-methods.ts. The store's calls on keys are in
 * key-operations.ts, those on the cluster in cluster-operations.ts.
 */
import type { Effect } from '../../../core/api/operations.ts'
import type { Consistency, Key } from '../../../core/api/types.ts'
import type { Backend } from '../backend.ts'
import { type Call, OPTIONS } from '../options/call-options.ts'
import type { CallRecord, Called } from '../options/call-record.ts'
import type { UsedKey } from '../order/touches.ts'
import type { ApiEvent } from './call-events.ts'

/**
 * What a parameter holds: plain data, a value of the user's, or records with values in them. `optional`: data that a
 * client may leave out, or give as `null`.
 */
export type ParamKind = 'data' | 'optional' | 'value' | 'items' | 'operation' | 'request'

/**
 * The same for a result. `void`: nothing; `ttl`: a number, null or undefined, which needs its own encoding in a
 * response.
 */
export type ResultKind =
  | 'data'
  | 'void'
  | 'ttl'
  | 'value'
  | 'values'
  | 'entry'
  | 'conditional'
  | 'increment'
  | 'txn'

export interface StoreOperation {
  /** The method, `put` or `cluster.members`, and its name on the wire and in events. */
  readonly name: string
  /** Parameters before the options, in order: at most two. Requests have fields of the same names. */
  readonly params: Readonly<Record<string, ParamKind>>
  /** The number of parameters, and so the position of the options. */
  readonly arity: number
  /** Options of the call, besides those that plugins declare. */
  readonly options: ReadonlySet<string>
  /** Whether it reads with the `consistency` of the call or of the store. */
  readonly acceptsConsistency: boolean
  /** Whether they include `ttl`. */
  readonly acceptsTtl: boolean
  readonly effect: Effect
  readonly result: ResultKind
  /** Validates the arguments in a client before they are sent; on a node `run` does. Throws if they are invalid. */
  check?(this: void, options: Call['options'], first: unknown, second: unknown): void
  /** Executes the call on a node: validates the parameters, and has the call admitted. May throw. */
  run(this: void, backend: Backend, call: Call, first: unknown, second: unknown): unknown
  /**
   * The keys of a call, for the events. It runs before the arguments are validated, so it must accept anything. Transactions
   * report their keys later.
   */
  keys?(this: void, first: unknown): Key | readonly Key[] | undefined
  /** Replaces `keys` in the order of calls, for a call that reads some keys and writes others. Accepts anything. */
  readonly usedKeys?: (first: unknown) => readonly UsedKey[]
  /** Whether a call with the effect `write` contains a write. By default it does. Accepts anything. */
  readonly hasWrites?: (first: unknown) => boolean
  /** The object of a call that has no keys, in the same way. */
  readonly target?: ((first: never) => string | undefined) | undefined
  /** Its name and effect in events, if they depend on the arguments. Runs before these are validated, like `keys`. */
  reportedAs?(this: void, first: unknown): Called
  /**
   * The specific event of this call, besides those of all calls; `describe` returns its data, which never contain a
   * value.
   */
  readonly event?: ApiEvent | undefined
  readonly describe?:
    | ((first: never, options: Call['options'], consistency: Consistency, record: CallRecord) => object)
    | undefined
}

/** The functions of a `StoreOperation`, with the types of the call's two parameters. */
interface TypedFunctions<First, Second> {
  keys?(first: First): Key | readonly Key[] | undefined
  target?(first: First): string | undefined
  reportedAs?(first: First): Called
  check?(options: Call['options'], first: First, second: Second): void
  run(backend: Backend, call: Call, first: First, second: Second): unknown
  describe?(first: First, options: Call['options'], consistency: Consistency, record: CallRecord): object
}

/** The fields that `storeOperation` computes from the others. */
type DerivedField = 'arity' | 'acceptsConsistency' | 'acceptsTtl'

/** Checks the types of a declaration's parameters, and erases them. */
export const storeOperation = <First = undefined, Second = undefined>(
  declared: Omit<StoreOperation, DerivedField | keyof TypedFunctions<First, Second>> &
    TypedFunctions<First, Second>,
): StoreOperation => ({
  ...declared,
  arity: Object.keys(declared.params).length,
  acceptsConsistency: declared.options.has('consistency') && declared.options !== OPTIONS.status,
  acceptsTtl: declared.options.has('ttl'),
})
