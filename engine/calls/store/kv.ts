/**
 * `Kv` is the store (the `db` object) of a node that runs in this process. A node has many of them over the same log:
 * for the application, for plugins, for each client, and for each result of `with`.
 *
 * A `Kv` is only the public face of an immutable `StoreContext`. Each method passes that context to a function that
 * does the work, and none of those functions imports this class.
 *
 * The members whose keys are symbols serve other parts of Concord. The symbols keep users from finding them on `db`.
 */
import type {
  Entries,
  EntriesOptions,
  Entry,
  Key,
  PutOptions,
  PutResult,
  ReadOptions,
  Value,
} from '../../../core/api/types.ts'
import { copyOptions } from '../../../core/codec/copy-argument.ts'
import type { LocalReads, StoreDefaults } from '../../api/store.ts'
import { OPTIONS } from '../options/call-options.ts'
import { callerKeyOf } from './caller-key.ts'
import { fastPut, fastRead } from './fast-paths.ts'
import { runCall, runEntries } from './general-path.ts'
import {
  CALLER_KEY,
  CONTEXT,
  INVOKE,
  INVOKE_METHOD,
  INVOKE_PLUGIN,
  KEY_LOCKS,
  READ_HOOKS,
} from './internal.ts'
import { get, getEntry } from './key-operations.ts'
import { localReads } from './local-reads.ts'
import type { StoreOperation } from './store-operation.ts'
import type { CallOrder } from '../order/call-order.ts'
import { readAccess } from '../read/read.ts'
import type { ReadHooks } from './read-hooks-of.ts'
import { ViewEntries } from '../read/view-revision.ts'
import { type KvParts, StoreContext } from './store-context.ts'
import { StoreMethods } from './store-methods.ts'
import type { PluginMethod } from '../options/option-names.ts'
import type { KeyLocks } from '../order/key-locks.ts'

export class Kv extends StoreMethods {
  readonly #context: StoreContext
  /** Built at its first use, because most stores never need it. */
  #local: LocalReads | undefined

  /**
   * A node passes its parts, and the order of the caller's writes if there is one. A derived store passes a context.
   */
  constructor(source: KvParts | StoreContext, order?: CallOrder) {
    const context = source instanceof StoreContext ? source : new StoreContext({ parts: source, order })
    super(context.parts.methods)
    this.#context = context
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

  override with(newDefaults: StoreDefaults): Kv {
    return new Kv(this.#context.withDefaults(newDefaults))
  }

  // ------------------------------------------------------------------------------------ the functions of plugins

  /** Runs an operation of a plugin. */
  override [INVOKE_PLUGIN](name: string, method: PluginMethod, input: unknown): unknown {
    return this.#context.parts.operations.invoke(name, method, copyOptions(input), this.#context)
  }

  override [INVOKE_METHOD](name: string, args: readonly unknown[]): Promise<unknown> | undefined {
    const { parts, scope, caller, within } = this.#context
    const calledBy = within === undefined ? caller : `${caller} ${within}`
    const mayWait = scope?.mayWait ?? true
    return parts.methods?.call(name, this, args, { calledBy, mayWait, isStep: scope !== undefined })
  }

  // ------------------------------------------------------------------------------------ for servers and plugins

  /** Lets the node derive stores for its clients and plugins, and use other-actions.ts in this caller's name. */
  get [CONTEXT](): StoreContext {
    return this.#context
  }

  /** The node's locks on keys. The server takes them for transactions whose functions run in a client. */
  get [KEY_LOCKS](): KeyLocks {
    return this.#context.parts.keyLocks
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
}
