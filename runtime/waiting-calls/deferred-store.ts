/**
 * Takes the calls of a store that has no node at the moment. A call copies its arguments, waits, and is then made with the time
 * that it has left.
 */
import { firstBatchMs } from '../../engine/helpers/first-batch.ts'
import type { StoreDefaults } from '../../engine/api/store.ts'
import type { CallOptions, Entries, EntriesOptions, Entry } from '../../core/api/types.ts'
import type { Clock, Deadline } from '../../core/base/time.ts'
import { copyArgument, copyOptions } from '../../core/codec/copy-argument.ts'
import { OperationStream } from '../../engine/plugin-host/operations/operation-stream.ts'
import { type Call, OPTIONS } from '../../engine/calls/call-options.ts'
import { INVOKE, INVOKE_PLUGIN } from '../../engine/calls/internal.ts'
import type { StoreOperation } from '../../engine/calls/operation.ts'
import { ViewEntries } from '../../engine/calls/scan/view-revision.ts'
import type { PluginMethod, StoreMethods } from '../../engine/calls/store-methods.ts'

export interface Deferral {
  readonly clock: Clock
  readonly defaults: StoreDefaults
  /** Whether `check` has the node's default timeout. If not, a call without a timeout gets all of it after the wait. */
  readonly knowsTimeout: boolean
  readonly check: (options: unknown, allowed: ReadonlySet<string>) => Call
  /** Like `WaitingCalls.add`. */
  readonly wait: <R>(deadline: Deadline, held: unknown, run: () => R) => Promise<Awaited<R>>
  /** The store that takes a call after its wait. */
  readonly store: () => InstanceType<typeof StoreMethods>
}

export class DeferredStore {
  readonly #deferral: Deferral

  constructor(deferral: Deferral) {
    this.#deferral = deferral
  }

  async invoke(operation: StoreOperation, given: readonly unknown[]): Promise<unknown> {
    const { check, wait, store, knowsTimeout } = this.#deferral
    const params = given.slice(0, operation.arity).map(copyArgument)
    const options = copyOptions(given[operation.arity])
    const call = check(options, operation.options)
    const isTimed = knowsTimeout || this.#hasTimeout(call)
    return await wait(call, params, () =>
      store()[INVOKE](operation, ...params, isTimed ? this.#withTimeLeft(options, call) : options),
    )
  }

  entries<T>(options: EntriesOptions | undefined): Entries<T> {
    const { check, wait, store } = this.#deferral
    const copy = copyOptions(options)
    return relayedEntries(() => wait(check(copy, OPTIONS.entries), copy, () => store().entries<T>(copy)))
  }

  invokePlugin(name: string, method: PluginMethod, given: unknown): unknown {
    const invoke = (input: unknown): unknown => this.#deferral.store()[INVOKE_PLUGIN](name, method, input)
    const input = copyOptions(given)
    return method.isStream ? this.#stream(name, input, invoke) : this.#result(input, invoke)
  }

  #hasTimeout({ options }: Call): boolean {
    return (options.timeoutMs ?? this.#deferral.defaults.timeoutMs) !== undefined
  }

  #withTimeLeft(options: unknown, { deadlineMs }: Call): object {
    const timeoutMs = Math.max(1, Math.ceil(deadlineMs - this.#deferral.clock.monotonicMs()))
    return { ...(options as object | undefined), timeoutMs }
  }

  /** The other fields are input, which only the node can check. */
  #callOf(input: unknown): Call {
    const { timeoutMs, signal } = Object(input) as CallOptions
    return this.#deferral.check({ ...(timeoutMs !== undefined && { timeoutMs }), signal }, OPTIONS.call)
  }

  /** A call without a timeout of its own gets the whole default of its operation, which may be a day. */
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
   * Waits from the call on, so that a watch begins before the writes that follow it. The stream then gets its whole timeout,
   * which also limits each later page and each attempt to resume it.
   */
  #stream(name: string, input: unknown, invoke: (input: unknown) => unknown): OperationStream {
    const { clock, wait, defaults } = this.#deferral
    const ended = new AbortController()
    const stream: OperationStream = new OperationStream(
      async () => {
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
    // The first `next` reports the error, if it is called.
    opening.catch(() => undefined)
    return stream
  }
}

/**
 * The entries that `open` returns. Like those of a node, they begin with the first `next`.
 *
 * @param rethrow converts their errors.
 */
export function relayedEntries<T>(
  open: () => Entries<T> | Promise<Entries<T>>,
  rethrow?: (error: unknown) => never,
): Entries<T> {
  return new ViewEntries<T>(async function* (view): AsyncGenerator<Entry<T>, undefined, undefined> {
    try {
      const opening = open()
      const entries = opening instanceof Promise ? await opening : opening
      for await (const entry of entries) {
        view.revision = entries.revision
        yield entry
      }
      view.revision = entries.revision
      return undefined
    } catch (error) {
      rethrow?.(error)
      throw error
    }
  })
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
