/**
 * The life of a lazy client, from its first attempt to connect until `close`. All stores of the client share it.
 *
 * The client's real store is built from the node's "hello", the first message on a connection. If that fails, each call
 * tries again. Until then, the client offers all methods of plugins whose code it has. `close` may begin at any time.
 */
import { assert } from '../../core/base/assert.ts'
import type { StoreDefaults } from '../../engine/api/store.ts'
import { type Call, type CallRules, OPTIONS, checkCall } from '../../engine/calls/options/call-options.ts'
import { addPluginMethod } from '../../engine/calls/store/store-methods.ts'
import type { PluginMethod } from '../../engine/calls/options/option-names.ts'
import { NO_GUARD } from '../../engine/calls/options/guard.ts'
import type { CallLimits } from '../../engine/private-interfaces/call-limits.ts'
import type { MethodRunner } from '../../engine/plugin-host/client-methods.ts'
import type { NodeHello } from '../protocol/messages.ts'
import type { EndpointClient } from './client.ts'
import { type ClientCode, knownMethods, knownOperations } from './remote-methods.ts'
import type { RemoteStore } from './remote-store.ts'

export interface LazyParts {
  /** Makes the connections, and holds the calls that wait for one. */
  readonly client: EndpointClient
  /** How long a call without a timeout of its own waits for the first connection. */
  readonly timeoutMs: number
  /** Runs the methods of plugins, before and after the hello. */
  readonly methods: MethodRunner
  readonly code: ClientCode
  /** Builds the real store, and gives `methods` the methods that fit the node. */
  readonly assemble: (hello: NodeHello) => RemoteStore
}

export class LazyConnection {
  readonly client: EndpointClient
  readonly methods: MethodRunner
  /** See `LazyParts.timeoutMs`. */
  readonly #timeoutMs: number
  /** The operations of plugins that the client knows without a hello, by name. */
  readonly #operations: ReadonlyMap<string, PluginMethod>
  readonly #assemble: LazyParts['assemble']
  #rootStore: RemoteStore | undefined

  /** Begins to connect in the background. */
  constructor({ client, timeoutMs, methods, code, assemble }: LazyParts) {
    this.client = client
    this.methods = methods
    this.#timeoutMs = timeoutMs
    this.#assemble = assemble
    this.#operations = knownOperations(code)
    for (const [name, method] of this.#operations) addPluginMethod(name, method)
    methods.offer(knownMethods(code, (name) => !this.#operations.has(name)))
    client.queue.keepDialling(() => {
      try {
        // The hello may list plugin operations that the client did not know. Building the store makes them callable.
        this.rootStore()
      } catch {
        // The next call builds the store again, and reports the error to its caller.
      }
    })
  }

  /** Whether a hello has arrived. It stays true if the connection is lost. */
  get hasConnected(): boolean {
    return this.client.knownHello !== undefined
  }

  get hello(): NodeHello {
    const { knownHello } = this.client
    assert(knownHello !== undefined, 'the client has connected')
    return knownHello
  }

  /** Returns the real store, without any defaults from `with`, and builds it the first time. Needs the hello. */
  rootStore(): RemoteStore {
    this.#rootStore ??= this.#assemble(this.hello)
    return this.#rootStore
  }

  // ------------------------------------------------------------------------------------ without the hello

  /** Describes a plugin's operation. `fallback` describes the function `db[name]`, which all stores of a process share. */
  describe(name: string, fallback: PluginMethod): PluginMethod {
    return this.#operations.get(name) ?? fallback
  }

  /** Validates the argument of `db.with()`, and returns the timeout and signal of the new store. */
  limitsWith(current: StoreDefaults, changed: StoreDefaults | undefined): StoreDefaults {
    // Removing the guards of a store changes no limit. `NO_GUARD` is no guard, so it would fail the check.
    const guard: unknown = changed?.guard
    const { timeoutMs, signal } = this.check(current, guard === NO_GUARD ? {} : changed, OPTIONS.with).options
    return { timeoutMs, signal }
  }

  /** The node's default timeout is not known yet, so the wait for the first connection stands in for it. */
  provisionalLimits({ timeoutMs, signal }: StoreDefaults): CallLimits {
    return { timeoutMs: timeoutMs ?? this.#timeoutMs, signal, isProvisional: timeoutMs === undefined }
  }

  /**
   * Validates the options of a call without the hello, and computes the call's deadline. Only the options named in
   * `ownNames` are checked. Any other name is accepted, because it may belong to a plugin of the node.
   */
  check(defaults: StoreDefaults, options: unknown, ownNames: ReadonlySet<string>): Call {
    const otherNames = Object.keys(Object(options) as object).filter((name) => !ownNames.has(name))
    const rules: CallRules = {
      nowMs: () => this.client.nowMs(),
      timeoutMs: this.#timeoutMs,
      consistency: 'leader',
      pluginOptions: new Map(otherNames.map((name) => [name, ''])),
    }
    return checkCall(rules, defaults, options as object | undefined, ownNames)
  }

  // ------------------------------------------------------------------------------------ closing

  /**
   * Ends the plugin methods first and the client afterwards, because a method may need the node to clean up, for
   * example to release a lock.
   */
  async close(): Promise<void> {
    const { methods } = this
    const cleanup = methods.close()
    // A method in progress may have further calls to make, and `client.finish` would refuse them. So connect now.
    if (!this.hasConnected && methods.isBusy) await Promise.race([this.client.queue.dialNow(), cleanup])
    // If the client has never connected, the methods hold nothing on a node. A cleanup would only wait for a connection.
    if (cleanup !== undefined && this.hasConnected) await cleanup
    await this.client.finish(methods.shutdownLeftMs)
  }
}
