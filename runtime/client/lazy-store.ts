/**
 * The store of `connect(target, { lazy: true })`. A request can be built only with the node's hello, which has its limits,
 * defaults and plugins. So a call before the first connection takes a copy of its arguments, waits, and is then made on a
 * `RemoteStore` with the time that it has left. Later calls go there directly.
 */
import type { Store, StoreDefaults } from '../../core/api/store.ts'
import type { CallOptions, Entries, EntriesOptions, Entry } from '../../core/api/types.ts'
import { fromCaller } from '../../core/base/late-rejection.ts'
import { decodedBytes } from '../../core/base/to-array.ts'
import { copyArgument, copyOptions } from '../../core/codec/copy-argument.ts'
import { ConcordError } from '../../core/errors.ts'
import type { MethodRunner } from '../../core/host/client-methods.ts'
import { OperationStream } from '../../core/host/operations/operation-stream.ts'
import { type Call, type CallRules, OPTIONS, checkCall } from '../../core/store/call-options.ts'
import { INVOKE, INVOKE_METHOD, INVOKE_PLUGIN } from '../../core/store/internal.ts'
import type { StoreOperation } from '../../core/store/operation.ts'
import { ViewEntries } from '../../core/store/scan/view-revision.ts'
import { type PluginMethod, StoreMethods, addPluginMethod } from '../../core/store/store-methods.ts'
import type { NodeHello } from '../protocol/messages.ts'
import type { EndpointClient } from './client.ts'
import {
  type RemoteMethodsParts,
  checkOffered,
  knownOperations,
  methodsBeforeHello,
} from './remote-methods.ts'
import type { Remote, RemoteStore } from './remote-store.ts'

/** Bound of the arguments of calls that wait for the first connection: that of a connection with the default config. */
const MAX_HELD_BYTES = 128 * 1024 * 1024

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
  readonly #parts: LazyParts
  #assembled: ReturnType<LazyParts['assemble']> | undefined
  #heldBytes = 0

  constructor(parts: LazyParts) {
    this.#parts = parts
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
    return (this.#assembled ??= this.#parts.assemble(hello)).store
  }

  /** Checks the values of the store's own options. Any other name may belong to a plugin of the node. */
  check(defaults: StoreDefaults, options: unknown, own: ReadonlySet<string>): Call {
    const others = Object.keys(Object(options) as object).filter((name) => !own.has(name))
    const rules: CallRules = {
      nowMs: () => this.client.nowMs(),
      timeoutMs: this.#parts.timeoutMs,
      consistency: 'leader',
      pluginOptions: new Map(others.map((name) => [name, ''])),
    }
    return checkCall(rules, defaults, options as object | undefined, own)
  }

  /**
   * Waits for a connection, and calls `run`. Waiting calls run in their order, and before any later call.
   *
   * @param held the arguments that the call keeps meanwhile.
   */
  async whenConnected<R>(call: Call, held: unknown, run: (hello: NodeHello) => R): Promise<Awaited<R>> {
    if (this.#heldBytes > MAX_HELD_BYTES)
      throw new ConcordError('OVERLOADED', 'too many requests wait for the first connection; slow down')
    // A cycle has no size, and is refused when the call is made.
    const bytes = unlessThrown(() => decodedBytes(held)) ?? 0
    this.#heldBytes += bytes
    try {
      await this.client.link(call)
    } catch (error) {
      throw fromCaller(error)
    } finally {
      this.#heldBytes -= bytes
    }
    if (this.hello === undefined) throw new ConcordError('STOPPED', 'this client has been closed')
    return await run(this.hello)
  }

  async close(): Promise<void> {
    const cleanups = [this.earlyMethods.close(), this.#assembled?.methods.close()]
    // Without a first connection nothing needs to be released, and a cleanup would only wait for one.
    const isCleaning = this.hello !== undefined && cleanups.some((cleanup) => cleanup !== undefined)
    if (isCleaning) for (const cleanup of cleanups) await cleanup
    await this.client.close()
  }
}

class LazyStore extends StoreMethods {
  readonly #startup: Startup
  /** Only the deadline and the signal are used here. */
  readonly #defaults: StoreDefaults
  readonly #derive: (hello: NodeHello) => RemoteStore
  #remote: RemoteStore | undefined
  /** The stores that methods get before the first connection, by the name of the method. */
  #forMethods: Map<string, LazyStore> | undefined

  /** @param derive makes the store that takes the calls. What it throws, such as an unknown option, is the error of each call. */
  constructor(startup: Startup, defaults: StoreDefaults, derive: (hello: NodeHello) => RemoteStore) {
    super()
    this.#startup = startup
    this.#defaults = defaults
    this.#derive = derive
  }

  #remoteFor(hello: NodeHello): RemoteStore {
    return (this.#remote ??= this.#derive(hello))
  }

  /** Undefined if calls have to wait, or to report the error of `derive`. */
  get #direct(): RemoteStore | undefined {
    const { hello } = this.#startup
    return this.#remote ?? (hello && unlessThrown(() => this.#remoteFor(hello)))
  }

  override readonly with = (given: StoreDefaults): Store => {
    const direct = this.#direct
    if (direct !== undefined) return direct.with(given)
    const changed = copyOptions(given)
    const { timeoutMs, signal } = this.#startup.check(this.#defaults, changed, OPTIONS.with).options
    return new LazyStore(this.#startup, { timeoutMs, signal }, (hello) =>
      this.#remoteFor(hello).with(changed),
    )
  }

  override [INVOKE](operation: StoreOperation, ...given: unknown[]): Promise<unknown> {
    return this.#direct?.[INVOKE](operation, ...given) ?? this.#invokeLater(operation, given)
  }

  async #invokeLater(operation: StoreOperation, given: readonly unknown[]): Promise<unknown> {
    const params = given.slice(0, operation.arity).map(copyArgument)
    const options = copyOptions(given[operation.arity])
    const call = this.#startup.check(this.#defaults, options, operation.options)
    return await this.#startup.whenConnected(call, params, (hello) =>
      this.#remoteFor(hello)[INVOKE](operation, ...params, this.#withTimeLeft(options, call)),
    )
  }

  /** A call without a timeout of its own gets the whole default of the node, which may be a day for an operation. */
  #withTimeLeft(options: unknown, call: Call): unknown {
    if ((call.options.timeoutMs ?? this.#defaults.timeoutMs) === undefined) return options
    const timeoutMs = Math.max(1, call.deadlineMs - this.#startup.client.nowMs())
    return { ...(options as object | undefined), timeoutMs }
  }

  override entries<T = unknown>(options?: EntriesOptions): Entries<T> {
    const direct = this.#direct
    if (direct !== undefined) return direct.entries<T>(options)
    const copy = copyOptions(options)
    const open = (): Promise<Entries<T>> =>
      this.#startup.whenConnected(this.#startup.check(this.#defaults, copy, OPTIONS.entries), copy, (hello) =>
        this.#remoteFor(hello).entries<T>(copy),
      )
    return new ViewEntries<T>(async function* (view): AsyncGenerator<Entry<T>, undefined, undefined> {
      const entries = await open()
      for await (const entry of entries) {
        view.revision = entries.revision
        yield entry
      }
      view.revision = entries.revision
      return undefined
    })
  }

  // ------------------------------------------------------------------------------------ plugins

  override [INVOKE_METHOD](name: string, given: readonly unknown[]): Promise<unknown> | undefined {
    const direct = this.#direct
    if (direct !== undefined) return direct[INVOKE_METHOD](name, given)
    const { earlyMethods } = this.#startup
    const plugin = earlyMethods.owners[name]
    // It starts at once, because only the method knows where its deadline and its signal are.
    return plugin === undefined ? undefined : earlyMethods.call(name, this.#forMethod(name, plugin), given)
  }

  /** This store, except that its calls fail if the node turns out to lack the plugin. */
  #forMethod(name: string, plugin: string): LazyStore {
    const derive = (hello: NodeHello): RemoteStore => {
      checkOffered(name, plugin, hello)
      return this.#remoteFor(hello)
    }
    const stores = (this.#forMethods ??= new Map())
    if (!stores.has(name)) stores.set(name, new LazyStore(this.#startup, this.#defaults, derive))
    return stores.get(name)!
  }

  override [INVOKE_PLUGIN](name: string, method: PluginMethod, given: unknown): unknown {
    const direct = this.#direct
    if (direct !== undefined) return direct[INVOKE_PLUGIN](name, method, given)
    const input = copyOptions(given)
    const invoke = (hello: NodeHello, timed = input): unknown =>
      this.#remoteFor(hello)[INVOKE_PLUGIN](name, method, timed)
    return (this.#startup.operations.get(name) ?? method).isStream
      ? this.#streamLater(input, invoke)
      : this.#resultLater(input, invoke)
  }

  /** The other fields are input, which only the node can check. */
  #callOf(input: unknown): Call {
    const { timeoutMs, signal } = Object(input) as CallOptions
    const options = { ...(timeoutMs !== undefined && { timeoutMs }), signal }
    return this.#startup.check(this.#defaults, options, OPTIONS.call)
  }

  async #resultLater(
    input: unknown,
    invoke: (hello: NodeHello, timed: unknown) => unknown,
  ): Promise<unknown> {
    const call = this.#callOf(input)
    const isObject =
      input === undefined || (typeof input === 'object' && input !== null && !Array.isArray(input))
    return await this.#startup.whenConnected(call, input, (hello) =>
      invoke(hello, isObject ? this.#withTimeLeft(input, call) : input),
    )
  }

  /**
   * Waits from the call on, so that a watch begins before the writes that follow it. The stream then gets its whole timeout,
   * which also limits each later page and each attempt to resume it.
   */
  #streamLater(input: unknown, invoke: (hello: NodeHello) => unknown): OperationStream {
    const ended = new AbortController()
    const stream = new OperationStream(
      async () => {
        const records = await opening
        return { source: async () => sourceOf(records) }
      },
      () => ended.abort(),
    )
    const open = async (): Promise<OperationStream> => {
      const call = this.#callOf(input)
      stream.endWith(call.signal)
      const waiting = { ...call, signal: ended.signal }
      return (await this.#startup.whenConnected(waiting, input, invoke)) as OperationStream
    }
    const opening = open()
    // The first `next` reports the error, if it is called.
    opening.catch(() => undefined)
    return stream
  }
}

export class LazyClient extends LazyStore implements Remote {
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
    await startup.whenConnected(call, undefined, (hello) => void startup.root(hello))
  }

  close(): Promise<void> {
    return this.#startup.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}

function sourceOf(records: OperationStream): AsyncIterable<unknown> {
  const iterator = {
    next: () => records.next(),
    return: () => records.return(),
    get viewRevision() {
      return records.revision
    },
  }
  return { [Symbol.asyncIterator]: () => iterator }
}

function unlessThrown<R>(work: () => R): R | undefined {
  try {
    return work()
  } catch {
    return undefined
  }
}
