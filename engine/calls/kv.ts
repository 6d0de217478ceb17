/**
 * `Kv` is the store (the `db` object) of a node that runs in this process. A node has many of them over the same log:
 * for the application, for plugins, for each client, and for each result of `with`. They differ only in their
 * `StoreContext`.
 *
 * This class derives such stores, and passes each call on: `put`, `get` and `getEntry` to fast-paths.ts, the store's
 * other calls to general-path.ts, and the functions that plugins add to the plugin host.
 *
 * The members whose keys are symbols serve other parts of Concord. The symbols keep users from finding them on `db`.
 */
import type { Access } from '../../core/api/hook-events.ts'
import type {
  CallOptions,
  Entries,
  EntriesOptions,
  Entry,
  Key,
  PutOptions,
  PutResult,
  ReadOptions,
  Value,
} from '../../core/api/types.ts'
import { copyOptions } from '../../core/codec/copy-argument.ts'
import type { LocalReads, StoreDefaults } from '../api/store.ts'
import { IS_FIRST_IN_ORDER } from '../private-interfaces/first-in-order.ts'
import { type Admitted, admitLinearizably } from './admission.ts'
import { type BegunCall, type CalledVerb, callRecord } from './call-events.ts'
import { type Call, type CallOrigin, OPTIONS } from './call-options.ts'
import { callerKeyOf } from './caller-key.ts'
import { fastPut, fastRead } from './fast-paths.ts'
import { runCall, runEntries } from './general-path.ts'
import {
  AUTHORIZE_CALL,
  BEGIN_OTHER,
  CALLER_KEY,
  FOR_ANOTHER_CALLER,
  INVOKE,
  INVOKE_METHOD,
  INVOKE_PLUGIN,
  IS_BUILTIN_METHOD,
  KEY_LOCKS,
  READ_HOOKS,
  WITH_ORIGIN,
} from './internal.ts'
import { get, getEntry } from './key-operations.ts'
import { localReads } from './local-reads.ts'
import type { StoreOperation } from './operation.ts'
import type { CallOrder } from './order/call-order.ts'
import type { CalledStore } from './plugin-calls.ts'
import { readAccess } from './read.ts'
import type { ReadHooks } from './read-hooks-of.ts'
import { KeyScan } from './scan/key-scan.ts'
import { ViewEntries } from './scan/view-revision.ts'
import { type KvParts, StoreContext } from './store-context.ts'
import { checkDefaults } from './store-defaults.ts'
import { type PluginMethod, StoreMethods } from './store-methods.ts'
import type { KeyLocks } from './txn/key-locks.ts'
import { linearizable } from './txn/txn.ts'

export class Kv extends StoreMethods {
  readonly #context: StoreContext
  // These two are built at their first use, because most stores never need them.
  #local: LocalReads | undefined
  #called: CalledStore | undefined

  /**
   * A node passes its parts, and the order of the caller's writes if there is one. A derived store passes a context.
   */
  constructor(source: KvParts | StoreContext, order?: CallOrder) {
    super()
    this.#context = source instanceof StoreContext ? source : new StoreContext({ parts: source, order })
  }

  // ------------------------------------------------------------------------------------ the store's own calls

  override put(key: Key, value: Value, options?: PutOptions): Promise<PutResult> {
    return fastPut(this.#context, key, value, options)
  }

  override get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined> {
    return fastRead(this.#context, get, this.#context.events.get, key, options) as Promise<T | undefined>
  }

  override getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined> {
    const context = this.#context
    return fastRead(context, getEntry, context.events.getEntry, key, options) as Promise<Entry<T> | undefined>
  }

  override entries<T = unknown>(options?: EntriesOptions): Entries<T> {
    return new ViewEntries((viewRevision) => runEntries<T>(this.#context, copyOptions(options), viewRevision))
  }

  /** Runs any other call. The arguments are those of the method: up to two parameters, and then the options. */
  override [INVOKE](operation: StoreOperation, ...args: unknown[]): Promise<unknown> {
    const { 0: first, 1: second } = args
    const options = args[operation.arity] as object | undefined
    const { name } = operation.reportedAs?.(first) ?? operation
    return runCall(this.#context, { operation, first, second, options, span: this.#context.startSpan(name) })
  }

  get local(): LocalReads {
    this.#local ??= localReads(this.#context)
    return this.#local
  }

  // ------------------------------------------------------------------------------------ derived stores

  override with(newDefaults: StoreDefaults): Kv {
    const { parts, order, scope, backend, unapplied } = this.#context
    // Frozen, because plugins may cache what they derive from it.
    const defaults = Object.freeze(checkDefaults(parts.rules, this.#context.defaults, newDefaults))
    return new Kv(new StoreContext({ parts, order, scope, defaults, backend, unapplied }))
  }

  /**
   * Returns a store with the same defaults for another caller, such as a new client. Its writes do not wait for the
   * calls of this store. If `isOrdered` and this store has an order, the new store gets one of its own. Otherwise its
   * writes wait for no operation.
   */
  [FOR_ANOTHER_CALLER](isOrdered: boolean): Kv {
    const { parts, defaults, backend } = this.#context
    const order = isOrdered ? this.#context.order?.another() : undefined
    return new Kv(new StoreContext({ parts, order, defaults, backend: { ...backend, lane: order } }))
  }

  /** Returns a store that differs from this one only in what hooks are told about the maker of its calls. */
  [WITH_ORIGIN](origin: CallOrigin): Kv {
    const { parts, order, defaults, backend } = this.#context
    const rules = { ...parts.rules, origin }
    return new Kv(new StoreContext({ parts: { ...parts, rules }, order, defaults, backend }))
  }

  // ------------------------------------------------------------------------------------ the functions of plugins

  /** Runs an operation of a plugin. */
  override [INVOKE_PLUGIN](name: string, method: PluginMethod, input: unknown): unknown {
    this.#called ??= this.#asCalled()
    return this.#context.parts.operations.invoke(name, method, copyOptions(input), this.#called)
  }

  override [IS_BUILTIN_METHOD](name: string): boolean | undefined {
    return this.#context.parts.methods?.isBuiltin(name)
  }

  override [INVOKE_METHOD](name: string, args: readonly unknown[]): Promise<unknown> | undefined {
    const { parts, scope } = this.#context
    return parts.methods?.call(name, this, args, scope !== undefined)
  }

  /** Builds the interface through which the code that runs the operations of plugins uses this store. */
  #asCalled(): CalledStore {
    const context = this.#context
    const { parts, backend, scope } = context
    return {
      caller: context.caller,
      rules: parts.rules,
      check: (options, allowed, start) => context.check(options, allowed, start),
      backend,
      log: backend.log,
      admission: backend.admission,
      monitor: parts.monitor,
      scopedStore: (within, defaults, onChange, steps, passesAll) => {
        const scopedBackend = passesAll ? { ...backend, lane: {} } : backend
        return new Kv(
          new StoreContext({ parts, defaults, backend: scopedBackend, scope: { onChange, within, steps } }),
        )
      },
      order: context.order,
      steps: scope?.steps,
      unfinished: context.unfinished,
      changed: scope?.onChange,
      within: scope?.within,
      hold: parts.hold,
      actorOf: (operation, options) => context.actorOf(operation, options),
      revision: () => backend.log.machine.revision,
      scan: (scanParts, defaults, range, pick) => {
        const check = (): Call => {
          const { consistency } = range
          // If the range names no consistency, the one in `defaults` applies, or else that of this store.
          const store = this.with(consistency === undefined ? defaults : { ...defaults, consistency })
          const call = store.#context.check(undefined, OPTIONS.read, undefined, 'step')
          return range.linearizable === true ? linearizable(call) : call
        }
        return new KeyScan({ ...backend, ...scanParts }, check, range, pick)
      },
    }
  }

  // ------------------------------------------------------------------------------------ for servers and plugins

  /** The node's locks on keys. The server takes them for transactions whose functions run in a client. */
  get [KEY_LOCKS](): KeyLocks {
    return this.#context.parts.keyLocks
  }

  /** False if this is a scoped store whose writes would still have to wait for earlier calls. */
  get [IS_FIRST_IN_ORDER](): boolean {
    return this.#context.scope?.steps?.mayWrite !== false
  }

  /** Returns a text that identifies the caller. Stores with equal texts may share a stream or a write. */
  [CALLER_KEY](): string {
    const { within = '', parts, defaults } = this.#context
    return within + callerKeyOf(parts, defaults)
  }

  /** Returns a function that turns a stored value into what `get` would return, by running the `read` hooks. */
  [READ_HOOKS](): ReadHooks {
    const { admission } = this.#context.backend
    return (stored) => {
      if (!admission.values.hasReadHookFor(stored.key)) return stored.value
      const call = this.#context.check(undefined, OPTIONS.read)
      const { request } = admission.reauthorize({
        ...call,
        operation: 'get',
        access: [readAccess(stored.key)],
      })
      return admission.values.afterReadHooks(stored.value, stored, request)
    }
  }

  /**
   * Checks whether the caller may do something other than a store call, such as run a command or use an HTTP route. The
   * check uses up-to-date (linearizable) permissions, so that a revoked token is refused.
   *
   * @param isStep the check is part of an operation in progress, so a closing node does not refuse it.
   */
  async [AUTHORIZE_CALL](
    operation: string,
    access: readonly Access[],
    options?: CallOptions,
    isStep = false,
  ): Promise<Admitted & { readonly whileAuthorized: <T>(source: AsyncIterable<T>) => AsyncIterable<T> }> {
    const { parts, backend, events, caller } = this.#context
    // Only refusals are reported here: an admitted operation reports itself.
    const record = callRecord({ name: operation, effect: 'cluster' }, caller)
    try {
      const call = this.#context.check(options, OPTIONS.call, { record }, isStep ? 'step' : 'new call')
      const admitted = await admitLinearizably(backend.log, backend.admission, operation, access, call)
      this.#called ??= this.#asCalled()
      const store = this.#called
      return {
        ...admitted,
        whileAuthorized: (source) => parts.operations.whileAuthorized(source, admitted, store),
      }
    } catch (error) {
      if (events.isWanted()) events.begin(record).ended({ error })
      throw error
    }
  }

  /**
   * Reports the start of an action that is not a store call, such as a command. The caller reports the end through the
   * returned object. Returns undefined if there is nothing to admit, the action is not traced, and nobody listens.
   *
   * With `toAdmit`, it throws if an `authorize` hook refuses the action. The hooks see a call of a plugin that demands
   * no permission, so the action needs no token, but a policy such as the audit log's `failClosed` applies.
   */
  [BEGIN_OTHER]({ actor, target, toAdmit, ...called }: CalledVerb): BegunCall | undefined {
    const { parts, events, caller } = this.#context
    const span = events.startSpan(called.name, caller, undefined)
    if (toAdmit === undefined && span === undefined && !events.isWanted()) return undefined
    const record = callRecord(called, caller)
    record.actor = actor
    record.target = target
    const begun = events.begin(record, span)
    try {
      if (toAdmit !== undefined)
        parts.admission.admit(called.name, [], { ...toAdmit, options: {}, caller: 'plugin' })
    } catch (error) {
      begun.ended({ error })
      throw error
    }
    return called.effect === 'read' ? begun : { ...begun, hold: parts.hold }
  }
}
