/**
 * Reports one of the store's own calls, such as a `put`, to event listeners and to the tracer. The store creates a
 * `ReportedCall` only if a listener or the tracer wants the call.
 *
 * The constructor emits `call.started`. While the call runs, details are collected in `record`, which becomes the data
 * of `call.finished`. The object is also the call's `Observer`, which means that it is told the outcome through `done`
 * or `failed`. It then emits the operation's specific event, such as `api.put`. After `done`, `call.finished` waits for
 * `flush`, so that all writes of one log entry are reported together.
 *
 * All of this is one object without closures, because it is allocated for each reported call.
 */
import type { Caller } from '../../../core/api/hook-events.ts'
import type { Observer } from '../../node/waiters.ts'
import type { CoreEvent } from '../../../core/telemetry.ts'
import type { FollowedCall } from '../../../core/tracing.ts'
import { type CallEvents, codeOf } from './call-events.ts'
import { type CallRecord, callRecord, recordChanges, revisionIn } from '../options/call-record.ts'
import type { Call, CopiedOptions } from '../options/call-options.ts'
import { isExpiring } from '../options/ttl.ts'
import type { StoreOperation } from './store-operation.ts'
import type { Consistency } from '../../../core/api/types.ts'

/** The store on which the call was made. */
export interface CalledOn {
  readonly events: CallEvents
  readonly caller: Caller
  readonly consistency: Consistency
  /** The name of the plugin's operation that makes calls on this store on behalf of its own caller, if any. */
  readonly within: string | undefined
  /** Finds out who made a call that failed before it was authorized. Normally the authorization records that. */
  actorOf(operation: string, options: object | undefined): string | undefined
}

export class ReportedCall implements Observer {
  readonly record: CallRecord
  /** Monotonic time. */
  readonly startedMs: number
  /** A further observer, which also receives the outcome. */
  next: Observer | undefined
  readonly #operation: StoreOperation
  /** The operation's specific event, if it has one. */
  readonly #own: CoreEvent<object> | undefined
  readonly #store: CalledOn
  /** The first argument of the call, such as a key or a list of keys. */
  readonly #first: unknown
  /** The call's options. At first this is the caller's own object. `checked` replaces it with the validated copy. */
  #options: object | undefined
  readonly #span: FollowedCall | undefined

  /** Reports the start of the call. */
  constructor(
    store: CalledOn,
    operation: StoreOperation,
    operationEvent: CoreEvent<object> | undefined,
    first: unknown,
    options: object | undefined,
    span: FollowedCall | undefined,
  ) {
    const called = operation.reportedAs?.(first) ?? operation
    this.record = callRecord(called, store.caller, store.within)
    this.record.keys = operation.keys?.(first)
    if (span !== undefined) this.record.trace = span.trace
    if (operation.target !== undefined) this.record.target = operation.target(first as never)
    this.#operation = operation
    this.#own = operationEvent
    this.#store = store
    // Copy a list, because the specific event reports its length, and the caller may change it before the call ends.
    this.#first = operationEvent?.isWanted === true && Array.isArray(first) ? first.slice() : first
    this.#options = options
    this.#span = span
    this.startedMs = store.events.start(this.record)
  }

  /** Called once the options are validated. Records those that the events report. */
  checked({ consistency, options }: Call): void {
    this.#options = options
    if (this.#operation.acceptsConsistency) this.record.consistency = consistency
    if (this.#operation.acceptsTtl) this.record.hasTtl = isExpiring(options.ttl)
  }

  done(result: unknown): void {
    // Take the revision from the result, unless the result is a value of the application, in which a field `revision`
    // could mean anything. That includes the result of a transaction function, whose revision is recorded elsewhere.
    const isOfUser = this.#operation.result === 'value' || this.#operation.result === 'values'
    if (!isOfUser) this.record.revision = revisionIn(result)
    const { keys } = this.record
    if (!isOfUser && Array.isArray(keys) && Array.isArray(result)) recordChanges(this.record, keys, result)
    this.next?.done(result)
    this.#end(undefined)
  }

  failed(error: unknown): void {
    const { record } = this
    if (isInvalidCall(error)) record.actor ??= this.#store.actorOf(record.operation, this.#options)
    record.revision = undefined
    this.next?.failed(error)
    this.#end(error)
    this.flush()
  }

  flush(): void {
    this.#store.events.flush()
  }

  #end(error: unknown): void {
    this.#store.events.end(this.record, this.startedMs, error, this.#span)
    if (this.#own?.isWanted === true) this.#own.emit(this.#ownEvent(error))
  }

  /**
   * Builds the data of the specific event: the fields from the operation's `describe`, the outcome and the duration.
   */
  #ownEvent(error: unknown): object {
    const { durationMs } = this.record
    const options = Object(this.#options) as CopiedOptions // may be invalid, if the call is refused
    const consistency = options.consistency ?? this.#store.consistency
    const about = this.#operation.describe?.(this.#first as never, options, consistency, this.record)
    return error === undefined
      ? { ...about, result: 'ok', durationMs }
      : { ...about, result: 'error', code: codeOf(error), durationMs }
  }
}

/** Whether the error means that the call's arguments are invalid. Such a call is refused before it is authorized. */
export const isInvalidCall = (error: unknown): boolean =>
  /^(?:INVALID_|VALUE_TOO_|BATCH_TOO_)/.test(codeOf(error) ?? '')
