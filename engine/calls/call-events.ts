/**
 * Emits the events of calls, on the node where each is made: one when it starts and one when it ends, also if it is refused,
 * and for the store's own calls a third, specific one. They never contain a value. Without listeners and without a tracer a
 * call costs four checks.
 */
import { AbortError, ConcordError, type ErrorCode, type Outcome } from '../../core/errors.ts'
import type { Caller, Write } from '../../core/api/hook-events.ts'
import type { Effect } from '../../core/api/operations.ts'
import type { ApiEvent } from './operation.ts'
import type { CoreEvent, Telemetry, TelemetryEvents } from '../../core/telemetry.ts'
import type { FollowedCall } from '../../core/tracing.ts'
import type { HoldAnswer } from './write/held-answers.ts'

type Finished = TelemetryEvents['call.finished']

/**
 * The data of `call.finished`, filled in during the call. Listeners get this object itself, because a copy for each call
 * would cost more than most of them do.
 */
export type CallRecord = { -readonly [N in keyof Finished]: Finished[N] }

/** The operation of a call. */
export interface Called {
  readonly name: string
  readonly effect: Effect
}

/** What call events report about a verb. */
export interface CalledVerb extends Called {
  readonly actor: string | undefined
  readonly target: string | undefined
  /** Set if the `authorize` hooks have yet to see the call, and may refuse it. */
  readonly toAdmit?: { readonly isDryRun: boolean } | undefined
}

/** Fields that few calls have. */
type Rare =
  | 'within'
  | 'target'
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
 * Fields that few calls have are added only when they are set, because the time to create a record depends on its size.
 * Until then they are absent, which a listener reads as undefined.
 *
 * @param within as in `call.finished`.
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

/** Records the TTL of the checked writes of a call. */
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
  /** @param how the revision of a write, or the number of records that were read from a stream. */
  readonly ended: (
    how: Partial<Pick<Finished, 'revision' | 'records'>> & {
      readonly error?: unknown
      readonly result?: unknown
    },
  ) => void
  /** Delays the answer of a command, a route or a service's method that may write: see `Context.holdAnswers`. */
  readonly hold?: HoldAnswer | undefined
}

export class CallEvents {
  /** Monotonic time. */
  readonly nowMs: () => number
  readonly #telemetry: Telemetry
  readonly #started: CoreEvent<TelemetryEvents['call.started']>
  readonly #finished: CoreEvent<Finished>
  /** The third event of a stream. */
  readonly opened: CoreEvent<TelemetryEvents['call.opened']>
  readonly #own = new Map<ApiEvent, CoreEvent<object>>()
  /** Events of the calls that have a fast path. */
  readonly put: CoreEvent<object>
  readonly get: CoreEvent<object>
  readonly getEntry: CoreEvent<object>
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

  /** Starts the span of a call; called once for each. Undefined if the call is not traced. */
  startSpan(operation: string, caller: Caller, within: string | undefined): FollowedCall | undefined {
    return this.#telemetry.tracer?.call(operation, caller, within)
  }

  /** Whether any event of a call has listeners. @param own the specific event of its operation. */
  isWanted(own?: CoreEvent<object>): boolean {
    return this.#started.isWanted || this.#finished.isWanted || own?.isWanted === true
  }

  /** The event of one of the store's own calls. */
  own(name: ApiEvent): CoreEvent<object> {
    const known = this.#own.get(name)
    if (known !== undefined) return known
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
    // The last record of a stream is read in the context of its reader.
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

  /** Records the end of a call. `flush` reports it, together with all calls that ended at the same time. */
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
 * Appends the `id` in a call's result to `target`, the text by which events name what the call has acted on. The events
 * then also name a thing that the call has created.
 */
function withCreatedId(target: string, done: unknown): string {
  const { id } = Object(done) as { readonly id?: unknown }
  return typeof id !== 'string' || target.split(' ').includes(id) ? target : `${target} ${id}`
}

export function codeOf(error: unknown): ErrorCode | 'ABORT_ERR' | undefined {
  if (ConcordError.is(error)) return error.code
  return error instanceof AbortError || (error as Error | undefined)?.name === 'AbortError'
    ? 'ABORT_ERR'
    : undefined
}

const outcomeOf = (error: unknown): Outcome | undefined =>
  ConcordError.is(error) || error instanceof AbortError ? error.outcome : undefined

/** Fields of the results of writes. */
interface Done {
  readonly revision?: unknown
  readonly deleted?: unknown
  readonly touched?: unknown
}

/**
 * The revision of the change that a write has made; undefined when it changed nothing, since its result then has the revision
 * of another write. The results of a list, and of a transaction, belong to one change.
 */
export function revisionIn(result: unknown): number | undefined {
  const all = Array.isArray(result)
    ? result
    : (result as { readonly results?: unknown } | null | undefined)?.results
  return Array.isArray(all) ? revisionOf((all as Done[]).find(hasChanged)) : revisionOf(result as Done)
}

const hasChanged = (done: Done | null | undefined): boolean =>
  typeof done?.revision === 'number' && done.deleted !== false && done.touched !== false

const revisionOf = (done: Done | null | undefined): number | undefined =>
  hasChanged(done) ? (done!.revision as number) : undefined
