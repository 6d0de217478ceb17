/**
 * The life of a lazy client, from its first attempt to connect until `close`. All stores of the client share it.
 *
 * The client's real store is built from the node's "hello", the first message on a connection. Its states only move on:
 *
 *   state        `#hello`   `#assembled`   new calls of plugin methods run in
 *   connecting   unset      unset          `earlyMethods`
 *   connected    set        unset          `earlyMethods`; building the store has failed, and each call tries again
 *   assembled    set        set            the real store's runner, unless `mustRunEarly`
 *
 * A call stays with the runner that has accepted it, so `close` ends both runners. It may begin in any state.
 */
import { assert } from '../../core/base/assert.ts'
import type { StoreDefaults } from '../../engine/api/store.ts'
import { type Call, type CallRules, OPTIONS, checkCall } from '../../engine/calls/call-options.ts'
import { type PluginMethod, addPluginMethod } from '../../engine/calls/store-methods.ts'
import { NO_GUARD } from '../../engine/calls/write/guard.ts'
import type { CallLimits } from '../../engine/private-interfaces/call-limits.ts'
import type { MethodRunner } from '../../engine/plugin-host/client-methods.ts'
import type { NodeHello } from '../protocol/messages.ts'
import type { EndpointClient } from './client.ts'
import { type RemoteMethodsParts, knownOperations, methodsBeforeHello } from './remote-methods.ts'
import type { RemoteStore } from './remote-store.ts'

/** A client's real store, and the runner for that store's plugin methods. */
export type Assembled = { readonly store: RemoteStore; readonly methods: MethodRunner }

export interface LazyParts {
  /** Makes the connections, and holds the calls that wait for one. */
  readonly client: EndpointClient
  /** How long a call without a timeout of its own waits for the first connection. */
  readonly timeoutMs: number
  /** The plugins whose code this process has, and what is needed to run their methods. */
  readonly plugins: RemoteMethodsParts
  readonly assemble: (hello: NodeHello) => Assembled
}

export class LazyConnection {
  readonly client: EndpointClient
  /** Runs the methods of plugins that are called before the hello. */
  readonly earlyMethods: MethodRunner
  /** See `LazyParts.timeoutMs`. */
  readonly #timeoutMs: number
  /** The operations of plugins that the client knows without a hello, by name. */
  readonly #operations: ReadonlyMap<string, PluginMethod>
  readonly #assemble: LazyParts['assemble']
  #hello: NodeHello | undefined
  #assembled: Assembled | undefined
  #isClosing = false

  /** Begins to connect in the background. */
  constructor({ client, timeoutMs, plugins, assemble }: LazyParts) {
    this.client = client
    this.#timeoutMs = timeoutMs
    this.#assemble = assemble
    this.#operations = knownOperations(plugins)
    for (const [name, method] of this.#operations) addPluginMethod(name, method)
    this.earlyMethods = methodsBeforeHello(this.#operations, plugins)
    client.queue.keepDialling((hello) => {
      this.#hello = hello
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
    return this.#hello !== undefined
  }

  /** Whether an early method has been called but has not started, because its code is still loading. */
  get isMethodLoading(): boolean {
    return this.earlyMethods.order.mustWait
  }

  get hello(): NodeHello {
    assert(this.#hello !== undefined, 'the client has connected')
    return this.#hello
  }

  /** Returns the real store, without any defaults from `with`, and builds it the first time. Needs the hello. */
  rootStore(): RemoteStore {
    this.#assembled ??= this.#assemble(this.hello)
    return this.#assembled.store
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

  // ------------------------------------------------------------------------------------ the two runners

  /**
   * Whether `earlyMethods` has to run a new call of this method, even if the client has connected. There are two cases:
   * - An early method has not started yet, and the call must queue behind it.
   * - `close` is waiting for an early method, and the call may come from that method.
   */
  mustRunEarly(name: string): boolean {
    const isAwaitedByClose = this.#isClosing && this.earlyMethods.isBusy
    return (this.isMethodLoading || isAwaitedByClose) && name in this.earlyMethods.owners
  }

  /**
   * Ends the plugin methods first and the client afterwards, because a method may need the node to clean up, for
   * example to release a lock.
   */
  async close(): Promise<void> {
    // Calls that are queued behind a loading method were made before `close`, so let them start.
    const queuedCalls = this.earlyMethods.started()
    if (queuedCalls !== undefined) await queuedCalls

    this.#isClosing = true
    const earlyCleanup = this.earlyMethods.close()
    // A method in progress may have further calls to make, and `client.finish` would refuse them. So connect now.
    const needsConnection = !this.hasConnected && this.earlyMethods.isBusy
    if (needsConnection) await Promise.race([this.client.queue.dialNow(), earlyCleanup])

    const cleanup = this.#assembled?.methods.close()
    const isCleaningUp = earlyCleanup !== undefined || cleanup !== undefined
    // If the client has never connected, the methods hold nothing on a node. A cleanup would only wait for a connection.
    if (isCleaningUp && this.hasConnected) {
      await earlyCleanup
      await cleanup
    }

    const { shutdownLeftMs } = this.#assembled?.methods ?? this.earlyMethods
    await this.client.finish(shutdownLeftMs)
  }
}
