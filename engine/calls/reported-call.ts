/**
 * Reports a call of the store while its events have listeners: collects the data during the call, and emits the events at its
 * end. A single object, because one is created for every call.
 */
import type { Caller } from '../../core/api/hook-events.ts'
import type { Observer } from '../node/waiters.ts'
import type { CoreEvent } from '../../core/telemetry.ts'
import type { FollowedCall } from '../../core/tracing.ts'
import { type CallEvents, type CallRecord, callRecord, codeOf, revisionIn } from './call-events.ts'
import { type Call, type CopiedOptions, isExpiring } from './call-options.ts'
import type { StoreOperation } from './operation.ts'
import type { Consistency } from '../../core/api/types.ts'

/** The store on which the call was made. */
export interface CalledOn {
  readonly events: CallEvents
  readonly caller: Caller
  readonly consistency: Consistency
  /** See `within` in `call.finished`. */
  readonly within: string | undefined
  /** The caller of a call that was refused before it was admitted. */
  actorOf(operation: string, options: object | undefined): string | undefined
}

export class ReportedCall implements Observer {
  readonly record: CallRecord
  /** Monotonic time. */
  readonly startedMs: number
  /** A further observer, which also receives the outcome. */
  next: Observer | undefined
  readonly #operation: StoreOperation
  readonly #own: CoreEvent<object> | undefined
  readonly #store: CalledOn
  readonly #first: unknown
  /** Those of the caller, until they are checked and copied. */
  #options: object | undefined
  readonly #span: FollowedCall | undefined

  /** Reports the start of the call. */
  constructor(
    store: CalledOn,
    operation: StoreOperation,
    own: CoreEvent<object> | undefined,
    first: unknown,
    options: object | undefined,
    span: FollowedCall | undefined,
  ) {
    const called = operation.reportedAs?.(first as never) ?? operation
    this.record = callRecord(called, store.caller, store.within)
    this.record.keys = operation.keys?.(first as never)
    if (span !== undefined) this.record.trace = span.trace
    if (operation.target !== undefined) this.record.target = operation.target(first as never)
    this.#operation = operation
    this.#own = own
    this.#store = store
    // The specific event has the length of a list, which the caller may change before the call ends.
    this.#first = own?.isWanted === true && Array.isArray(first) ? first.slice() : first
    this.#options = options
    this.#span = span
    this.startedMs = store.events.start(this.record)
  }

  /** Records the options that the events report. */
  checked({ consistency, options }: Call): void {
    this.#options = options
    if (this.#operation.acceptsConsistency) this.record.consistency = consistency
    if (this.#operation.acceptsTtl) this.record.hasTtl = isExpiring(options.ttl)
  }

  done(result: unknown): void {
    // The user's value may have a field `revision`; transaction functions report the revision themselves.
    const isOfUser = this.#operation.result === 'value' || this.#operation.result === 'values'
    if (!isOfUser) this.record.revision = revisionIn(result)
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

  #ownEvent(error: unknown): object {
    const { durationMs } = this.record
    const given = Object(this.#options) as CopiedOptions // may be invalid, if the call is refused
    const consistency = given.consistency ?? this.#store.consistency
    const about = this.#operation.describe?.(this.#first as never, given, consistency, this.record)
    return error === undefined
      ? { ...about, result: 'ok', durationMs }
      : { ...about, result: 'error', code: codeOf(error), durationMs }
  }
}

/** Whether the arguments are invalid: such a call is refused before it is authorized. */
export const isInvalidCall = (error: unknown): boolean =>
  /^(?:INVALID_|VALUE_TOO_|BATCH_TOO_)/.test(codeOf(error) ?? '')
