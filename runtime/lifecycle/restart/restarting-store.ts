/**
 * A store that passes each call to the current node, although that node may be replaced. During a restart, calls wait in
 * a bounded queue, and run when the next node is there. It is the base class of the application's `db`
 * (restarting-handle.ts), and what `db.with()` returns.
 *
 * `StoreMethods` supplies the public methods, and turns each call into `[INVOKE]` for a built-in operation, or into
 * `[INVOKE_PLUGIN]` for an operation of a plugin. These have symbols as names, so that no plugin's name can clash.
 */
import { firstBatchMs } from '../../../engine/helpers/first-batch.ts'
import type { LocalReads, Store, StoreDefaults } from '../../../engine/api/store.ts'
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
import { OperationStream } from '../../../engine/plugin-host/operations/operation-stream.ts'
import { checkCall } from '../../../engine/calls/options/call-options.ts'
import { checkDefaults } from '../../../engine/calls/options/store-defaults.ts'
import { callerKeyOf } from '../../../engine/calls/store/caller-key.ts'
import {
  CALLER_KEY,
  CONTROL,
  INVOKE,
  INVOKE_PLUGIN,
  READ_HOOKS,
} from '../../../engine/calls/store/internal.ts'
import { relayedEntries } from '../../../engine/calls/read/view-revision.ts'
import type { Kv } from '../../../engine/calls/store/kv.ts'
import type { StoreOperation } from '../../../engine/calls/store/store-operation.ts'
import type { ReadHooks } from '../../../engine/calls/store/read-hooks-of.ts'
import { StoreMethods } from '../../../engine/calls/store/store-methods.ts'
import type { PluginMethod } from '../../../engine/calls/options/option-names.ts'
import type { StreamInput } from '../../protocol/stream-position.ts'
import { DeferredStore, type Route } from '../../waiting-calls/deferred-store.ts'
import type { NodeControl } from '../node-control.ts'
import { continuedStream } from './continued-stream.ts'
import type { RestartingHandleState } from './handle-state.ts'

export class RestartingStore extends StoreMethods {
  readonly #state: RestartingHandleState
  readonly #defaults: StoreDefaults
  #local: LocalReads | undefined
  #deferred: DeferredStore | undefined

  constructor(state: RestartingHandleState, defaults: StoreDefaults) {
    super(state.methods)
    this.#state = state
    this.#defaults = defaults
  }

  /** The internal interface of the current node. During a restart, it is that of the stopped node. */
  get #control(): NodeControl {
    return this.#state.restarter.node[CONTROL]
  }

  get #nodeStore(): Kv {
    return this.#state.nodeStoreFor(this, this.#defaults)
  }

  /**
   * A call waits during a restart, and otherwise goes to the node. Pass its error through `rethrow`, which corrects the
   * error of a call that a restart interrupts.
   */
  get #route(): Route {
    return this.#state.isRestarting ? this.#waitingStore() : this.#nodeStore
  }

  override [INVOKE](
    operation: StoreOperation,
    first?: unknown,
    second?: unknown,
    third?: unknown,
  ): Promise<unknown> {
    return this.#route[INVOKE](operation, first, second, third).catch(this.#state.rethrow)
  }

  #invokePlugin(name: string, method: PluginMethod, input: unknown): unknown {
    const result = this.#route[INVOKE_PLUGIN](name, method, input)
    if (this.#state.isRestarting && result instanceof OperationStream && this.#control.isResumable(name))
      result.endQuietlyOnClose(() => this.#state.restarter.result?.reason === 'closed')
    return result instanceof Promise ? result.catch(this.#state.rethrow) : result
  }

  /**
   * Takes the calls during a restart. It queues each call, and then repeats the call on this store, which looks again
   * whether a node is there.
   */
  #waitingStore(): DeferredStore {
    const defaults = this.#defaults
    this.#deferred ??= new DeferredStore({
      clock: this.#state.restarter.system.clock,
      defaults,
      knowsTimeout: true,
      check: (options, allowed) =>
        checkCall(this.#control.rules, defaults, options as object | undefined, allowed),
      wait: (deadline, args, run) => this.#state.waiting.add(deadline, args, run),
      store: () => this,
    })
    return this.#deferred
  }

  override with(defaults: StoreDefaults): Store {
    return new RestartingStore(this.#state, checkDefaults(this.#control.rules, this.#defaults, defaults))
  }

  get local(): LocalReads {
    this.#local ??= {
      get: (...args) => this.#readLocal('get', args),
      getEntry: (...args) => this.#readLocal('getEntry', args),
    }
    return this.#local
  }

  #readLocal<R>(method: keyof LocalReads, args: [Key]): R {
    try {
      return this.#nodeStore.local[method](...args) as R
    } catch (error) {
      return this.#state.rethrow(error)
    }
  }

  // `get`, `getEntry` and `put` are shortcuts for speed. During a restart, `super` leads to `[INVOKE]`.

  override get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined> {
    if (this.#state.isRestarting) return super.get<T>(key, options)
    const read = this.#nodeStore.get<T>(key, options)
    return this.#isAnsweredAtOnce(options) ? read : read.catch(this.#state.rethrow)
  }

  override getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined> {
    if (this.#state.isRestarting) return super.getEntry<T>(key, options)
    const read = this.#nodeStore.getEntry<T>(key, options)
    return this.#isAnsweredAtOnce(options) ? read : read.catch(this.#state.rethrow)
  }

  override put(key: Key, value: Value, options?: PutOptions): Promise<PutResult> {
    if (this.#state.isRestarting) return super.put(key, value, options)
    return this.#nodeStore.put(key, value, options).catch(this.#state.rethrow)
  }

  /**
   * While the node runs, an `eventual` read without `minRevision` is normally answered from memory at once. Such a read
   * gets no `catch`, because the extra promise would slow it noticeably.
   */
  #isAnsweredAtOnce(options: ReadOptions | undefined): boolean {
    const { config, state } = this.#state.restarter
    const consistency = options?.consistency ?? this.#defaults.consistency ?? config.reads.consistency
    return consistency === 'eventual' && options?.minRevision === undefined && state.name !== 'ended'
  }

  override entries<T = unknown>(options?: EntriesOptions): Entries<T> {
    const copy = copyOptions(options)
    return relayedEntries(() => this.#route.entries<T>(copy), this.#state.rethrow)
  }

  /**
   * Calls an operation of a plugin. A stream, such as a watch, normally ends with its node's error, because the next
   * node may have a different history of writes. The exception is a node that was removed from its cluster and joins it
   * again. The history is then the same, so `continuedStream` resumes a resumable stream on the next node.
   */
  override [INVOKE_PLUGIN](name: string, method: PluginMethod, rawInput: unknown): unknown {
    const result = this.#invokePlugin(name, method, rawInput)
    if (!method.isStream || this.#state.restarter.config.membershipPlugin === undefined) return result
    if (!this.#control.isResumable(name)) return result
    return continuedStream({
      clock: this.#state.restarter.system.clock,
      first: result as OperationStream,
      input: Object(copyOptions(rawInput)) as StreamInput,
      calledAt: this.#state.isRestarting ? undefined : this.#control.streamRevision,
      timeoutMs: firstBatchMs(name, rawInput, this.#defaults),
      open: (input) => this.#invokePlugin(name, method, input) as OperationStream,
    })
  }

  [READ_HOOKS](): ReadHooks {
    return (stored) => this.#nodeStore[READ_HOOKS]()(stored)
  }

  [CALLER_KEY](): string {
    return callerKeyOf(this.#state, this.#defaults)
  }
}
