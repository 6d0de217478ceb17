/**
 * Wraps the taps of plugins. If a tap that runs before a call throws, the call is refused with an error that names the
 * plugin. A tap that observes changes may throw, return a promise or be slow, and the node continues.
 */
import type { Logger } from 'pino'
import { AbortError, ConcordError, messageOf } from '../errors.ts'
import { describe } from '../base/arguments.ts'
import { discardPromise, isThenable } from '../base/guards.ts'
import { type Clock, MAX_TTL_SECONDS } from '../base/time.ts'
import type { Telemetry, TimedListener } from '../telemetry.ts'
import type { CallRequest, ReadRequest, TracedCall, Write, WriteRequest } from '../api/hook-events.ts'

export type AnyFunction = (...args: never[]) => unknown

/** A function of a plugin, and its hook. */
export interface Tap {
  readonly plugin: string
  readonly hook: string
  readonly fn: AnyFunction
}

// ----------------------------------------------------------------------------------- taps before a call

export function wrapAuthorize(tap: Tap): (request: CallRequest) => void {
  const fn = tap.fn as (request: CallRequest) => unknown
  return (request) => {
    try {
      const returned = fn(request)
      if (returned === undefined) return
      if (discardPromise(returned)) throw returnedPromise()
      // A tap that returns false probably means to refuse, so the call must not pass.
      if (returned === false) throw new Error('it returned false; throw to refuse')
    } catch (error) {
      throw refusal(tap, error)
    }
  }
}

export function wrapRead(tap: Tap): (value: unknown, request: ReadRequest) => unknown {
  const fn = tap.fn as (value: unknown, request: ReadRequest) => unknown
  return (value, request) => {
    try {
      const returned = fn(value, request)
      if (discardPromise(returned)) throw returnedPromise()
      return returned
    } catch (error) {
      throw withValueNamed(refusal(tap, error), request)
    }
  }
}

/** Adds the key and the revision, so that the caller of a watch or a listing knows which value to repair, and where to continue. */
function withValueNamed(error: Error, { key, revision }: ReadRequest): Error {
  if (!ConcordError.is(error) || Object.isFrozen(error)) return error
  return Object.assign(error, { details: { ...error.details, hook: 'read', key, revision } })
}

type Done = (error?: Error | null | false, result?: WriteRequest) => void

export function wrapWrite(tap: Tap): (request: WriteRequest, done: Done) => void {
  const fn = tap.fn as (request: WriteRequest) => unknown
  return (request, done) => {
    const fail = (error: unknown): void => done(refusal(tap, error))
    // `done` is called outside the `try`: an error that it throws is not a refusal by the tap.
    const settle = (returned: unknown): void => {
      let rewritten: WriteRequest | undefined
      try {
        rewritten = returned === undefined ? request : rewrite(request, returned)
      } catch (error) {
        return fail(error)
      }
      if (rewritten === undefined) fail(new Error(NOT_A_REWRITE))
      else done(null, rewritten)
    }
    let returned: unknown
    let isAsync: boolean
    try {
      returned = fn(request)
      isAsync = isThenable(returned)
    } catch (error) {
      return fail(error)
    }
    if (isAsync) Promise.resolve(returned).then(settle, fail)
    else settle(returned)
  }
}

const NOT_A_REWRITE =
  'it returned something else than { writes } with the same operations on the same keys in the same order, and TTLs from 1 ms to 100 years'

/**
 * Validates the result of a `write` tap: it must have the authorized operations on the same keys in the same order, and may have
 * other values and TTLs. Each known field is read once, so that later changes to the plugin's objects have no effect.
 * Undefined if the result is invalid. May throw errors of the plugin's getters.
 */
function rewrite(request: WriteRequest, returned: unknown): WriteRequest | undefined {
  if (returned === request) return request
  const found = (returned as Partial<WriteRequest> | null)?.writes
  if (!Array.isArray(found) || found.length !== request.writes.length) return undefined
  const writes: Write[] = []
  for (const [at, before] of request.writes.entries()) {
    const write = rewriteOne(before, found[at] as Partial<Write> | null | undefined)
    if (write === undefined) return undefined
    writes.push(write)
  }
  return { ...request, writes }
}

function rewriteOne(before: Write, after: Partial<Write> | null | undefined): Write | undefined {
  if (after?.op !== before.op || after.key !== before.key) return undefined
  if (before.op === 'delete') return before
  const given = 'ttlMs' in after ? after.ttlMs : undefined
  const ttlMs = given === undefined ? undefined : ttlOf(given)
  if (ttlMs === undefined && (given !== undefined || before.op === 'touch')) return undefined
  const { key } = before
  switch (before.op) {
    case 'put': {
      const { value } = after as { readonly value?: unknown }
      return ttlMs === undefined ? { op: 'put', key, value } : { op: 'put', key, value, ttlMs }
    }
    case 'touch':
      return { op: 'touch', key, ttlMs: ttlMs as number }
    case 'increment':
      return { op: 'increment', key, by: before.by, ttlMs }
  }
}

/** The same bounds as for the TTL of a call: at least a millisecond, and at most a hundred years. */
function ttlOf(found: unknown): number | undefined {
  const isTtl = typeof found === 'number' && found > 0 && found <= MAX_TTL_SECONDS * 1000
  return isTtl ? Math.max(1, Math.round(found)) : undefined
}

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

/** Counts every failure and delay of observing taps, and logs the first of each kind per plugin (H67). */
export function observerGuard(
  clock: Clock,
  log: Logger,
  telemetry: Telemetry,
  failures: Map<string, number>,
): ObserverGuard {
  const failed = telemetry.event('plugin.failed')
  const slow = telemetry.event('plugin.slow')
  const reportedSlow = new Set<string>()
  let isReporting = false // a listener of these two events may fail as well
  const emitSafely = (emit: () => void) => {
    if (isReporting) return
    isReporting = true
    try {
      emit()
    } finally {
      isReporting = false
    }
  }
  return {
    nowMs: () => clock.monotonicMs(),
    failed: (plugin, hook, error) => {
      const count = (failures.get(plugin) ?? 0) + 1
      failures.set(plugin, count)
      const text = `plugin "${plugin}" failed at hook "${hook}"; further failures are counted, not logged`
      if (count === 1) log.error({ plugin, hook, err: error }, text)
      const message = messageOf(error)
      if (failed.isWanted) emitSafely(() => failed.emit({ plugin, hook, message }))
    },
    slow: (plugin, hook, durationMs) => {
      const text = `plugin "${plugin}" blocked this node for ${durationMs.toFixed(0)} ms at hook "${hook}"; further delays are not logged`
      if (!reportedSlow.has(plugin)) log.warn({ plugin, hook, durationMs }, text)
      reportedSlow.add(plugin)
      if (slow.isWanted) emitSafely(() => slow.emit({ plugin, hook, durationMs }))
    },
  }
}

/** An observing tap that blocks the event loop longer than this is reported. It cannot be stopped. */
export const OBSERVER_BUDGET_MS = 50

export function wrapObserver({ plugin, hook, fn }: Tap, guard: ObserverGuard): (event: unknown) => void {
  const timed = guarded(plugin, hook, fn as (event: unknown) => unknown, guard)
  return (event) => void timed([event], NaN)
}

/** A traceparent has 55 characters; later versions of it may have more. */
const MAX_TRACE_LENGTH = 128

/** The trace is stored with the write in the log; if the tap fails, the write continues without one. */
export function wrapTrace(
  { plugin, hook, fn }: Tap,
  guard: ObserverGuard,
): (call: TracedCall) => string | undefined {
  return (call) => {
    try {
      const trace = (fn as (call: TracedCall) => unknown)(call)
      if (trace === undefined) return undefined
      if (typeof trace === 'string' && trace.length > 0 && trace.length <= MAX_TRACE_LENGTH) return trace
      if (discardPromise(trace)) throw returnedPromise()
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
        if (discardPromise(returned)) throw returnedPromise()
      } catch (error) {
        guard.failed(plugin, hook, error)
      }
    }
    const endMs = guard.nowMs()
    if (endMs - startMs > OBSERVER_BUDGET_MS) guard.slow(plugin, hook, endMs - startMs)
    return endMs
  }
}

/**
 * Calls a synchronous function of a plugin whose failure must not fail the caller. If it throws or returns a promise,
 * this reports the failure and returns undefined.
 */
export function resultOrReport<R>(
  plugin: string,
  hook: string,
  guard: ObserverGuard,
  fn: () => R,
): R | undefined {
  try {
    const result = fn()
    if (discardPromise(result)) throw returnedPromise()
    return result
  } catch (error) {
    guard.failed(plugin, hook, error)
    return undefined
  }
}

/** The error for a tap of a synchronous hook that has returned a promise. */
export const returnedPromise = (): Error => new Error('it returned a promise, and this hook is synchronous')
