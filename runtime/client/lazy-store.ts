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
 * and only its own calls of the store wait. But its code may have to be loaded first. If the application calls such a
 * method and then `put`, the `put` is queued until the method has started, so that it does not overtake the method.
 *
 * So a call takes one of three routes, which `#route` and `#routeInOrder` choose: straight to the `RemoteStore`, through
 * `#afterHello`, or through `#afterMethods`.
 */
import type { Store, StoreDefaults } from '../../engine/api/store.ts'
import type { CallOptions, Entries, EntriesOptions } from '../../core/api/types.ts'
import { type LimitsRequest, REPORT_LIMITS } from '../../engine/private-interfaces/call-limits.ts'
import { copyOptions } from '../../core/codec/copy-argument.ts'
import { OPTIONS } from '../../engine/calls/call-options.ts'
import { INVOKE, INVOKE_METHOD, INVOKE_PLUGIN, IS_BUILTIN_METHOD } from '../../engine/calls/internal.ts'
import type { StoreOperation } from '../../engine/calls/operation.ts'
import { type PluginMethod, StoreMethods } from '../../engine/calls/store-methods.ts'
import { NO_GUARD } from '../../engine/calls/write/guard.ts'
import { type Deferral, DeferredStore } from '../waiting-calls/deferred-store.ts'
import { LazyConnection, type LazyParts } from './lazy-connection.ts'
import { checkOffered } from './remote-methods.ts'
import { type Remote, RemoteStore } from './remote-store.ts'

/** Where a call goes: to the real store, or to a `DeferredStore`, which holds it back. */
type Route = RemoteStore | DeferredStore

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
  readonly #afterHello: DeferredStore
  /** Holds calls back while an early method's code is loading, and then makes them on this store again. */
  readonly #afterMethods: DeferredStore
  /** The results of `#storeForMethod`, by the name of the method. */
  readonly #methodStores = new Map<string, LazyClientStore>()
  #cachedRemote: RemoteStore | undefined

  /**
   * @param buildRemote is called after the hello has arrived. If it throws, for example because `with` was given an
   *   unknown option, each call fails with that error.
   */
  constructor(connection: LazyConnection, limits: StoreDefaults, buildRemote: () => RemoteStore) {
    super()
    this.#connection = connection
    this.#limits = limits
    this.#buildRemote = buildRemote
    const { client, earlyMethods } = connection
    const rules: Omit<Deferral, 'wait' | 'store'> = {
      clock: client.clock,
      defaults: limits,
      knowsTimeout: false,
      check: (options, allowed) => connection.check(limits, options, allowed),
    }
    this.#afterHello = new DeferredStore({
      ...rules,
      wait: (deadline, args, run) => client.whenConnected(deadline, args, run),
      store: () => this.#remote(),
    })
    this.#afterMethods = new DeferredStore({
      ...rules,
      wait: (deadline, args, run) => earlyMethods.order.inTurn(deadline, args, run),
      store: () => this,
    })
  }

  #remote(): RemoteStore {
    this.#cachedRemote ??= this.#buildRemote()
    return this.#cachedRemote
  }

  /** Chooses the route of a call that may overtake early methods. */
  #route(): Route {
    if (!this.#connection.hasConnected) return this.#afterHello
    try {
      return this.#remote()
    } catch {
      // `#afterHello` tries again, and turns the error into a rejection of the call.
      return this.#afterHello
    }
  }

  /** Chooses the route of a call that must not overtake an early method. */
  #routeInOrder(): Route {
    return this.#connection.earlyMethods.order.mustWait ? this.#afterMethods : this.#route()
  }

  override readonly with = (defaults: StoreDefaults): Store => {
    // `limitsOf` learns a store's default timeout and signal by passing a callback to `with`. It discards the returned
    // store, so no call can overtake an early method through that store.
    const reportLimits = (defaults as LimitsRequest | undefined)?.[REPORT_LIMITS]
    const route = reportLimits === undefined ? this.#routeInOrder() : this.#route()
    if (route instanceof RemoteStore) return route.with(defaults)

    // The node's default timeout is not known yet, so report how long a call waits for the first connection.
    const timeoutMs = this.#limits.timeoutMs ?? this.#connection.timeoutMs
    const isProvisional = this.#limits.timeoutMs === undefined
    reportLimits?.({ timeoutMs, signal: this.#limits.signal, isProvisional })
    return this.#lazyWith(copyOptions(defaults))
  }

  /** Returns a lazy store that applies the `changed` defaults as soon as there is a `RemoteStore`. */
  #lazyWith(changed: StoreDefaults): LazyClientStore {
    // `NO_GUARD` is an internal request to remove the conditions on a store's writes. It would fail the check.
    const checked = (changed?.guard as unknown) === NO_GUARD ? {} : changed
    const { timeoutMs, signal } = this.#connection.check(this.#limits, checked, OPTIONS.with).options
    return new LazyClientStore(this.#connection, { timeoutMs, signal }, () => this.#remote().with(changed))
  }

  /** Makes one of the store's own calls, such as `get` or `put`. */
  override [INVOKE](operation: StoreOperation, ...args: unknown[]): Promise<unknown> {
    const route = this.#routeInOrder()
    if (route instanceof RemoteStore) return route[INVOKE](operation, ...args)
    return route.invoke(operation, args)
  }

  override entries<T = unknown>(options?: EntriesOptions): Entries<T> {
    return this.#route().entries<T>(options)
  }

  // ------------------------------------------------------------------------------------ plugins

  /** Calls an operation of a plugin. `description` names its plugin, and says whether it returns a stream. */
  override [INVOKE_PLUGIN](name: string, description: PluginMethod, input: unknown): unknown {
    const operation = this.#connection.operations.get(name) ?? description
    const route = operation.isStream ? this.#route() : this.#routeInOrder()
    if (route instanceof RemoteStore) return route[INVOKE_PLUGIN](name, description, input)
    return route.invokePlugin(name, operation, input)
  }

  override [IS_BUILTIN_METHOD](name: string): boolean | undefined {
    const route = this.#route()
    if (route instanceof RemoteStore) return route[IS_BUILTIN_METHOD](name)
    return this.#connection.earlyMethods.isBuiltin(name)
  }

  /** Calls a method of a plugin. Returns undefined if no method of that name is known. */
  override [INVOKE_METHOD](name: string, args: readonly unknown[]): Promise<unknown> | undefined {
    if (!this.#connection.mustRunEarly(name)) {
      const route = this.#route()
      if (route instanceof RemoteStore) return route[INVOKE_METHOD](name, args)
    }
    // Start the method without waiting for a connection. A wait here could not honour the caller's timeout and signal,
    // because only the method knows which of its arguments hold them.
    const { earlyMethods } = this.#connection
    const plugin = earlyMethods.owners[name]
    if (plugin === undefined) return undefined
    return earlyMethods.call(name, this.#storeForMethod(name, plugin), args)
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
    await connection.client.whenConnected(call, undefined, () => void connection.rootStore())
  }

  close(): Promise<void> {
    return this.#connection.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}
