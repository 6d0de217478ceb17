/**
 * Accepts the calls of a store that cannot run them yet, and makes them later. For example, the node is restarting, or
 * a client is not connected. It has the same entry points as the real store, so a store in front of both only has to
 * choose a `Route` for each call.
 *
 * Each call goes through three steps. Its arguments are copied, because the caller may change them meanwhile. It then
 * waits. Finally it is made on the real store, normally with the time that it has left. If a `put` has a timeout of
 * five seconds and has waited for two, it gets three. Streams and `entries` keep their whole timeout.
 *
 * This file does not know what the calls wait for. The store that uses it supplies that in a `Deferral`.
 */
import { firstBatchMs } from '../../engine/helpers/first-batch.ts'
import type { StoreDefaults } from '../../engine/api/store.ts'
import type { CallOptions, Entries, EntriesOptions } from '../../core/api/types.ts'
import type { Clock, Deadline } from '../../core/base/time.ts'
import { copyArgument, copyOptions } from '../../core/codec/copy-argument.ts'
import { OperationStream } from '../../engine/plugin-host/operations/operation-stream.ts'
import { type Call, OPTIONS } from '../../engine/calls/options/call-options.ts'
import { INVOKE, INVOKE_PLUGIN } from '../../engine/calls/store/internal.ts'
import type { StoreOperation } from '../../engine/calls/store/store-operation.ts'
import { relayedEntries } from '../../engine/calls/read/view-revision.ts'
import type { StoreMethods } from '../../engine/calls/store/store-methods.ts'
import type { PluginMethod } from '../../engine/calls/options/option-names.ts'

/** Where a call goes: to a real store, or to a `DeferredStore`. */
export type Route = Pick<InstanceType<typeof StoreMethods>, typeof INVOKE | typeof INVOKE_PLUGIN | 'entries'>

interface Deferral {
  readonly clock: Clock
  /** The default options of the store on which the calls are made. */
  readonly defaults: StoreDefaults
  /**
   * Whether `check` knows the node's default timeout. False for a client that has not connected yet. In that case, the
   * wait is not deducted from the timeout of a call that relies on the default.
   */
  readonly knowsTimeout: boolean
  /**
   * Validates a call's options. `allowed` lists the valid names. The result includes the call's deadline and signal.
   */
  readonly check: (options: unknown, allowed: ReadonlySet<string>) => Call
  /**
   * Calls `run` when the wait is over, and settles as `run` does. Rejects if the deadline passes or its signal aborts
   * first. `args` is the arguments that stay in memory meanwhile, so that their size can be limited.
   */
  readonly wait: <R>(deadline: Deadline, args: unknown, run: () => R) => Promise<Awaited<R>>
  /** The store that takes a call after its wait. */
  readonly store: () => Route
}

export class DeferredStore implements Route {
  readonly #deferral: Deferral

  constructor(deferral: Deferral) {
    this.#deferral = deferral
  }

  /** Defers a built-in call, such as `put`. `args` holds `operation.arity` arguments, followed by the options. */
  async [INVOKE](operation: StoreOperation, ...args: unknown[]): Promise<unknown> {
    const { check, wait, store, knowsTimeout } = this.#deferral
    const params = args.slice(0, operation.arity).map(copyArgument)
    const options = copyOptions(args[operation.arity])
    const call = check(options, operation.options)
    const isTimed = knowsTimeout || this.#hasTimeout(call)
    return await wait(call, params, () =>
      store()[INVOKE](operation, ...params, isTimed ? this.#withTimeLeft(options, call) : options),
    )
  }

  /** Defers `db.entries`. The wait begins only when the caller asks for the first entry. */
  entries<T>(options?: EntriesOptions): Entries<T> {
    const { check, wait, store } = this.#deferral
    const copy = copyOptions(options)
    return relayedEntries(() => wait(check(copy, OPTIONS.entries), copy, () => store().entries<T>(copy)))
  }

  /** Defers an operation that a plugin adds to the store. Its one argument holds both its input and its options. */
  [INVOKE_PLUGIN](name: string, method: PluginMethod, rawInput: unknown): unknown {
    const invoke = (input: unknown): unknown => this.#deferral.store()[INVOKE_PLUGIN](name, method, input)
    const input = copyOptions(rawInput)
    return method.isStream ? this.#stream(name, input, invoke) : this.#result(input, invoke)
  }

  /** Whether the caller has chosen a timeout, for this call or as a default of the store. */
  #hasTimeout({ options }: Call): boolean {
    return (options.timeoutMs ?? this.#deferral.defaults.timeoutMs) !== undefined
  }

  #withTimeLeft(options: unknown, { deadlineMs }: Call): object {
    const timeoutMs = Math.max(1, Math.ceil(deadlineMs - this.#deferral.clock.monotonicMs()))
    return { ...(options as object | undefined), timeoutMs }
  }

  /**
   * Finds the deadline and the signal of a plugin's call. Checks only `timeoutMs` and `signal`, because the other
   * fields are the operation's input, which only the node can check.
   */
  #callOf(input: unknown): Call {
    const { timeoutMs, signal } = Object(input) as CallOptions
    return this.#deferral.check({ ...(timeoutMs !== undefined && { timeoutMs }), signal }, OPTIONS.call)
  }

  /**
   * Defers a plugin's operation that returns a promise. If the caller has chosen no timeout, none is added. The call
   * then gets the whole default timeout of its operation, which may be as long as a day.
   */
  async #result(input: unknown, invoke: (input: unknown) => unknown): Promise<unknown> {
    const call = this.#callOf(input)
    const isObject =
      input === undefined || (typeof input === 'object' && input !== null && !Array.isArray(input))
    const isTimed = isObject && this.#hasTimeout(call)
    return await this.#deferral.wait(call, input, () =>
      invoke(isTimed ? this.#withTimeLeft(input, call) : input),
    )
  }

  /**
   * Defers a plugin's operation that returns a stream, such as `watch`. Returns an outer stream at once, which passes
   * on the records of the real stream after the wait.
   *
   * The wait begins now, and not with the first `next`, so that a watch is opened before the writes that are called
   * after it. The real stream gets the whole timeout, not what is left of it, because the same timeout also limits each
   * later page and each attempt to resume the stream.
   */
  #stream(name: string, input: unknown, invoke: (input: unknown) => unknown): OperationStream {
    const { clock, wait, defaults } = this.#deferral
    // Aborts when the outer stream ends, and so cancels a wait that is still in progress.
    const ended = new AbortController()
    const stream: OperationStream = new OperationStream(
      async () => {
        // For a watch that begins with a snapshot, the caller's timeout also limits the time until the first batch.
        stream.limitFirstBatch(firstBatchMs(name, input, defaults))
        const records = await opening
        return { source: async () => sourceOf(records.unref()) }
      },
      () => ended.abort(),
      clock,
    )
    const open = async (): Promise<OperationStream> => {
      const { deadlineMs, signal } = this.#callOf(input)
      stream.endWith(signal)
      return await wait({ deadlineMs, signal: ended.signal }, input, () => invoke(input) as OperationStream)
    }
    const opening = open()
    // Avoid an unhandled rejection if nobody reads the stream. A reader gets the error from its first `next`.
    opening.catch(() => undefined)
    return stream
  }
}

/** Makes the real stream a source for the outer stream, which expects `revision` under the name `viewRevision`. */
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
