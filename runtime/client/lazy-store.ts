/**
 * The store of `connect(target, { lazy: true })`. A request can be built only with the node's hello, which has its limits,
 * defaults and plugins. So a call before the first connection takes a copy of its arguments, waits, and is then made on a
 * `RemoteStore` with the time that it has left. Later calls go there directly.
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
  readonly client: EndpointClient
  /** How long a call without a timeout of its own waits for the first connection. */
  readonly timeoutMs: number
  readonly plugins: RemoteMethodsParts
  /** Builds the store from the first hello. Returns it with the runner of its methods. */
  readonly assemble: (hello: NodeHello) => { readonly store: RemoteStore; readonly methods: MethodRunner }
}

/** What a lazy client has in common with the stores that `with` derives from it. */
class Startup {
  readonly client: EndpointClient
  readonly operations: ReadonlyMap<string, PluginMethod>
  /** Runs the methods that are called before the first connection, for as long as they last. */
  readonly earlyMethods: MethodRunner
  /** Of the first connection. */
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
      // Now, because it adds the operations of the node's other plugins to the store.
      unlessThrown(() => this.root(hello))
    })
  }

  root(hello: NodeHello): RemoteStore {
    return (this.#assembled ??= this.parts.assemble(hello)).store
  }

  /** Checks the values of the store's own options. Any other name may belong to a plugin of the node. */
  check(defaults: StoreDefaults, options: unknown, own: ReadonlySet<string>): Call {
    const others = Object.keys(Object(options) as object).filter((name) => !own.has(name))
    const rules: CallRules = {
      nowMs: () => this.client.nowMs(),
      timeoutMs: this.parts.timeoutMs,
      consistency: 'leader',
      pluginOptions: new Map(others.map((name) => [name, ''])),
    }
    return checkCall(rules, defaults, options as object | undefined, own)
  }

  async close(): Promise<void> {
    const started = this.earlyMethods.started()
    if (started !== undefined) await started
    this.isClosing = true
    const early = this.earlyMethods.close()
    // The further steps of a method could not be made once the client refuses calls.
    if (this.hello === undefined && this.earlyMethods.isBusy)
      await Promise.race([this.client.dialNow(), early])
    const cleanups = [early, this.#assembled?.methods.close()]
    // Without a first connection nothing needs to be released, and a cleanup would only wait for one.
    const isCleaning = this.hello !== undefined && cleanups.some((cleanup) => cleanup !== undefined)
    if (isCleaning) for (const cleanup of cleanups) await cleanup
    await this.client.finish((this.#assembled?.methods ?? this.earlyMethods).shutdownLeftMs)
  }
}

class LazyClientStore extends StoreMethods {
  readonly #startup: Startup
  /** Only the deadline and the signal are used here. */
  readonly #defaults: StoreDefaults
  readonly #derive: (hello: NodeHello) => RemoteStore
  readonly #later: DeferredStore
  /** For calls that must not overtake an early method whose code is loading. */
  readonly #afterMethods: DeferredStore
  #remote: RemoteStore | undefined
  /** The stores that methods get before the first connection, by the name of the method. */
  #forMethods: Map<string, LazyClientStore> | undefined

  /** @param derive makes the store that takes the calls. What it throws, such as an unknown option, is the error of each call. */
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
      wait: (deadline, held, run) => startup.client.whenConnected(deadline, held, run),
      store: () => this.#remoteFor(startup.hello!),
    }
    this.#later = new DeferredStore(deferral)
    this.#afterMethods = new DeferredStore({
      ...deferral,
      wait: (deadline, held, run) => startup.earlyMethods.order.inTurn(deadline, held, run),
      store: () => this,
    })
  }

  #remoteFor(hello: NodeHello): RemoteStore {
    return (this.#remote ??= this.#derive(hello))
  }

  /** Undefined if calls have to wait, or to report the error of `derive`. */
  get #direct(): RemoteStore | undefined {
    const { hello } = this.#startup
    return this.#remote ?? (hello && unlessThrown(() => this.#remoteFor(hello)))
  }

  get #mustWait(): boolean {
    return this.#startup.earlyMethods.order.mustWait
  }

  override readonly with = (given: StoreDefaults): Store => {
    // `limitsOf` asks for this store's timeout and signal. It makes no call, so it cannot overtake an early method.
    const report = (given as LimitsRequest | undefined)?.[REPORT_LIMITS]
    const direct = this.#mustWait && report === undefined ? undefined : this.#direct
    if (direct !== undefined) return direct.with(given)
    // The node's default timeout is not known yet, so report how long a call waits for the first connection.
    report?.({
      timeoutMs: this.#defaults.timeoutMs ?? this.#startup.parts.timeoutMs,
      signal: this.#defaults.signal,
      isProvisional: this.#defaults.timeoutMs === undefined,
    })
    const changed = copyOptions(given)
    // `withoutGuards` passes no option, but a mark for the store that takes the calls.
    const checked = (changed?.guard as unknown) === NO_GUARD ? {} : changed
    const { timeoutMs, signal } = this.#startup.check(this.#defaults, checked, OPTIONS.with).options
    return new LazyClientStore(this.#startup, { timeoutMs, signal }, (hello) =>
      this.#remoteFor(hello).with(changed),
    )
  }

  override [INVOKE](operation: StoreOperation, ...given: unknown[]): Promise<unknown> {
    if (this.#mustWait) return this.#afterMethods.invoke(operation, given)
    return this.#direct?.[INVOKE](operation, ...given) ?? this.#later.invoke(operation, given)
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

  override [INVOKE_METHOD](name: string, given: readonly unknown[]): Promise<unknown> | undefined {
    const { earlyMethods, isClosing } = this.#startup
    // It may have to follow an early method, or be a step of one that `close` waits for.
    const isEarly = (this.#mustWait || (isClosing && earlyMethods.isBusy)) && name in earlyMethods.owners
    const direct = isEarly ? undefined : this.#direct
    if (direct !== undefined) return direct[INVOKE_METHOD](name, given)
    const plugin = earlyMethods.owners[name]
    // Call the method before there is a connection: only it knows which arguments are its deadline and signal.
    return plugin === undefined ? undefined : earlyMethods.call(name, this.#forMethod(name, plugin), given)
  }

  /** This store, except that its calls fail if the node turns out to lack the plugin. */
  #forMethod(name: string, plugin: string): LazyClientStore {
    const derive = (hello: NodeHello): RemoteStore => {
      checkOffered(name, plugin, hello)
      return this.#remoteFor(hello)
    }
    const stores = (this.#forMethods ??= new Map())
    if (!stores.has(name)) stores.set(name, new LazyClientStore(this.#startup, this.#defaults, derive))
    return stores.get(name)!
  }

  override [INVOKE_PLUGIN](name: string, method: PluginMethod, given: unknown): unknown {
    const known = this.#startup.operations.get(name) ?? method
    if (this.#mustWait && !known.isStream) return this.#afterMethods.invokePlugin(name, known, given)
    const direct = this.#direct
    if (direct !== undefined) return direct[INVOKE_PLUGIN](name, method, given)
    return this.#later.invokePlugin(name, known, given)
  }
}

export class LazyClient extends LazyClientStore implements Remote {
  readonly #startup: Startup

  /** Begins to dial. @throws `PLUGIN_INVALID` - for a plugin of `use`. */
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
