/**
 * Keeps Concord's background work out of the application's traces. `untraced` turns tracing off for such work, and
 * `retraced` turns it on again where that work calls the application, as a schedule does when it calls its job.
 *
 * Both use the API object of `@opentelemetry/api` 1.x that the application has registered. They read it from the place
 * where every copy of that package looks for it. Importing the package would add its load time for every user, and
 * bundlers would require it.
 */

export interface TraceContext {
  getValue(key: symbol): unknown
  setValue(key: symbol, value: unknown): TraceContext
}

/** The parts of that API object that are used here; any of them may be missing. */
export interface TraceRegistry {
  readonly context?: {
    active(): TraceContext
    with<R>(context: TraceContext, work: () => R): R
  }
  readonly trace?: object
}

const REGISTRY = Symbol.for('opentelemetry.js.api.1')
/** Defined by `@opentelemetry/core`. */
const SUPPRESSED = Symbol.for('OpenTelemetry SDK Context Key SUPPRESS_TRACING')
/** The key of the active span. Defined by `@opentelemetry/api`. */
export const SPAN = Symbol.for('OpenTelemetry Context Key SPAN')

/**
 * Stands in for `SUPPRESSED` in a process without OpenTelemetry, which may still be the client of a node that traces.
 * It lasts only until the first `await` of the work.
 */
let isSuppressed = false

export const traceRegistry = (): TraceRegistry | undefined =>
  (globalThis as { readonly [REGISTRY]?: TraceRegistry })[REGISTRY]

/**
 * Runs `work` without spans from the application's OpenTelemetry instrumentations, and returns its result. For work
 * that belongs to no call: connections, and the background work of plugins, such as scheduled uploads.
 *
 * A timer of `ctx.clock` does not inherit this, so call `untraced` inside the timer's function.
 */
export function untraced<R>(work: () => R): R {
  const context = traceRegistry()?.context
  if (context === undefined) return withSuppression(true, work)
  return context.with(context.active().setValue(SUPPRESSED, true), work)
}

/** Whether the code that is running now is part of `untraced` work. */
export const isUntraced = (): boolean =>
  isSuppressed || traceRegistry()?.context?.active().getValue(SUPPRESSED) === true

/**
 * Runs code of the application with tracing on, and returns its result. Background work must use this to call a user's
 * function, and to abort a signal to which a user may listen.
 *
 * Within `untraced` work, the application's spans begin new traces. The span in which that work began, such as the
 * request that opened a schedule, may have ended days ago.
 */
export function retraced<R>(work: () => R): R {
  if (!isUntraced()) return work()
  const context = traceRegistry()?.context
  if (context === undefined) return withSuppression(false, work)
  return context.with(context.active().setValue(SUPPRESSED, undefined).setValue(SPAN, undefined), work)
}

/** Calls a user's listener at once, through `retraced`. If it throws or rejects, `onFailure` gets the error. */
export function notify<T>(
  listener: (value: T) => unknown,
  value: T,
  onFailure: (error: unknown) => void,
): void {
  retraced(async () => await listener(value)).catch(onFailure)
}

function withSuppression<R>(isOn: boolean, work: () => R): R {
  const before = isSuppressed
  isSuppressed = isOn
  try {
    return work()
  } finally {
    isSuppressed = before
  }
}
