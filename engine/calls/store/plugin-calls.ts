/**
 * The types through which a store calls the plugin host. The store is the object with `get` and `put`
 * that a caller holds. The host is the part of the node that runs the plugins.
 *
 * Plugins add two kinds of functions to a store. An "operation" runs on the node, which authorizes and reports each
 * call of it. A "method" is a function that gets the store and the caller's arguments, and works by calling that store.
 *
 * For example, a call of the operation `db.tokens.create(input)` goes like this:
 * 1. The store passes the call to the host (`PluginCalls.invoke`), along with its `StoreContext`.
 * 2. On demand, the host creates a second, "scoped" store for this one call (`StoreContext.forOperation`).
 * 3. The operation's `run` function reads and writes through the scoped store. These calls are the operation's "steps".
 *
 * A step may itself call an operation, so the host may also get the context of a scoped store.
 */
import type { Store } from '../../api/store.ts'
import type { Admitted } from '../access/admission.ts'
import type { PluginMethod } from '../options/option-names.ts'
import type { Backend } from '../backend.ts'
import type { StoreContext } from './store-context.ts'

/** What a store needs of the host. */
export interface PluginCalls {
  /** Calls an operation of a plugin. Returns a promise, or a stream. Never throws. */
  invoke(name: string, method: PluginMethod, given: unknown, store: StoreContext): unknown
  /**
   * Wraps a stream so that it ends when its caller loses the permissions that were granted in `admitted`. They are
   * checked before each record, and at intervals.
   */
  whileAuthorized<T>(source: AsyncIterable<T>, admitted: Admitted, backend: Backend): AsyncIterable<T>
}

/** Who calls a method. `MethodContext` explains `calledBy` and `mayWait`. */
export interface MethodCaller {
  readonly calledBy: string
  readonly mayWait: boolean
  /** An operation in progress makes the call. A closing store accepts it, so that the operation can finish. */
  readonly isStep: boolean
}

/** Runs the `methods` of plugins. */
export interface MethodCalls {
  /** Calls the method `name` with the arguments `given`. Returns undefined if no plugin has such a method. Never throws. */
  call(
    name: string,
    store: Store,
    given: readonly unknown[],
    caller?: MethodCaller,
  ): Promise<unknown> | undefined
  /**
   * Whether the method of this name comes from a built-in plugin. False if another plugin provides it, or has replaced
   * the built-in method. Undefined if no plugin has a method of this name.
   */
  isBuiltin(name: string): boolean | undefined
}
