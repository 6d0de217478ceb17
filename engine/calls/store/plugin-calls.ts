/**
 * The types through which a store and the plugin host call each other. The store is the object with `get` and `put`
 * that a caller holds. The host is the part of the node that runs the plugins.
 *
 * Plugins add two kinds of functions to a store. An "operation" runs on the node, which authorizes and reports each
 * call of it. A "method" is a function that gets the store and the caller's arguments, and works by calling that store.
 *
 * For example, a call of the operation `db.tokens.create(input)` goes like this:
 * 1. The store passes the call to the host (`PluginCalls.invoke`), along with a `CalledStore` that describes the store.
 * 2. On demand, the host creates a second, "scoped" store for this one call (`CalledStore.scopedStore`).
 * 3. The operation's `run` function reads and writes through the scoped store. These calls are the operation's "steps".
 *
 * A step may itself call an operation, so a `CalledStore` may describe a scoped store. Some fields are only for that
 * case.
 */
import type { Caller } from '../../../core/api/hook-events.ts'
import type { KeyRange, Scan, ScannedRecord } from '../../../core/api/operations.ts'
import type { Store, StoreDefaults } from '../../api/store.ts'
import type { Revision } from '../../../core/api/types.ts'
import type { Admission, Admitted } from '../access/admission.ts'
import type { Call, CallOrigin, CallRules, ReportedStart } from '../options/call-options.ts'
import type { ScanParts } from '../scan/key-scan.ts'
import type { PluginMethod } from '../options/option-names.ts'
import type { Backend } from '../backend.ts'
import type { CallOrder } from '../order/call-order.ts'
import type { Steps } from '../order/steps.ts'
import type { UnfinishedCalls } from './unfinished-calls.ts'
import type { HoldAnswer } from './held-answers.ts'

/** What a store needs of the host. */
export interface PluginCalls {
  /** Calls an operation of a plugin. Returns a promise, or a stream. Never throws. */
  invoke(name: string, method: PluginMethod, given: unknown, store: CalledStore): unknown
  /**
   * Wraps a stream so that it ends when its caller loses the permissions that were granted in `admitted`. They are
   * checked before each record, and at intervals.
   */
  whileAuthorized<T>(source: AsyncIterable<T>, admitted: Admitted, backend: Backend): AsyncIterable<T>
}

/** Runs the `methods` of plugins. */
export interface MethodCalls {
  /**
   * Calls the method `name` with the arguments `given`. Returns undefined if no plugin has such a method. Never throws.
   *
   * @param isStep true if an operation in progress makes the call. A store that is closing does not refuse such a call.
   * @param calledBy see `MethodContext.calledBy`.
   */
  call(
    name: string,
    store: Store,
    given: readonly unknown[],
    isStep?: boolean,
    calledBy?: string,
  ): Promise<unknown> | undefined
  /**
   * Whether the method of this name comes from a built-in plugin. False if another plugin provides it, or has replaced
   * the built-in method. Undefined if there is no such method.
   */
  isBuiltin(name: string): boolean | undefined
}

/** What a store provides for the operations that are called on it. */
export interface CalledStore {
  /** The kind of caller that uses this store, such as the application or a plugin. */
  readonly caller: Caller
  /**
   * The settings that all calls of the store share: the clock, the fallback timeout and consistency, and the call
   * options that plugins define.
   */
  readonly rules: CallRules
  /**
   * Validates a call's options, and applies the defaults. `allowed` lists the valid names. Throws on invalid options.
   */
  check(options: object | undefined, allowed: ReadonlySet<string>, start: ReportedStart): Call
  /** The parts of the node that reads and writes use. They include `admission`. */
  readonly backend: Backend
  /** Authorizes ("admits") calls, by running the hooks of plugins. */
  readonly admission: Admission
  /**
   * Creates the scoped store for one call of an operation.
   *
   * @param defaults the default options of the scoped store. They must be valid, because they are not checked. They
   *   replace this store's defaults.
   * @param changed called when the scoped store has written something, or may have.
   * @param steps keeps the operation's writes in order with its caller's other calls.
   * @param origin what hooks are told about the maker of the store's calls, if that is not this store's caller.
   */
  scopedStore(
    operation: string,
    defaults: StoreDefaults,
    changed: () => void,
    steps: Steps | undefined,
    passes: PassedWrites,
    origin?: CallOrigin,
  ): Store
  /**
   * Keeps the caller's writes in the order of its calls. Undefined for a plugin's store, which serves
   * many callers, and for a scoped store.
   */
  readonly order: CallOrder | undefined
  /** Counts the calls in progress, so that a closing node can wait for them. Undefined if the node does not wait. */
  readonly unfinished: UnfinishedCalls | undefined
  /** For a scoped store: the name of the operation that uses it. */
  readonly within: string | undefined
  /**
   * Wraps the promise of a call that may write, so that the caller gets the result only after plugins have finished
   * their own work for it. A plugin asks for this with `ctx.holdAnswers`. Undefined if no plugin has.
   */
  readonly hold: HoldAnswer | undefined
  /** Finds out who made a call that failed before it was authorized, so that its events can still name that caller. */
  actorOf(operation: string, options: object | undefined): string | undefined
  /**
   * For a scoped store: the `changed` that was passed to `scopedStore`. An operation that is called on the scoped store
   * reports its own writes through this callback too.
   */
  readonly changed: (() => void) | undefined
  /** Revision of the last change that this node has applied. */
  revision(): Revision
  /**
   * Implements `call.scan` for an operation. It reads a range of keys in pages, passes each record to `pick`, and
   * yields what `pick` returns. `parts.plugin` names the plugin whose indexes the scan may use.
   */
  scan<T>(
    parts: Pick<ScanParts, 'plugin' | 'clock' | 'onAdmitted'>,
    defaults: StoreDefaults,
    range: KeyRange,
    pick: (record: ScannedRecord) => T | undefined,
  ): Scan<T>
}

/**
 * Which writes those of a scoped store may overtake. `postponed` writes are held up, for example by a slow hook. `all`
 * adds those that wait for the log, which must not delay the renewal of a lease.
 */
export type PassedWrites = 'none' | 'postponed' | 'all'
