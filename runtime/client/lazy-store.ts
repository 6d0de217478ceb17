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
 * So a call can wait for two things: for an early method to start (`#afterMethods`), and then for the hello (`#later`).
 * `LazyClientStore` has both waits. `LazyClient` extends it, and is what the application gets. Each `db.with(defaults)`
 * that cannot be forwarded yet makes another `LazyClientStore`, and all these stores share one `Startup`.
 */
import type { Store, StoreDefaults } from '../../engine/api/store.ts'
import type { CallOptions, Entries, EntriesOptions } from '../../core/api/types.ts'
import { type LimitsRequest, REPORT_LIMITS } from '../../engine/private-interfaces/call-limits.ts'
import { copyOptions } from '../../core/codec/copy-argument.ts'
import type { MethodRunner } from '../../engine/plugin-host/client-methods.ts'
import { type Call, type CallRules, OPTIONS, checkCall } from '../../engine/calls/call-options.ts'
import { INVOKE, INVOKE_METHOD, INVOKE_PLUGIN, IS_BUILTIN_METHOD } from '../../engine/calls/internal.ts'
import type { StoreOperation } from '../../engine/calls/operation.ts'
import { type PluginMethod, StoreMethods, addPluginMethod } from '../../engine/calls/store-methods.ts'
import { NO_GUARD } from '../../engine/calls/write/guard.ts'
import { type Deferral, DeferredStore } from '../waiting-calls/deferred-store.ts'
import type { NodeHello } from '../protocol/messages.ts'
import type { EndpointClient } from './client.ts'
import {
  type RemoteMethodsParts,
  checkOffered,
  knownOperations,
  methodsBeforeHello,
} from './remote-methods.ts'
import type { Remote, RemoteStore } from './remote-store.ts'

export interface LazyParts {
  /** Makes the connections, and holds the calls that wait for one. */
  readonly client: EndpointClient
  /** How long a call without a timeout of its own waits for the first connection. */
  readonly timeoutMs: number
  /** The plugins whose code this process has, and what is needed to run their methods. */
  readonly plugins: RemoteMethodsParts
  /** Builds the `RemoteStore` from the first hello, together with the runner for that store's plugin methods. */
  readonly assemble: (hello: NodeHello) => { readonly store: RemoteStore; readonly methods: MethodRunner }
}

/** The state that a lazy client shares with the stores that `db.with(defaults)` derives from it. */
class Startup {
  readonly client: EndpointClient
  /** The operations of plugins that the client knows without a hello, by name. */
  readonly operations: ReadonlyMap<string, PluginMethod>
  /** Runs the early methods. A method that it has started stays with this runner even after the client connects. */
  readonly earlyMethods: MethodRunner
  /** The hello of the first connection. Undefined until then. */
  hello: NodeHello | undefined
  isClosing = false
  readonly parts: LazyParts
  #assembled: ReturnType<LazyParts['assemble']> | undefined

  constructor(parts: LazyParts) {
    this.parts = parts
    this.client = parts.client
    this.operations = knownOperations(parts.plugins)
    for (const [name, method] of this.operations) addPluginMethod(name, method)
    this.earlyMethods = methodsBeforeHello(this.operations, parts.plugins)
    parts.client.keepDialling((hello) => {
      this.hello = hello
      // The hello may list plugin operations that the client did not know. Building the `RemoteStore` makes them
      // callable, so build it at once. If that fails, the next call tries again and reports the error.
      unlessThrown(() => this.root(hello))
    })
  }

  /** Returns the `RemoteStore` without any defaults from `with`, and builds it the first time. */
  root(hello: NodeHello): RemoteStore {
    return (this.#assembled ??= this.parts.assemble(hello)).store
  }

  /**
   * Validates the options of a call without the hello, and computes the call's deadline. Only the options named in
   * `ownNames` are checked. Any other name is accepted for now, because it may belong to a plugin of the node.
   */
  check(defaults: StoreDefaults, options: unknown, ownNames: ReadonlySet<string>): Call {
    const others = Object.keys(Object(options) as object).filter((name) => !ownNames.has(name))
    const rules: CallRules = {
      nowMs: () => this.client.nowMs(),
      timeoutMs: this.parts.timeoutMs,
      consistency: 'leader',
      pluginOptions: new Map(others.map((name) => [name, ''])),
    }
    return checkCall(rules, defaults, options as object | undefined, ownNames)
  }

  /**
   * Ends the plugin methods first and the client afterwards, because a method may need the node to clean up, for
   * example to release a lock.
   */
  async close(): Promise<void> {
    // First let the queued calls start, which are waiting for the code of an early method to load.
    const started = this.earlyMethods.started()
    if (started !== undefined) await started
    this.isClosing = true
    const early = this.earlyMethods.close()
    // If an early method is still in progress without a connection, try to connect now. The method may have further
    // calls to make, and `client.finish` below would refuse them.
    if (this.hello === undefined && this.earlyMethods.isBusy)
      await Promise.race([this.client.dialNow(), early])
    const cleanups = [early, this.#assembled?.methods.close()]
    // Wait for the cleanups only if the client has ever connected. Otherwise the methods hold nothing on a node, and a
    // cleanup would merely wait for a connection.
    const isCleaning = this.hello !== undefined && cleanups.some((cleanup) => cleanup !== undefined)
    if (isCleaning) for (const cleanup of cleanups) await cleanup
    await this.client.finish((this.#assembled?.methods ?? this.earlyMethods).shutdownLeftMs)
  }
}

/**
 * A store that holds calls back until the hello has arrived, and forwards them to its own `RemoteStore`. The public
 * functions, such as `get`, come from `StoreMethods`, and call the symbol-named functions below.
 */
class LazyClientStore extends StoreMethods {
  readonly #startup: Startup
  /**
   * The timeout and signal given to `db.with()`. They limit how long a call is held back. Any other defaults are
   * applied later, by the `RemoteStore`.
   */
  readonly #defaults: StoreDefaults
  readonly #derive: (hello: NodeHello) => RemoteStore
  /** Holds calls back until the first connection, and then makes them on the `RemoteStore`. */
  readonly #later: DeferredStore
  /** Holds calls back while an early method's code is loading, and then makes them on this store again. */
  readonly #afterMethods: DeferredStore
  #remote: RemoteStore | undefined
  /** The results of `#forMethod`, by the name of the method. */
  #forMethods: Map<string, LazyClientStore> | undefined

  /**
   * @param derive builds the `RemoteStore` to which calls are forwarded. If it throws, for example because `with` was
   *   given an unknown option, each call fails with that error.
   */
  constructor(startup: Startup, defaults: StoreDefaults, derive: (hello: NodeHello) => RemoteStore) {
    super()
    this.#startup = startup
    this.#defaults = defaults
    this.#derive = derive
    const deferral: Deferral = {
      clock: startup.client.clock,
      defaults,
      knowsTimeout: false,
      check: (options, allowed) => startup.check(defaults, options, allowed),
      wait: (deadline, args, run) => startup.client.whenConnected(deadline, args, run),
      store: () => this.#remoteFor(startup.hello!),
    }
    this.#later = new DeferredStore(deferral)
    this.#afterMethods = new DeferredStore({
      ...deferral,
      wait: (deadline, args, run) => startup.earlyMethods.order.inTurn(deadline, args, run),
      store: () => this,
    })
  }

  #remoteFor(hello: NodeHello): RemoteStore {
    return (this.#remote ??= this.#derive(hello))
  }

  /**
   * The `RemoteStore`, if calls can be forwarded to it now. It is undefined in two cases, and calls then go to
   * `#later`:
   * - The hello has not arrived. `#later` waits for it.
   * - `derive` throws. `#later` runs `derive` again, and rejects the call with its error.
   */
  get #direct(): RemoteStore | undefined {
    const { hello } = this.#startup
    return this.#remote ?? (hello && unlessThrown(() => this.#remoteFor(hello)))
  }

  /** Whether a new call has to queue behind an early method that has not started yet. */
  get #mustWait(): boolean {
    return this.#startup.earlyMethods.order.mustWait
  }

  override readonly with = (defaults: StoreDefaults): Store => {
    // Plugins learn a store's default timeout and signal through `limitsOf`, which calls `with` and
    // passes the callback `report`. It discards the returned store, so nothing can overtake an early method through
    // that store. The `RemoteStore` may therefore answer even while other calls must wait.
    const report = (defaults as LimitsRequest | undefined)?.[REPORT_LIMITS]
    const direct = this.#mustWait && report === undefined ? undefined : this.#direct
    if (direct !== undefined) return direct.with(defaults)
    // The node's default timeout is not known yet, so report how long a call waits for the first connection.
    report?.({
      timeoutMs: this.#defaults.timeoutMs ?? this.#startup.parts.timeoutMs,
      signal: this.#defaults.signal,
      isProvisional: this.#defaults.timeoutMs === undefined,
    })
    const changed = copyOptions(defaults)
    // `{ guard: NO_GUARD }` is an internal request to remove a store's guards (the conditions on its writes). It would
    // fail the check of the options, so check an empty object instead. The `RemoteStore` still gets the request.
    const checked = (changed?.guard as unknown) === NO_GUARD ? {} : changed
    const { timeoutMs, signal } = this.#startup.check(this.#defaults, checked, OPTIONS.with).options
    return new LazyClientStore(this.#startup, { timeoutMs, signal }, (hello) =>
      this.#remoteFor(hello).with(changed),
    )
  }

  /** Makes one of the store's own calls, such as `get` or `put`. */
  override [INVOKE](operation: StoreOperation, ...args: unknown[]): Promise<unknown> {
    if (this.#mustWait) return this.#afterMethods.invoke(operation, args)
    return this.#direct?.[INVOKE](operation, ...args) ?? this.#later.invoke(operation, args)
  }

  override entries<T = unknown>(options?: EntriesOptions): Entries<T> {
    return (this.#direct ?? this.#later).entries<T>(options)
  }

  // ------------------------------------------------------------------------------------ plugins

  override [IS_BUILTIN_METHOD](name: string): boolean | undefined {
    return this.#direct === undefined
      ? this.#startup.earlyMethods.isBuiltin(name)
      : this.#direct[IS_BUILTIN_METHOD](name)
  }

  /** Calls a method of a plugin. Returns undefined if no method of that name is known. */
  override [INVOKE_METHOD](name: string, args: readonly unknown[]): Promise<unknown> | undefined {
    const { earlyMethods, isClosing } = this.#startup
    // Even with a connection, `earlyMethods` runs the method in two cases:
    // - An early method has not started yet, and this call must queue behind it.
    // - `close` is waiting for an early method, and this call may come from that method.
    // `owners` maps the name of each method that `earlyMethods` knows to its plugin.
    const isEarly = (this.#mustWait || (isClosing && earlyMethods.isBusy)) && name in earlyMethods.owners
    const direct = isEarly ? undefined : this.#direct
    if (direct !== undefined) return direct[INVOKE_METHOD](name, args)
    const plugin = earlyMethods.owners[name]
    // Start the method without waiting for a connection. A wait here could not honour the caller's timeout and signal,
    // because only the method knows which of its arguments hold them.
    return plugin === undefined ? undefined : earlyMethods.call(name, this.#forMethod(name, plugin), args)
  }

  /**
   * Returns the store on which an early method makes its calls. It acts like this store, except that its calls fail if
   * the hello shows that the node lacks the method's plugin.
   */
  #forMethod(name: string, plugin: string): LazyClientStore {
    const derive = (hello: NodeHello): RemoteStore => {
      checkOffered(name, plugin, hello)
      return this.#remoteFor(hello)
    }
    const stores = (this.#forMethods ??= new Map())
    if (!stores.has(name)) stores.set(name, new LazyClientStore(this.#startup, this.#defaults, derive))
    return stores.get(name)!
  }

  /**
   * Calls an operation of a plugin. The parameter `method` describes the operation: its plugin, and whether it returns
   * a stream. It is not a "method" in the sense of this file.
   */
  override [INVOKE_PLUGIN](name: string, method: PluginMethod, input: unknown): unknown {
    const operation = this.#startup.operations.get(name) ?? method
    if (this.#mustWait && !operation.isStream) return this.#afterMethods.invokePlugin(name, operation, input)
    const direct = this.#direct
    if (direct !== undefined) return direct[INVOKE_PLUGIN](name, method, input)
    return this.#later.invokePlugin(name, operation, input)
  }
}

/** The store that the application gets. Unlike the stores from `with`, it also has `ready` and `close`. */
export class LazyClient extends LazyClientStore implements Remote {
  readonly #startup: Startup

  /**
   * Begins to connect in the background.
   * @throws `PLUGIN_INVALID` - a plugin in the option `use` is invalid.
   */
  constructor(parts: LazyParts) {
    const startup = new Startup(parts)
    super(startup, {}, (hello) => startup.root(hello))
    this.#startup = startup
  }

  async ready(options?: CallOptions): Promise<void> {
    const startup = this.#startup
    if (startup.hello !== undefined) return await startup.root(startup.hello).ready(options)
    const call = startup.check({}, options, OPTIONS.call)
    await startup.client.whenConnected(call, undefined, () => void startup.root(startup.hello!))
  }

  close(): Promise<void> {
    return this.#startup.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}

function unlessThrown<R>(work: () => R): R | undefined {
  try {
    return work()
  } catch {
    return undefined
  }
}
