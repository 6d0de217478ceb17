/**
 * Emits the events by which listeners, such as metrics or an audit log, follow the calls that are made on this node.
 *
 * A call emits `call.started` and `call.finished`, even if it is refused. Most of the store's own calls also have a
 * specific event, such as `api.put`, and a stream has `call.opened`. No event contains a stored value.
 *
 * The code that runs a call creates a `CallRecord`, the data of `call.finished`, and fills it in as the call proceeds.
 * It then uses `CallEvents` in one of two ways:
 *
 * - Calls such as `put` use `start`, `end` and `flush` (see reported-call.ts). `flush` is a separate step, so that the
 *   many writes of one log entry can be reported together.
 * - Streams and the operations of plugins use `begin`, which takes care of all three steps.
 *
 * Reporting must cost almost nothing when nobody listens. So the store first calls `isWanted` and `startSpan`, which
 * are cheap, and creates no record if there is neither a listener nor a tracer.
 */
import { AbortError, ConcordError, type ErrorCode, type Outcome } from '../../../core/errors.ts'
import type { Caller } from '../../../core/api/hook-events.ts'
import type { CoreEvent, Telemetry, TelemetryEvents } from '../../../core/telemetry.ts'
import type { FollowedCall } from '../../../core/tracing.ts'
import type { HoldAnswer } from './held-answers.ts'
import type { CallRecord } from '../options/call-record.ts'

type Finished = TelemetryEvents['call.finished']

export type ApiEvent = Extract<keyof TelemetryEvents, `api.${string}`>

/** A call whose start has been reported. */
export interface BegunCall {
  /** Runs `work` as part of this call: what it does belongs to the trace of the call. */
  readonly run: <R>(work: () => R) => R
  /** For a stream: its first record is available. */
  readonly opened: () => void
  /**
   * Reports the end of the call.
   *
   * @param ending its error or result. A write adds its `revision`, and a stream the number of `records` that were
   *   read.
   */
  readonly ended: (
    ending: Partial<Pick<Finished, 'revision' | 'records'>> & {
      readonly error?: unknown
      readonly result?: unknown
    },
  ) => void
  /**
   * Delays the result until the functions that plugins have registered with `Context.holdAnswers` have finished. It is
   * for a subcommand, an HTTP route or a service's method that may write.
   */
  readonly hold?: HoldAnswer | undefined
}

export class CallEvents {
  /** Monotonic time. */
  readonly nowMs: () => number
  readonly #telemetry: Telemetry
  readonly #started: CoreEvent<TelemetryEvents['call.started']>
  readonly #finished: CoreEvent<Finished>
  /** Emitted when the first record of a stream is available. */
  readonly opened: CoreEvent<TelemetryEvents['call.opened']>
  /** The specific events that `own` has looked up so far. */
  readonly #own = new Map<ApiEvent, CoreEvent<object>>()
  /** `api.put` and the next two events have their own fields, so that the fast paths of their calls need no lookup. */
  readonly put: CoreEvent<object>
  readonly get: CoreEvent<object>
  readonly getEntry: CoreEvent<object>
  /** The number of calls that have started. It gives each call the id that its events share. */
  #calls = 0
  /** Number of calls in progress: reported as started, and not as ended. */
  underWay = 0
  /** Calls that have ended at `#endedMs`, and are not reported yet. */
  #ended: CallRecord[] = []
  #endedMs = 0

  constructor(telemetry: Telemetry, nowMs: () => number) {
    this.nowMs = nowMs
    this.#telemetry = telemetry
    this.#started = telemetry.event('call.started')
    this.opened = telemetry.event('call.opened')
    this.#finished = telemetry.event('call.finished')
    this.put = this.own('api.put')
    this.get = this.own('api.get')
    this.getEntry = this.own('api.get_with_ttl')
  }

  /** Starts the tracing span of a call. Call it once for each call. Returns undefined if the call is not traced. */
  startSpan(operation: string, caller: Caller, within: string | undefined): FollowedCall | undefined {
    return this.#telemetry.tracer?.call(operation, caller, within)
  }

  /** Whether any event of a call has listeners. @param operationEvent the specific event of its operation. */
  isWanted(operationEvent?: CoreEvent<object>): boolean {
    return this.#started.isWanted || this.#finished.isWanted || operationEvent?.isWanted === true
  }

  /** Returns the specific event of one of the store's own calls, such as `api.put`. */
  own(name: ApiEvent): CoreEvent<object> {
    const cachedEvent = this.#own.get(name)
    if (cachedEvent !== undefined) return cachedEvent
    const event = this.#telemetry.event(name) as CoreEvent<object>
    this.#own.set(name, event)
    return event
  }

  /** Reports the start of a call; the returned functions report its progress. */
  begin(record: CallRecord, span?: FollowedCall): BegunCall {
    if (span !== undefined) record.trace = span.trace
    const startedMs = this.start(record)
    const opened = (): void => {
      if (!this.opened.isWanted) return
      const { call, operation, caller } = record
      this.opened.emit({ call, operation, caller, durationMs: this.nowMs() - startedMs })
    }
    const run: BegunCall['run'] = (work) => (span === undefined ? work() : span.run(work))
    // A stream ends while its reader asks for a record, and so in the reader's async context. `run` switches back to
    // the trace of this call before the end is reported.
    const ended: BegunCall['ended'] = ({ error, revision, records, result }) =>
      run(() => {
        record.revision = revision
        if (record.target !== undefined) record.target = withCreatedId(record.target, result)
        if (records !== undefined) record.records = records
        this.end(record, startedMs, error, span)
        this.flush()
      })
    return { run, opened, ended }
  }

  /** Reports the start of a call, and returns its time. */
  start(record: CallRecord): number {
    this.underWay++
    record.call = ++this.#calls
    const startedMs = this.nowMs()
    if (this.#started.isWanted) {
      const { call, operation, caller } = record
      this.#started.emit({ call, operation, caller })
    }
    return startedMs
  }

  /**
   * Records the end of a call, which the next `flush` reports. All calls between two flushes get the same end time, so
   * the clock is read only once for them.
   */
  end(record: CallRecord, startedMs: number, error: unknown, span: FollowedCall | undefined): void {
    this.underWay--
    if (this.#ended.length === 0) this.#endedMs = this.nowMs()
    this.#ended.push(record)
    record.endedMs = this.#endedMs
    record.durationMs = this.#endedMs - startedMs
    if (error !== undefined) {
      record.code = codeOf(error) ?? 'ERROR'
      record.outcome = outcomeOf(error)
    }
    span?.ended(record)
  }

  /** Reports the calls that have ended. */
  flush(): void {
    const ended = this.#ended
    this.#ended = []
    this.#finished.emitAll(ended, this.#endedMs)
  }
}

/**
 * Appends the `id` in a call's result to `target`, the text that says what the call has acted on. For example, the
 * events of a call that creates a token can then name the new token.
 */
function withCreatedId(target: string, done: unknown): string {
  const { id } = Object(done) as { readonly id?: unknown }
  return typeof id !== 'string' || target.split(' ').includes(id) ? target : `${target} ${id}`
}

/** The code by which events name an error. Undefined if it is neither an error of Concord nor an abort. */
export function codeOf(error: unknown): ErrorCode | 'ABORT_ERR' | undefined {
  if (ConcordError.is(error)) return error.code
  return error instanceof AbortError || (error as Error | undefined)?.name === 'AbortError'
    ? 'ABORT_ERR'
    : undefined
}

/** What the error says about whether the failed call was applied. */
const outcomeOf = (error: unknown): Outcome | undefined =>
  ConcordError.is(error) || error instanceof AbortError ? error.outcome : undefined
