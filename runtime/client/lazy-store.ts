/**
 * The store that `connect(target, { lazy: true })` returns. The application can use it at once, before any node is up.
 *
 * The real store of a client, `RemoteStore`, cannot be built that early. It needs the node's "hello", the first message
 * on a connection, which tells the node's limits, defaults and plugins. So this store stands in front of it. A call
 * before the first connection copies its arguments, waits for the hello, and is then made on the `RemoteStore`. For
 * example, a `get` with a timeout of 5 s that has waited for 2 s is made with a timeout of 3 s. Later calls are
 * forwarded directly.
 *
 * Plugins add two kinds of functions to a store:
 * - An "operation" runs on the node, so it waits for the hello like any other call.
 * - A "method" runs in the caller's process, and reaches the node through calls of the store.
 *
 * A method that is called before the first connection is an "early method". It starts without waiting for the hello,
 * and only its own calls of the store wait.
 */
import type { Store, StoreDefaults } from '../../engine/api/store.ts'
import type { CallOptions, Entries, EntriesOptions } from '../../core/api/types.ts'
import { type LimitsRequest, REPORT_LIMITS } from '../../engine/private-interfaces/call-limits.ts'
import { copyOptions } from '../../core/codec/copy-argument.ts'
import { OPTIONS } from '../../engine/calls/options/call-options.ts'
import { INVOKE, INVOKE_METHOD, INVOKE_PLUGIN } from '../../engine/calls/store/internal.ts'
import type { StoreOperation } from '../../engine/calls/store/store-operation.ts'
import { StoreMethods } from '../../engine/calls/store/store-methods.ts'
import type { PluginMethod } from '../../engine/calls/options/option-names.ts'
import { OperationStream } from '../../engine/plugin-host/operations/operation-stream.ts'
import { DeferredStore, type Route } from '../waiting-calls/deferred-store.ts'
import { LazyConnection, type LazyParts } from './lazy-connection.ts'
import { checkOffered } from './remote-methods.ts'
import type { Remote, RemoteStore } from './remote-store.ts'

/**
 * Stands in front of one `RemoteStore`. The public functions, such as `get`, come from `StoreMethods`, and call the
 * symbol-named functions below.
 */
class LazyClientStore extends StoreMethods {
  readonly #connection: LazyConnection
  /** The timeout and signal given to `db.with()`, which limit a wait. The `RemoteStore` applies any other defaults. */
  readonly #limits: StoreDefaults
  readonly #buildRemote: () => RemoteStore
  /** Holds calls back until the first connection, and then makes them on the `RemoteStore`. */
  readonly #afterHello: Route
  /** The results of `#storeForMethod`, by the name of the method. */
  readonly #methodStores = new Map<string, LazyClientStore>()
  #cachedRemote: RemoteStore | undefined

  /**
   * @param buildRemote is called after the hello has arrived. If it throws, for example because `with` was given an
   *   unknown option, each call fails with that error.
   */
  constructor(connection: LazyConnection, limits: StoreDefaults, buildRemote: () => RemoteStore) {
    super(connection.methods)
    this.#connection = connection
    this.#limits = limits
    this.#buildRemote = buildRemote
    const { client } = connection
    this.#afterHello = new DeferredStore({
      clock: client.clock,
      defaults: limits,
      knowsTimeout: false,
      check: (options, allowed) => connection.check(limits, options, allowed),
      wait: (deadline, args, run) => client.whenConnected(deadline, args, run),
      store: () => this.#remote(),
    })
  }

  /** Makes one of the store's own calls, such as `get` or `put`. */
  override [INVOKE](operation: StoreOperation, ...args: unknown[]): Promise<unknown> {
    return this.#route()[INVOKE](operation, ...args)
  }

  override entries<T = unknown>(options?: EntriesOptions): Entries<T> {
    return this.#route().entries<T>(options)
  }

  /** Calls an operation of a plugin. */
  override [INVOKE_PLUGIN](name: string, method: PluginMethod, input: unknown): unknown {
    const described = this.#connection.describe(name, method)
    const result = this.#route()[INVOKE_PLUGIN](name, described, input)
    if (described.isResumable === true && result instanceof OperationStream)
      result.endQuietlyOnClose(() => this.#connection.client.calls.isRefusing)
    return result
  }

  override readonly with = (defaults: StoreDefaults & LimitsRequest): Store => {
    const remote = this.#availableRemote()
    if (remote !== undefined) return remote.with(defaults)

    defaults?.[REPORT_LIMITS]?.(this.#connection.provisionalLimits(this.#limits))
    const changed = copyOptions(defaults)
    const limits = this.#connection.limitsWith(this.#limits, changed)
    return new LazyClientStore(this.#connection, limits, () => this.#remote().with(changed))
  }

  // ------------------------------------------------------------------------------------ routes

  #route(): Route {
    return this.#availableRemote() ?? this.#afterHello
  }

  /**
   * Returns undefined before the hello, and if `buildRemote` throws. The call then goes through `#afterHello`, which
   * builds the store again. So the caller gets the error as a rejection, just as it would have before the hello.
   */
  #availableRemote(): RemoteStore | undefined {
    if (!this.#connection.hasConnected) return undefined
    try {
      return this.#remote()
    } catch {
      return undefined
    }
  }

  #remote(): RemoteStore {
    this.#cachedRemote ??= this.#buildRemote()
    return this.#cachedRemote
  }

  // ------------------------------------------------------------------------------------ methods of plugins

  /** Calls a method of a plugin. Returns undefined if no method of that name is known. */
  override [INVOKE_METHOD](name: string, args: readonly unknown[]): Promise<unknown> | undefined {
    const remote = this.#availableRemote()
    if (remote !== undefined) return remote[INVOKE_METHOD](name, args)

    // Start the method without waiting for a connection. A wait here could not honour the caller's timeout and signal,
    // because only the method knows which of its arguments hold them.
    const { methods } = this.#connection
    const plugin = methods.owners[name]
    if (plugin === undefined) return undefined
    return methods.call(name, this.#storeForMethod(name, plugin), args)
  }

  /**
   * Returns the store on which an early method makes its calls. It acts like this store, except that its calls fail if
   * the hello shows that the node lacks the method's plugin.
   */
  #storeForMethod(name: string, plugin: string): LazyClientStore {
    const cached = this.#methodStores.get(name)
    if (cached !== undefined) return cached
    const store = new LazyClientStore(this.#connection, this.#limits, () => {
      checkOffered(name, plugin, this.#connection.hello)
      return this.#remote()
    })
    this.#methodStores.set(name, store)
    return store
  }
}

/** The store that the application gets. Unlike the stores from `with`, it also has `ready` and `close`. */
export class LazyClient extends LazyClientStore implements Remote {
  readonly #connection: LazyConnection

  /**
   * Begins to connect in the background.
   * @throws `PLUGIN_INVALID` - a plugin in the option `use` is invalid.
   */
  constructor(parts: LazyParts) {
    const connection = new LazyConnection(parts)
    super(connection, {}, () => connection.rootStore())
    this.#connection = connection
  }

  async ready(options?: CallOptions): Promise<void> {
    const connection = this.#connection
    if (connection.hasConnected) return await connection.rootStore().ready(options)
    const call = connection.check({}, options, OPTIONS.call)
    await connection.client.untilConnected(call, () => void connection.rootStore())
  }

  close(): Promise<void> {
    return this.#connection.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}
