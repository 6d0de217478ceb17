/**
 * The service for applications. These types do not refer to optional packages, which an application may not have
 * installed.
 */

/**
 * The attributes of a span, by name. A value is a string, a number, a boolean, or an array of strings or of numbers.
 */
export type SpanAttributes = Readonly<
  Record<string, string | number | boolean | readonly string[] | readonly number[] | undefined>
>

/**
 * A span that you started with `startSpan`. At run time it is a `Span` of `@opentelemetry/api`, and has all the methods
 * of one.
 */
export interface StartedSpan {
  /** Returns the trace id and the span id, which have 32 and 16 lower-case hexadecimal digits respectively. */
  spanContext(): { readonly traceId: string; readonly spanId: string }
}

/**
 * The service behind `db.plugin('otel')`. Without a tracer provider it records nothing, and `withSpan` only runs its
 * function.
 */
export interface OtelService {
  /** Returns true if an OpenTelemetry tracer provider is registered. Without one, no spans are recorded. */
  enabled(): boolean
  /**
   * Runs `work` inside a new span, and returns what `work` returns. The span then ends, or stays open until a returned
   * promise settles. If `work` fails, the error is recorded on the span and then thrown to you.
   */
  withSpan<R>(name: string, work: () => R): R
  withSpan<R>(name: string, attributes: SpanAttributes, work: () => R): R
  /**
   * Starts a span as a child of the current span. The new span does not become the current span. End it with `endSpan`.
   */
  startSpan(name: string, attributes?: SpanAttributes): StartedSpan
  /** Ends a span that `startSpan` returned. */
  endSpan(span: StartedSpan): void
  /** Sets an attribute of the current span. */
  setAttribute(name: string, value: NonNullable<SpanAttributes[string]>): void
  /** Sets several attributes of the current span. */
  setAttributes(attributes: SpanAttributes): void
  /** Adds an event to the current span, with the current time as its timestamp. */
  addEvent(name: string, attributes?: SpanAttributes): void
  /** Records an error and its stack trace on the current span, and sets the span's status to `error`. */
  recordException(error: unknown): void
  /** Sets the status of the current span. `message` is kept only if the status is `error`. */
  setStatus(status: 'ok' | 'error' | 'unset', message?: string): void
  /**
   * Returns the trace id of the current span as 32 lower-case hexadecimal digits, or undefined if no span is active.
   */
  currentTraceId(): string | undefined
  /** Returns the id of the current span as 16 lower-case hexadecimal digits, or undefined if no span is active. */
  currentSpanId(): string | undefined
}
