/**
 * Wraps the taps of plugins. If a tap that runs before a call throws, the call is refused with an error that names the
 * plugin. A tap that observes changes may throw, return a promise or be slow, and the node continues.
 */
import { AbortError, ConcordError, messageOf } from '../errors.ts'
import { describe } from '../base/arguments.ts'
import { isThenable } from '../base/guards.ts'
import type { TimedListener } from '../telemetry.ts'
import type { CallRequest, ReadRequest, TracedCall, WriteRequest } from '../api/hook-events.ts'
import { rewrite } from './rewrite.ts'

export type AnyFunction = (...args: never[]) => unknown

/** A function of a plugin, and its hook. */
export interface Tap {
  readonly plugin: string
  readonly hook: string
  readonly fn: AnyFunction
}

// ----------------------------------------------------------------------------------- taps before a call

export function authorizing(tap: Tap): (request: CallRequest) => void {
  const fn = tap.fn as (request: CallRequest) => unknown
  return (request) => {
    try {
      const returned = fn(request)
      if (returned === undefined) return
      if (isThenable(returned)) throw returnedPromise(returned)
      // A tap that returns false probably means to refuse, so the call must not pass.
      if (returned === false) throw new Error('it returned false; throw to refuse')
    } catch (error) {
      throw refusal(tap, error)
    }
  }
}

export function reading(tap: Tap): (value: unknown, request: ReadRequest) => unknown {
  const fn = tap.fn as (value: unknown, request: ReadRequest) => unknown
  return (value, request) => {
    try {
      const returned = fn(value, request)
      if (isThenable(returned)) throw returnedPromise(returned)
      return returned
    } catch (error) {
      throw refusal(tap, error)
    }
  }
}

type Done = (error?: Error | null | false, result?: WriteRequest) => void

export function writing(tap: Tap): (request: WriteRequest, done: Done) => void {
  const fn = tap.fn as (request: WriteRequest) => unknown
  return (request, done) => {
    const refuse = (error: unknown): void => done(refusal(tap, error))
    // `done` is called outside the `try`: an error that it throws is not a refusal by the tap.
    const settle = (returned: unknown): void => {
      let rewritten: WriteRequest | undefined
      try {
        rewritten = returned === undefined ? request : rewrite(request, returned)
      } catch (error) {
        return refuse(error)
      }
      if (rewritten === undefined) refuse(new Error(NOT_A_REWRITE))
      else done(null, rewritten)
    }
    let returned: unknown
    let isLater: boolean
    try {
      returned = fn(request)
      isLater = isThenable(returned)
    } catch (error) {
      return refuse(error)
    }
    if (isLater) Promise.resolve(returned).then(settle, refuse)
    else settle(returned)
  }
}

const NOT_A_REWRITE =
  'it returned something else than { writes } with the same operations on the same keys in the same order, and TTLs from 1 ms to 100 years'

/** The error for the caller: that of the tap if it is one of Concord's, else `PLUGIN_FAILED`. */
export function refusal(tap: Tap, error: unknown): Error {
  try {
    return refusalOf(tap, error)
  } catch {
    return pluginFailed(tap, messageOf(error), undefined) // no `cause`: reading it may throw again
  }
}

function refusalOf(tap: Tap, error: unknown): Error {
  const { plugin, hook } = tap
  if (error instanceof AbortError) return error
  if (ConcordError.is(error)) {
    if (error.details?.['plugin'] !== undefined || Object.isFrozen(error)) return error
    return Object.assign(error, { details: { ...error.details, plugin, hook } })
  }
  const why = error instanceof Error ? error.message : String(error)
  return pluginFailed(tap, why, error)
}

function pluginFailed({ plugin, hook }: Tap, why: string, cause: unknown): ConcordError {
  return new ConcordError('PLUGIN_FAILED', `plugin "${plugin}" failed at hook "${hook}": ${why}`, {
    cause,
    details: { plugin, hook },
  })
}

// ------------------------------------------------------------------------------------------- observers

/** Receives the failures and delays of observing taps. */
export interface ObserverGuard {
  /** Milliseconds of a monotonic clock. */
  nowMs(): number
  failed(plugin: string, hook: string, error: unknown): void
  slow(plugin: string, hook: string, durationMs: number): void
}

/** An observing tap that blocks the event loop longer than this is reported. It cannot be stopped. */
export const OBSERVER_BUDGET_MS = 50

export function watching({ plugin, hook, fn }: Tap, guard: ObserverGuard): (event: unknown) => void {
  const timed = guarded(plugin, hook, fn as (event: unknown) => unknown, guard)
  return (event) => void timed([event], NaN)
}

/** A traceparent has 55 characters; later versions of it may have more. */
const MAX_TRACE_LENGTH = 128

/** The trace is stored with the write in the log; if the tap fails, the write continues without one. */
export function tracing(
  { plugin, hook, fn }: Tap,
  guard: ObserverGuard,
): (call: TracedCall) => string | undefined {
  return (call) => {
    try {
      const trace = (fn as (call: TracedCall) => unknown)(call)
      if (trace === undefined) return undefined
      if (typeof trace === 'string' && trace.length > 0 && trace.length <= MAX_TRACE_LENGTH) return trace
      if (isThenable(trace)) throw returnedPromise(trace)
      throw new Error(`it returned ${describe(trace)}, expected a W3C traceparent`)
    } catch (error) {
      guard.failed(plugin, hook, error)
      return undefined
    }
  }
}

/**
 * Wraps an observing function of a plugin: it may throw, return a promise or be slow, and the caller continues. Its duration
 * is measured once for all events that are emitted together (see `TimedListener`).
 */
export function guarded<E>(
  plugin: string,
  hook: string,
  fn: (event: E) => unknown,
  guard: ObserverGuard,
): TimedListener<E> {
  return (events, atMs) => {
    const startMs = Number.isNaN(atMs) ? guard.nowMs() : atMs
    for (const event of events) {
      try {
        const returned = fn(event)
        if (isThenable(returned)) throw returnedPromise(returned)
      } catch (error) {
        guard.failed(plugin, hook, error)
      }
    }
    const endMs = guard.nowMs()
    if (endMs - startMs > OBSERVER_BUDGET_MS) guard.slow(plugin, hook, endMs - startMs)
    return endMs
  }
}

/** Nothing waits for the promise, and an unhandled rejection would end the process. */
function returnedPromise(promise: PromiseLike<unknown>): Error {
  promise.then(undefined, () => {})
  return new Error('it returned a promise, and this hook is synchronous')
}
