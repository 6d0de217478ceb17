/**
 * The store that `open` returns with the config option `shared` or `thread`, here called the handle. With these options
 * the node may run in another process or on another thread. It may also be replaced while the handle is open: with
 * `shared`, another process takes over when the owner, the process that runs the node, ends.
 *
 * The handle does not decide who runs the node. For each call it asks a `NodeAccess` where the node is. If the node
 * runs in this thread, the call normally goes to it directly. Otherwise the call goes through a client, which
 * reconnects to the next node. The streams of plugins always use the client, because the client can resume them at the
 * next node.
 *
 * Writes must keep their order although there are two routes. Suppose that a put is still on its way through the client
 * when this process takes over. A second put must not overtake it, so calls stay with the client until no write is in
 * progress there.
 *
 * `SharedStore` routes the calls. `SharedHandle` adds events and `close`. open-shared.ts creates the handles.
 */
import { isRegExp } from 'node:util/types'
import type { Store, StoreDefaults } from '../../engine/api/store.ts'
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
import type { Closed } from '../../core/api/status.ts'
import { describe } from '../../core/base/arguments.ts'
import type { Listeners } from '../../engine/helpers/listeners.ts'
import { beginsAtCall } from '../../engine/helpers/stream-rules.ts'
import { waitAtMost } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { stoppedError } from '../../engine/node/state-errors.ts'
import type { MethodRunner } from '../../engine/plugin-host/client-methods.ts'
import type { Log } from '../../engine/plugin-host/context-types.ts'
import { OperationStream } from '../../engine/plugin-host/operations/operation-stream.ts'
import { NO_DEFAULTS, OPTIONS, checkCall } from '../../engine/calls/call-options.ts'
import { checkDefaults } from '../../engine/calls/store-defaults.ts'
import type { Kv } from '../../engine/calls/kv.ts'
import type { StoreOperation } from '../../engine/calls/operation.ts'
import { type PluginMethod, StoreMethods } from '../../engine/calls/store-methods.ts'
import { callerKeyOf } from '../../engine/calls/caller-key.ts'
import {
  CALLER_KEY,
  CONTROL,
  INVOKE,
  INVOKE_METHOD,
  INVOKE_PLUGIN,
  IS_BUILTIN_METHOD,
} from '../../engine/calls/internal.ts'
import { CallsInProgress } from '../../engine/helpers/calls-in-progress.ts'
import { EndpointClient } from '../client/client.ts'
import { dialerOf } from '../client/dialer.ts'
import { sendWithFailover } from '../client/failover.ts'
import { rulesOf } from '../client/remote-calls.ts'
import { isOrdered } from '../client/plugin-calls.ts'
import { RemoteStore } from '../client/remote-store.ts'
import { type Concord, type ConcordEvents, type OpenNode, nodeListeners } from '../lifecycle/embedded-node.ts'
import { systemPorts } from '../system/system-ports.ts'
import type { NodeHello } from '../protocol/messages.ts'
import { DeferredStore } from '../waiting-calls/deferred-store.ts'
import type { DirectCalls } from './direct-calls.ts'

/**
 * When several processes share one node (config option `shared`), one of them runs the node and is called its owner. In
 * that process, a listener added with `db.on('owner', fn)` receives this object, which offers what only the owner can
 * do:
 *
 * - `local` reads keys synchronously from the node's own copy.
 * - `plugin(name)` returns the API of a plugin.
 * - `on(event, fn)` listens to the node's events.
 * - `closed` is a promise that resolves when the node has stopped. The object works until then.
 *
 * If the node runs on a worker thread (config option `thread`), `local` and `plugin` throw `UNSUPPORTED`, and events
 * arrive asynchronously.
 */
export type OwnedNode = Pick<Concord, 'local' | 'plugin' | 'on' | 'closed'>

/**
 * `open` returns this store if several processes share the node (`shared`), or if the node runs on its own thread
 * (`thread`). It has all methods of the store, and those below. With `shared`, one process runs the node, and is called
 * the owner. The store keeps working when another process takes over as the owner.
 */
export interface Shared extends Store, AsyncDisposable {
  /** Whether this process runs the node at the moment. */
  readonly isOwner: boolean
  /**
   * Waits until the node knows a leader and has caught up with the cluster's writes.
   *
   * @throws `NOT_READY`, `CANNOT_CONNECT` - The node was not ready, or could not be reached, within `timeoutMs`
   *   (default 5000). You can try again.
   * @throws `STOPPED`, `AbortError` - The store has stopped, or the `signal` was aborted.
   */
  ready(options?: CallOptions): Promise<void>
  /**
   * Adds a listener, and returns a function that removes it. If `fn` throws, Concord logs the error.
   *
   * For the event `owner`, Concord calls `fn` whenever this process begins to run the node. If this process already
   * runs the node, Concord calls `fn` right after `on` has returned.
   */
  on(event: 'owner', fn: (node: OwnedNode) => void): () => void
  /**
   * For the event `restart`, Concord calls `fn` when the node that this process runs has failed and is restarting.
   * `ConcordEvents` describes the argument of `fn`. With `shared`, the other processes do not get the event.
   */
  on(event: 'restart', fn: (event: ConcordEvents['restart']) => void): () => void
  /**
   * Resolves when you have closed this store. If you use `thread` without `shared`, it also resolves when the node has
   * failed. It never rejects.
   */
  readonly closed: Promise<Closed>
  /**
   * Closes this store, and ends the mirrors, locks and streams that you opened through it. Later calls reject with
   * `STOPPED`, but it is safe to call `close` again.
   *
   * `close` first waits for functions that are running under a lock, and then for calls in progress. The config option
   * `shutdownMs` limits the total wait.
   *
   * Of the processes that share the data directory, one runs the node. When that process has closed every store that it
   * opened there, the node stops, and another process takes over.
   */
  close(): Promise<void>
}

interface HandleEvents extends Pick<ConcordEvents, 'restart'> {
  owner: OwnedNode
}

type Elsewhere = 'shared' | 'thread'

/** Tells handles where the node is, and how to reach it. Several handles can use one `NodeAccess`. */
export interface NodeAccess {
  /** The config option that error messages name as the reason why `local` and `plugin` are not available. */
  readonly option: Elsewhere
  readonly client: EndpointClient
  /**
   * The greeting of the node to which the client was last connected. It lists the operations and limits of that node.
   */
  readonly hello: NodeHello
  /** The node, while it runs in this thread and can take direct calls. */
  readonly node: OpenNode | undefined
  /**
   * Counts the direct calls to `node`, so that the owner can wait for them before it closes the node for another
   * process. Absent if that cannot happen.
   */
  readonly directCalls?: DirectCalls | undefined
  /** The node, while it runs in this process, on any thread. */
  readonly owned: OwnedNode | undefined
  /** Resolves when the node has ended for good. Absent with `shared`, where a takeover can bring another node. */
  readonly ended?: Promise<Closed> | undefined
  readonly log: Log
  /** Calls `listener` whenever this process begins to run a node. Returns a function that removes the listener. */
  onOwner(listener: (node: OwnedNode) => void): () => void
}

export interface HandleParts {
  readonly access: NodeAccess
  /** Runs the methods of plugins: functions, such as a lock with its callback, that run in the caller's process. */
  readonly methods: MethodRunner
  /** Called once, when `close` begins. The handle no longer needs `access` when `finished` has resolved. */
  readonly release: (finished: Promise<void>) => Promise<void>
}

/**
 * For each node, caches the direct store that serves a store from `db.with(defaults)`. A field of that store would be
 * simpler, but a store that is no longer used would then keep a closed node in memory.
 */
const directStores = new WeakMap<OpenNode, WeakMap<SharedStore, Kv | undefined>>()

/** What a handle has in common with the stores that `with` derives from it. */
class SharedHandleState {
  readonly parts: HandleParts
  /** A client that refuses all calls. It replaces the real client once the handle is closed. */
  closedClient: EndpointClient | undefined
  /** The number of writes in progress through the client. While there are any, no call goes directly to the node. */
  clientWrites = 0
  readonly #calls = new CallsInProgress()
  /**
   * The streams that `close` has to end. The references are weak, because a reader may drop a stream without ending it.
   */
  readonly #streams = new Set<WeakRef<OperationStream>>()
  readonly #dropped = new FinalizationRegistry<WeakRef<OperationStream>>((ref) => this.#streams.delete(ref))

  constructor(parts: HandleParts) {
    this.parts = parts
  }

  get client(): EndpointClient {
    return this.closedClient ?? this.parts.access.client
  }

  async trackCall<R>(call: Promise<R>, isClientWrite: boolean): Promise<R> {
    this.#calls.begin()
    if (isClientWrite) this.clientWrites++
    try {
      return await call
    } finally {
      if (isClientWrite) this.clientWrites--
      this.#calls.end()
    }
  }

  trackStream(stream: OperationStream): OperationStream {
    const ref = new WeakRef(stream)
    this.#streams.add(ref)
    this.#dropped.register(stream, ref)
    return stream
  }

  /**
   * Ends the methods of plugins and the streams, after the node has failed for good. They would otherwise wait for a
   * next node. Calls are left to the client, which reports their outcomes.
   */
  abort(cause: Error | undefined): void {
    this.parts.methods.abort(cause)
    this.#endStreams(stoppedError(cause))
  }

  #endStreams(error: ConcordError): void {
    for (const ref of this.#streams) ref.deref()?.end(error)
  }

  /**
   * Closes the handle: ends the methods of plugins, refuses new calls, ends the streams, and waits for the calls in
   * progress for as long as `shutdownMs` allows.
   */
  async finish(): Promise<void> {
    const { access, methods } = this.parts
    const cleanup = methods.close()
    if (cleanup !== undefined) await cleanup
    this.closedClient = new EndpointClient(dialerOf([], 0), systemPorts)
    void this.closedClient.close()
    this.#endStreams(new ConcordError('STOPPED', 'the store has been closed'))
    if (this.#calls.size === 0) return
    await waitAtMost(access.client.clock, methods.shutdownLeftMs, this.#calls.idle())
  }
}

class SharedStore extends StoreMethods {
  readonly #common: SharedHandleState
  readonly #access: NodeAccess
  readonly #defaults: StoreDefaults
  #remote:
    | { readonly hello: NodeHello; readonly client: EndpointClient; readonly store: RemoteStore }
    | undefined

  constructor(common: SharedHandleState, defaults: StoreDefaults) {
    super()
    this.#common = common
    this.#access = common.parts.access
    this.#defaults = defaults
    // Create the remote store now, because that adds the operations of the node's plugins to the stores as methods.
    if (this.#access.node === undefined) this.#remoteStore()
  }

  /**
   * Returns the store that sends calls through the client. It is created anew after a takeover, because the new node
   * may have other plugins and limits.
   */
  #remoteStore(): RemoteStore {
    const { hello } = this.#access
    const { client } = this.#common
    if (this.#remote?.hello !== hello || this.#remote.client !== client)
      this.#remote = { hello, client, store: new RemoteStore(client, hello, this.#defaults) }
    return this.#remote.store
  }

  /**
   * Returns the store for direct calls, or undefined if calls must use the client. It is the store with which the node
   * serves its clients, so that the hooks of plugins see the same kind of caller in every process.
   */
  #directStore(): Kv | undefined {
    const { node } = this.#access
    const { closedClient, clientWrites } = this.#common
    if (node === undefined || closedClient !== undefined || clientWrites > 0) return undefined
    const { forClients } = node[CONTROL]
    if (this.#defaults === NO_DEFAULTS) return forClients
    let stores = directStores.get(node)
    if (stores === undefined) directStores.set(node, (stores = new WeakMap()))
    if (!stores.has(this)) stores.set(this, withDefaults(forClients, this.#defaults))
    return stores.get(this)
  }

  /**
   * Whether a write has to wait, because it might overtake an earlier call of a plugin method whose code is still
   * loading.
   */
  get #mustWait(): boolean {
    return this.#common.parts.methods.order.mustWait
  }

  /** Returns a store that holds a call back until the earlier calls let it pass, and then makes it on this store. */
  #afterMethods(): DeferredStore {
    const { client, parts } = this.#common
    const defaults = this.#defaults
    return new DeferredStore({
      clock: client.clock,
      defaults,
      knowsTimeout: true,
      check: (options, allowed) =>
        checkCall(rulesOf(client, this.#access.hello), defaults, options as object | undefined, allowed),
      wait: (deadline, args, run) => parts.methods.order.inTurn(deadline, args, run),
      store: () => this,
    })
  }

  #counted<R>(call: Promise<R>): Promise<R> {
    return this.#access.directCalls?.track(call) ?? call
  }

  override with(defaults: StoreDefaults): Store {
    const rules = rulesOf(this.#common.client, this.#access.hello)
    return new SharedStore(this.#common, checkDefaults(rules, this.#defaults, defaults))
  }

  override get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined> {
    const direct = this.#directStore()
    return direct ? this.#counted(direct.get<T>(key, options)) : super.get<T>(key, options)
  }

  override getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined> {
    const direct = this.#directStore()
    return direct ? this.#counted(direct.getEntry<T>(key, options)) : super.getEntry<T>(key, options)
  }

  override put(key: Key, value: Value, options?: PutOptions): Promise<PutResult> {
    const direct = this.#mustWait ? undefined : this.#directStore()
    return direct ? this.#counted(direct.put(key, value, options)) : super.put(key, value, options)
  }

  override entries<T = unknown>(options?: EntriesOptions): Entries<T> {
    return (this.#directStore() ?? this.#remoteStore()).entries<T>(options)
  }

  override [INVOKE](
    operation: StoreOperation,
    first?: unknown,
    second?: unknown,
    third?: unknown,
  ): Promise<unknown> {
    if (this.#mustWait && operation.effect !== 'read')
      return this.#afterMethods().invoke(operation, [first, second, third])
    const direct = this.#directStore()
    // A transaction with a function does not count as a write here. The function may run for long, and has no place in
    // the order of writes.
    const isWrite = operation.effect !== 'read' && typeof first !== 'function'
    const call = (direct ?? this.#remoteStore())[INVOKE](operation, first, second, third)
    return this.#common.trackCall(direct ? this.#counted(call) : call, isWrite && direct === undefined)
  }

  override [INVOKE_PLUGIN](name: string, method: PluginMethod, rawInput: unknown): unknown {
    const offered = this.#access.hello.operations?.[name]
    if (this.#mustWait && isOrdered(offered)) return this.#afterMethods().invokePlugin(name, method, rawInput)
    // A read operation with its own `timeoutMs` may wait for long. So it is not tracked, because it would delay
    // `close`. And it uses the client, which repeats it at the next node.
    const isLongRead = offered?.effect === 'read' && offered.timeoutMs !== undefined
    const direct =
      offered?.isStream === false && !isLongRead && !hasCode(rawInput) ? this.#directStore() : undefined
    const input = offered?.isResumable === true ? this.#fromCurrentRevision(rawInput) : rawInput
    const result = (direct ?? this.#remoteStore())[INVOKE_PLUGIN](name, method, input)
    if (result instanceof OperationStream) return this.#common.trackStream(result)
    if (isLongRead) return result
    const call = result as Promise<unknown>
    const isClientWrite = direct === undefined && offered?.effect === 'write'
    return this.#common.trackCall(direct ? this.#counted(call) : call, isClientWrite)
  }

  [CALLER_KEY](): string {
    return callerKeyOf(this.#common, this.#defaults)
  }

  override [IS_BUILTIN_METHOD](name: string): boolean | undefined {
    return this.#common.parts.methods.isBuiltin(name)
  }

  override [INVOKE_METHOD](name: string, args: readonly unknown[]): Promise<unknown> | undefined {
    return this.#common.parts.methods.call(name, this, args)
  }

  /**
   * Adds `after` with the current revision to the input of a stream that is to begin now, if the node runs in this
   * thread. The stream is opened through the client, so a direct write that follows the call could reach the node
   * first. Without `after`, the stream would miss that write. If the node does not know that revision yet, the input
   * stays as it is, and the node fixes the beginning when it knows.
   */
  #fromCurrentRevision(input: unknown = {}): unknown {
    const after = this.#access.node?.[CONTROL].streamRevision
    const isInput = typeof input === 'object' && input !== null && !Array.isArray(input)
    return after !== undefined && isInput && beginsAtCall(input) ? { ...input, after } : input
  }
}

export class SharedHandle extends SharedStore implements Shared {
  readonly #common: SharedHandleState
  readonly #closed = Promise.withResolvers<Closed>()
  readonly #listeners: Listeners<HandleEvents>
  readonly #stopListening: () => void
  #closing: Promise<void> | undefined

  constructor(parts: HandleParts) {
    const common = new SharedHandleState(parts)
    super(common, NO_DEFAULTS)
    this.#common = common
    this.#listeners = nodeListeners(parts.access.log)
    const onRestart = (event: ConcordEvents['restart']): void => {
      parts.methods.restarting(event.error)
      this.#listeners.emit('restart', event)
    }
    let stopRestarts = parts.access.owned?.on('restart', onRestart)
    // With `shared`, each takeover brings a new node, which has its own listeners.
    const stopOwner = parts.access.onOwner((node) => {
      stopRestarts = node.on('restart', onRestart)
      this.#listeners.emitLater('owner', node)
    })
    this.#stopListening = () => {
      stopOwner()
      stopRestarts?.()
    }
    void parts.access.ended?.then((closed) => {
      if (closed.reason === 'closed') return
      common.abort(closed.error)
      this.#closed.resolve(closed)
    })
  }

  get isOwner(): boolean {
    return this.#common.parts.access.owned !== undefined && this.#common.closedClient === undefined
  }

  get closed(): Promise<Closed> {
    return this.#closed.promise
  }

  /**
   * Its methods throw an error with advice. `local` exists here for programs whose types do not show that the config
   * has `shared` or `thread`.
   */
  get local(): Concord['local'] {
    return refusedLocal(this.#common.parts.access.option)
  }

  plugin(): never {
    throw refusedPlugin(this.#common.parts.access.option)
  }

  async ready(options?: CallOptions): Promise<void> {
    const { client, parts } = this.#common
    const { deadlineMs, signal } = checkCall(rulesOf(client, parts.access.hello), {}, options, OPTIONS.call)
    await sendWithFailover(client, {
      head: { method: 'ready' },
      values: [],
      isWrite: false,
      deadlineMs,
      signal,
    })
  }

  on<E extends keyof HandleEvents>(event: E, fn: (event: HandleEvents[E]) => void): () => void {
    if ((event !== 'owner' && event !== 'restart') || typeof fn !== 'function') {
      const text = `db.on: found ${describe(event)} and ${describe(fn)}, expected "owner" or "restart", and a function. With ${this.#common.parts.access.option}: true, only the owner has the events of the node: db.on('owner', (node) => node.on(event, fn))`
      throw new ConcordError('INVALID_ARGUMENT', text)
    }
    if (this.#closing !== undefined) return () => undefined
    // Wrap `fn` anew for each registration, so that each registration can be removed alone. A new listener for `owner`
    // is also told of a node that this process runs already.
    const missed = event === 'owner' ? this.#common.parts.access.owned : undefined
    return this.#listeners.add(event, (payload) => fn(payload), missed as HandleEvents[E] | undefined)
  }

  close(): Promise<void> {
    if (this.#closing !== undefined) return this.#closing
    // Set `#closing` first, because `#close` aborts signals whose listeners may call `close` again. Releasing this handle
    // twice would close the node while another handle uses it.
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#closing = promise
    resolve(this.#close())
    return promise
  }

  async #close(): Promise<void> {
    this.#stopListening()
    this.#listeners.clear()
    const { access, release } = this.#common.parts
    // If the node of this process closes with the handle, `closed` passes on what that node could not finish.
    let ofNode: Closed | undefined
    const follow = ({ closed }: OwnedNode): void => void closed.then((closure) => (ofNode = closure))
    if (access.owned !== undefined) follow(access.owned)
    const stopFollowing = access.onOwner(follow)
    await release(this.#common.finish())
    stopFollowing()
    const { keptVote, unsaved } = ofNode ?? {}
    this.#closed.resolve({
      reason: 'closed',
      ...(keptVote !== undefined && { keptVote }),
      ...(unsaved !== undefined && { unsaved }),
    })
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}

/**
 * Returns `store` with the defaults applied. Returns undefined if this node refuses them, for example because it lacks
 * a plugin that they need. Calls then use the client, which reports that error for each call.
 */
function withDefaults(store: Kv, defaults: StoreDefaults): Kv | undefined {
  try {
    return Object.keys(defaults).length === 0 ? store : store.with(defaults)
  } catch {
    return undefined
  }
}

/**
 * Whether a field of the input is a function or a regular expression. The client refuses such an input. The owner
 * therefore passes it to the client too, or the call would work in only one of the processes.
 */
const hasCode = (input: unknown): boolean =>
  Object.values(Object(input) as object).some((value) => typeof value === 'function' || isRegExp(value))

export function refusedLocal(option: Elsewhere): Concord['local'] {
  const refuse = (): never => {
    throw outOfReach('db.local', option, 'db.mirror({ prefix }) gives synchronous reads in every process')
  }
  return { get: refuse, getEntry: refuse } as never
}

export function refusedPlugin(option: Elsewhere): ConcordError {
  const advice =
    option === 'shared'
      ? "use db.on('owner', (node) => node.plugin(name))"
      : "call the plugin's operations, which are methods of db, or its commands; a plugin of your own can use its service"
  return outOfReach('db.plugin()', option, advice)
}

function outOfReach(feature: string, option: Elsewhere, advice: string): ConcordError {
  const where = option === 'shared' ? 'may run in another process' : 'runs on another thread'
  const text = `${feature} is not available with ${option}: true, because the node ${where}: ${advice}`
  return new ConcordError('UNSUPPORTED', text)
}
