/**
 * Keeps the application's `db` usable when the node behind it fails and is replaced. A node is one running instance of
 * the store. Some failures are cured by opening a new node in the same thread: PostgreSQL has lost log entries in a
 * failover, the node was removed from its cluster while it was away, or its cluster has ended. The last two apply when
 * a plugin manages the cluster's members.
 *
 * If the config allows such a restart, `open` returns a "handle" instead of the node itself. The handle has the methods
 * of a node, and passes each call to the current node. During a restart, calls wait in a bounded queue, and run when
 * the next node is there. `Restarter` (restarter.ts) does the closing and opening. Its `obstacle` is the error that
 * explains why no node takes calls, and is set only during a restart. Its `result` is set once no node will take calls
 * again.
 *
 * Things that the application keeps must outlive a node, so they belong to the handle: the stores that `db.with()`
 * returns, event listeners, and the methods that plugins add to `db`.
 */
import { firstBatchMs } from '../../../engine/helpers/first-batch.ts'
import type { LocalReads, Store, StoreDefaults } from '../../../engine/api/store.ts'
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
} from '../../../core/api/types.ts'
import type { Closed } from '../../../core/api/status.ts'
import { copyOptions } from '../../../core/codec/copy-argument.ts'
import { ConcordError } from '../../../core/errors.ts'
import { MethodRunner, methodsOfPlugins } from '../../../engine/plugin-host/client-methods.ts'
import type { OperationStream } from '../../../engine/plugin-host/operations/operation-stream.ts'
import { needsNewIncarnation, restartingError, stoppedError } from '../../../engine/node/state-errors.ts'
import type { Plugin, PluginName, ServiceOf } from '../../../engine/plugin.ts'
import { NO_DEFAULTS, OPTIONS, checkCall } from '../../../engine/calls/call-options.ts'
import { checkDefaults } from '../../../engine/calls/store-defaults.ts'
import { callerKeyOf } from '../../../engine/calls/caller-key.ts'
import {
  CALLER_KEY,
  CONTROL,
  INVOKE,
  INVOKE_METHOD,
  INVOKE_PLUGIN,
  IS_BUILTIN_METHOD,
  READ_HOOKS,
} from '../../../engine/calls/internal.ts'
import { get, getEntry, put } from '../../../engine/calls/key-operations.ts'
import type { Kv } from '../../../engine/calls/kv.ts'
import type { StoreOperation } from '../../../engine/calls/operation.ts'
import type { ReadHooks } from '../../../engine/calls/read-hooks-of.ts'
import { type PluginMethod, StoreMethods } from '../../../engine/calls/store-methods.ts'
import type { StreamInput } from '../../protocol/stream-position.ts'
import { DeferredStore, relayedEntries } from '../../waiting-calls/deferred-store.ts'
import { WaitingCalls } from '../../waiting-calls/waiting-calls.ts'
import type { ResolvedConfig } from '../../config/index.ts'
import { restartReasons } from '../../config/storage.ts'
import type { StartAct } from '../accept-loss.ts'
import type { Concord, ConcordEvents, NodeControl, OpenNode } from '../embedded-node.ts'
import { type OpenPorts, openResolved } from '../open.ts'
import { continuedStream } from './continued-stream.ts'
import { Restarter } from './restarter.ts'

const MAX_WAITING = 65_536

/** A node, or the handle of one that can start again. */
export type NodeHandle = Concord & Pick<OpenNode, typeof CONTROL>

/**
 * Opens a node in this thread. The node is wrapped in a handle only if the config allows restarts, because the handle
 * costs an extra promise for each call.
 */
export async function openNode(
  config: ResolvedConfig,
  act: StartAct,
  system: Partial<OpenPorts> = {},
): Promise<NodeHandle> {
  if (restartReasons(config).length === 0) return openResolved(config, system, act)
  return new RestartingHandle(new RestartingHandleState(await Restarter.open(config, act, system)))
}

/** What a handle has in common with the stores that `with` derives from it. */
class RestartingHandleState {
  readonly restarter: Restarter
  readonly methods: MethodRunner
  readonly waiting: WaitingCalls
  /**
   * For each store that `with` has derived from the handle, the matching store of the current node. The map is replaced
   * when the node changes. If each derived store had a field for this instead, a derived store that is no longer called
   * would keep a stopped node in memory.
   */
  stores = new WeakMap<RestartingStore, Kv>()
  /** The errors that have begun a restart. `rethrow` uses them to recognize a call that a restart has interrupted. */
  readonly #causes = new WeakSet<object>()

  constructor(restarter: Restarter) {
    const { definitions, shutdownMs, limits } = restarter.config
    const { clock, entropy } = restarter.system
    this.restarter = restarter
    this.methods = new MethodRunner(methodsOfPlugins(Object.values(definitions)), {
      clock,
      entropy,
      shutdownMs,
      logOf: (plugin) => restarter.log.child({ plugin }),
    })
    this.waiting = new WaitingCalls({
      clock,
      maxCalls: MAX_WAITING,
      maxBytes: limits.queueBytes,
      overloaded: (calls, bytes) => {
        const text = `the node is starting again, and ${calls} calls with ${bytes} bytes wait for it (limits.queueBytes)`
        return new ConcordError('OVERLOADED', text)
      },
      tooLate: () => restartingError(restarter.obstacle!),
    })
    restarter.onChange(() => this.#changed())
    this.#changed()
  }

  /** Follows the restarter's state. When a restart is over, successful or not, this releases the waiting calls. */
  #changed(): void {
    const { obstacle, result } = this.restarter
    this.stores = new WeakMap()
    if (obstacle !== undefined) {
      this.#causes.add(obstacle)
      return this.methods.restarting(obstacle)
    }
    if (result !== undefined) this.methods.abort(result.error)
    this.waiting.release()
  }

  /**
   * Rethrows the error of a call, but replaces a `STOPPED` that comes from a restart. `STOPPED` tells the caller to
   * give up, which is wrong while another node follows. The caller gets `NOT_READY` instead, or `CONNECTION_LOST` if
   * the call may have taken effect. If no node follows after all, a call that had no effect gets a new `STOPPED` with
   * the final reason: `close` was called, or a later node has failed or could not start.
   */
  readonly rethrow = (error: unknown): never => {
    if (!isStopped(error)) throw error
    // Find the node's failure. A plugin's operation wraps the error of its store call in a second `STOPPED`.
    const cause = (isStopped(error.cause) ? error.cause : error).cause as Error
    if (!this.#causes.has(cause)) throw error
    const { result } = this.restarter
    if (error.outcome === 'unknown' || result === undefined) throw restartingError(cause, error)
    if (result.error === undefined) throw new ConcordError('STOPPED', 'this node is closed or closing')
    throw stoppedError(result.error)
  }
}

const isStopped = (error: unknown): error is ConcordError =>
  ConcordError.is(error) && error.code === 'STOPPED'

/** A store that passes each call to the current node. It is the handle's base class, and what `with` returns. */
class RestartingStore extends StoreMethods {
  readonly #common: RestartingHandleState
  readonly #restarter: Restarter
  readonly #defaults: StoreDefaults
  #local: LocalReads | undefined
  #deferred: DeferredStore | undefined

  constructor(common: RestartingHandleState, defaults: StoreDefaults) {
    super()
    this.#common = common
    this.#restarter = common.restarter
    this.#defaults = defaults
  }

  /** The current node's store with this store's defaults. During a restart, it is still the stopped node's store. */
  get #store(): Kv {
    const { node } = this.#restarter
    if (this.#defaults === NO_DEFAULTS) return node
    const { stores } = this.#common
    let store = stores.get(this)
    if (store === undefined) stores.set(this, (store = node.with(this.#defaults)))
    return store
  }

  get #mustWait(): boolean {
    return this.#restarter.obstacle !== undefined
  }

  /** The store that takes calls during a restart. It queues each call, and later repeats the call on this store. */
  get #later(): DeferredStore {
    const defaults = this.#defaults
    return (this.#deferred ??= new DeferredStore({
      clock: this.#restarter.system.clock,
      defaults,
      knowsTimeout: true,
      check: (options, allowed) =>
        checkCall(this.#restarter.node[CONTROL].rules, defaults, options as object | undefined, allowed),
      wait: (deadline, args, run) => this.#common.waiting.add(deadline, args, run),
      store: () => this,
    }))
  }

  override with(defaults: StoreDefaults): Store {
    const { rules } = this.#restarter.node[CONTROL]
    return new RestartingStore(this.#common, checkDefaults(rules, this.#defaults, defaults))
  }

  get local(): LocalReads {
    const read =
      (method: keyof LocalReads) =>
      (...args: [Key]) => {
        try {
          return this.#store.local[method](...args)
        } catch (error) {
          return this.#common.rethrow(error)
        }
      }
    return (this.#local ??= { get: read('get'), getEntry: read('getEntry') } as LocalReads)
  }

  override get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined> {
    if (this.#mustWait) return this.#later.invoke(get, [key, options]) as never
    return this.#read(this.#store.get<T>(key, options), options)
  }

  override getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined> {
    if (this.#mustWait) return this.#later.invoke(getEntry, [key, options]) as never
    return this.#read(this.#store.getEntry<T>(key, options), options)
  }

  /**
   * Adds `rethrow` to a read. While the node runs, an `eventual` read without `minRevision` is left as it is. Such a
   * read is normally answered from memory at once, and the extra promise would slow it noticeably.
   */
  #read<R>(result: Promise<R>, options: ReadOptions | undefined): Promise<R> {
    const consistency =
      options?.consistency ?? this.#defaults.consistency ?? this.#restarter.config.reads.consistency
    const isSettled =
      consistency === 'eventual' && options?.minRevision === undefined && this.#restarter.result === undefined
    return isSettled ? result : result.catch(this.#common.rethrow)
  }

  override put(key: Key, value: Value, options?: PutOptions): Promise<PutResult> {
    if (this.#mustWait) return this.#later.invoke(put, [key, value, options]) as never
    return this.#store.put(key, value, options).catch(this.#common.rethrow)
  }

  override [INVOKE](
    operation: StoreOperation,
    first?: unknown,
    second?: unknown,
    third?: unknown,
  ): Promise<unknown> {
    if (this.#mustWait) return this.#later.invoke(operation, [first, second, third])
    return this.#store[INVOKE](operation, first, second, third).catch(this.#common.rethrow)
  }

  override entries<T = unknown>(options?: EntriesOptions): Entries<T> {
    const copy = copyOptions(options)
    const open = (): Entries<T> => (this.#mustWait ? this.#later : this.#store).entries<T>(copy)
    return relayedEntries(open, this.#common.rethrow)
  }

  /**
   * Calls an operation of a plugin. A stream, such as a watch, normally ends with its node's error, because the next
   * node may have a different history of writes. The exception is a node that was removed from its cluster and joins it
   * again. The history is then the same, so `continuedStream` resumes a resumable stream on the next node.
   */
  override [INVOKE_PLUGIN](name: string, method: PluginMethod, rawInput: unknown): unknown {
    const result = this.#invokePlugin(name, method, rawInput)
    if (!method.isStream || this.#restarter.config.membershipPlugin === undefined) return result
    const control = this.#restarter.node[CONTROL]
    if (!control.isResumable(name)) return result
    return continuedStream({
      clock: this.#restarter.system.clock,
      first: result as OperationStream,
      input: Object(copyOptions(rawInput)) as StreamInput,
      calledAt: this.#mustWait ? undefined : control.streamRevision,
      timeoutMs: firstBatchMs(name, rawInput, this.#defaults),
      open: (input) => this.#invokePlugin(name, method, input) as OperationStream,
    })
  }

  #invokePlugin(name: string, method: PluginMethod, input: unknown): unknown {
    if (this.#mustWait) return this.#later.invokePlugin(name, method, input)
    const result = this.#store[INVOKE_PLUGIN](name, method, input)
    return result instanceof Promise ? result.catch(this.#common.rethrow) : result
  }

  override [IS_BUILTIN_METHOD](name: string): boolean | undefined {
    return this.#common.methods.isBuiltin(name)
  }

  override [INVOKE_METHOD](name: string, args: readonly unknown[]): Promise<unknown> | undefined {
    return this.#common.methods.call(name, this, args)
  }

  [READ_HOOKS](): ReadHooks {
    return (stored) => this.#store[READ_HOOKS]()(stored)
  }

  [CALLER_KEY](): string {
    return callerKeyOf(this.#common, this.#defaults)
  }
}

/** The `db` of the application: a store, plus the methods that concern the node itself, such as `close`. */
class RestartingHandle extends RestartingStore implements NodeHandle {
  readonly #common: RestartingHandleState
  readonly #services = new Map<unknown, object>()

  constructor(common: RestartingHandleState) {
    super(common, NO_DEFAULTS)
    this.#common = common
  }

  get closed(): Promise<Closed> {
    return this.#common.restarter.closed
  }

  get [CONTROL](): NodeControl {
    return this.#common.restarter.node[CONTROL]
  }

  async ready(options?: CallOptions): Promise<void> {
    const { restarter, waiting, rethrow } = this.#common
    const copy = copyOptions(options)
    const call = checkCall(this[CONTROL].rules, NO_DEFAULTS, copy, OPTIONS.call)
    if (restarter.obstacle === undefined) {
      try {
        return await restarter.node.ready(copy)
      } catch (error) {
        // A node that starts from its old data directory may learn just after `open` that it was removed, or that its
        // cluster has ended. The application is then waiting here. In that case, go on to wait for the next node.
        if (!isStopped(error) || !needsNewIncarnation(restarter.obstacle)) return rethrow(error)
      }
    }
    const leftMs = (): number =>
      Math.max(1, Math.ceil(call.deadlineMs - restarter.system.clock.monotonicMs()))
    return waiting.add(call, undefined, () => this.ready({ ...copy, timeoutMs: leftMs() }))
  }

  /**
   * Returns a plugin's service, the object that the plugin offers to the application. A built-in plugin's service is
   * wrapped in a proxy that follows restarts. The service of a plugin from the config's `use` is returned as it is, so
   * that it keeps its identity. That plugin's `setup` runs for each node, so the plugin knows of restarts itself.
   */
  plugin<R extends PluginName | Plugin>(ref: R): ServiceOf<R> {
    const { restarter } = this.#common
    const service = restarter.node.plugin(ref)
    const name = typeof ref === 'string' ? ref : ref.name
    if (typeof service !== 'object' || service === null || restarter.config.use.includes(name)) return service
    if (!this.#services.has(name)) this.#services.set(name, followService(this.#common, name))
    return this.#services.get(name) as ServiceOf<R>
  }

  on<E extends keyof ConcordEvents>(event: E, fn: (event: ConcordEvents[E]) => void): () => void {
    return this.#common.restarter.on(event, fn)
  }

  close(): Promise<void> {
    return this.#common.restarter.close(this.#common.methods)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}

/**
 * Returns a proxy that forwards to the service of the plugin `name` on the current node. A caller can keep the proxy,
 * or a function taken from it, across restarts.
 */
function followService({ restarter, rethrow }: RestartingHandleState, name: string): object {
  const service = (): Record<PropertyKey, unknown> => restarter.node.plugin(name as never)
  const functions = new Map<PropertyKey, unknown>()
  const read = (key: PropertyKey): unknown => {
    if (typeof service()[key] !== 'function' || key in Object.prototype) return service()[key]
    if (!functions.has(key)) {
      const call = (...args: unknown[]): unknown => {
        const result: unknown = Reflect.apply(service()[key] as never, service(), args)
        return result instanceof Promise ? result.catch(rethrow) : result
      }
      functions.set(key, call)
    }
    return functions.get(key)
  }
  return new Proxy(
    {},
    {
      get: (_, key) => read(key),
      has: (_, key) => key in service(),
      ownKeys: () => Reflect.ownKeys(service()),
      getOwnPropertyDescriptor(_, key) {
        const descriptor = Reflect.getOwnPropertyDescriptor(service(), key)
        return (
          descriptor && { value: read(key), enumerable: descriptor.enumerable === true, configurable: true }
        )
      },
    },
  )
}
