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
import type { Caller, Write } from '../../../core/api/hook-events.ts'
import type { Effect } from '../../../core/api/operations.ts'
import type { Key } from '../../../core/api/types.ts'
import type { ApiEvent } from './store-operation.ts'
import type { CoreEvent, Telemetry, TelemetryEvents } from '../../../core/telemetry.ts'
import type { FollowedCall } from '../../../core/tracing.ts'
import type { HoldAnswer } from './held-answers.ts'

type Finished = TelemetryEvents['call.finished']

/**
 * The data of `call.finished`, filled in during the call. Listeners get this object itself, because a copy for each
 * call would cost more than most listeners do.
 */
export type CallRecord = { -readonly [N in keyof Finished]: Finished[N] }

/** What was called: the name of the operation, and the kind of effect that it can have, such as `read` or `write`. */
export interface Called {
  readonly name: string
  readonly effect: Effect
}

/** How far the change of an operation reaches. */
type Scope = Pick<Finished, 'isDryRun' | 'prefix'>

/** Returns the scope of a call of an operation, given its input, which need not be valid. */
export function scopeOf(
  { isAdminChange }: { readonly isAdminChange?: boolean | undefined },
  { dryRun, prefix }: { readonly dryRun?: unknown; readonly prefix?: unknown },
): Scope | undefined {
  const hasPrefix = isAdminChange === true && typeof prefix === 'string' && prefix !== ''
  if (!hasPrefix && dryRun !== true) return undefined
  return { ...(hasPrefix && { prefix }), ...(dryRun === true && { isDryRun: true }) }
}

/** Describes a call that reaches a plugin without going through the store, such as a subcommand of the command line. */
export interface CalledVerb extends Called, Scope {
  /** Who has made the call, if that is known. */
  readonly actor: string | undefined
  /** What the call acts on other than keys, such as the id of a token or the name of a role. */
  readonly target: string | undefined
  /** Set if the call has not been authorized yet. The plugins' `authorize` hooks must see it, and may refuse it. */
  readonly toAdmit?: { readonly isDryRun: boolean } | undefined
}

/** The fields of a record that few calls set. `callRecord` leaves them out. */
type Rare =
  | 'within'
  | 'target'
  | 'changedKeys'
  | 'prefix'
  | 'isDryRun'
  | 'outcome'
  | 'records'
  | 'trace'
  | 'isPart'
  | 'isCount'
  | 'touchesNonRecord'
  | 'isRefused'
  | 'isRenewed'
  | 'ttl'

/**
 * Creates the record of a call. The `Rare` fields are added only when they are set, because a larger object takes
 * longer to create. Until then they are absent, which a listener reads as undefined.
 *
 * @param within the name of the plugin's operation that makes this call on behalf of its own caller, if any.
 */
export function callRecord({ name, effect }: Called, caller: Caller, within?: string): CallRecord {
  const common: Omit<CallRecord, Rare> = {
    call: 0,
    operation: name,
    caller,
    actor: undefined,
    code: 'OK',
    durationMs: 0,
    endedMs: 0,
    effect,
    keys: undefined,
    revision: undefined,
    attempts: 0,
    consistency: undefined,
    hasTtl: undefined,
    compressed: false,
  }
  const record = common as CallRecord
  if (within !== undefined) record.within = within
  return record
}

/**
 * Notes in the record whether any of a call's validated writes has a TTL. `ttl` gets that TTL in seconds, but stays
 * undefined if the writes have different TTLs.
 */
export function recordTtl(record: CallRecord | undefined, writes: readonly Write[]): void {
  if (record === undefined) return
  let firstMs: number | undefined
  let isSame = true
  for (const write of writes) {
    if (write.op === 'delete' || write.ttlMs === undefined) continue
    firstMs ??= write.ttlMs
    isSame &&= write.ttlMs === firstMs
  }
  if (firstMs === undefined) return
  record.hasTtl = true
  record.ttl = isSame ? firstMs / 1000 : undefined
}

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

/** The fields of a write's result that show whether the write has changed anything. */
interface Done {
  readonly revision?: unknown
  readonly deleted?: unknown
  readonly touched?: unknown
}

/**
 * Returns the revision that a write has created, given the write's result. Undefined if the write changed nothing, such
 * as a `delete` of an absent key, whose result carries the revision of some other write.
 *
 * A batch or a transaction has a list of results. All its changes share one revision, so the first change is enough.
 */
export function revisionIn(result: unknown): number | undefined {
  const all = Array.isArray(result)
    ? result
    : (result as { readonly results?: unknown } | null | undefined)?.results
  return Array.isArray(all) ? revisionOf((all as Done[]).find(hasChanged)) : revisionOf(result as Done)
}

/**
 * Notes in the record which keys a batch or a transaction has changed, unless these are all the keys that it names.
 *
 * @param steps the keys or the operations that have run, one for each of the `results`.
 */
export function recordChanges(
  record: CallRecord,
  steps: readonly (Key | { readonly key: Key })[],
  results: readonly object[],
): void {
  const changed = steps.filter((_, at) => hasChanged(results[at]))
  // Assign in both cases, because a transaction function may commit again after a conflict.
  record.changedKeys =
    changed.length === record.keys?.length
      ? undefined
      : changed.map((step) => (typeof step === 'string' ? step : step.key))
}

const hasChanged = (done: Done | null | undefined): boolean =>
  typeof done?.revision === 'number' && done.deleted !== false && done.touched !== false

const revisionOf = (done: Done | null | undefined): number | undefined =>
  hasChanged(done) ? (done!.revision as number) : undefined
