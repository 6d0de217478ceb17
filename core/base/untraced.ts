/**
 * The API object of `@opentelemetry/api` 1.x that the application has registered, read from the place where
 * every copy of that package looks for it. Importing the package would add its load time for every user, and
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

export const traceRegistry = (): TraceRegistry | undefined =>
  (globalThis as { readonly [REGISTRY]?: TraceRegistry })[REGISTRY]

/**
 * Runs `work` without spans from the application's OpenTelemetry instrumentations, and returns its result. For work
 * that belongs to no call: connections, and the background work of plugins, such as scheduled uploads.
 */
export function untraced<R>(work: () => R): R {
  const context = traceRegistry()?.context
  return context === undefined ? work() : context.with(context.active().setValue(SUPPRESSED, true), work)
}
