/**
 * Handles the failures of plugins' hook code. A plugin adds functions to hooks, such as `authorize` or `write`, and
 * each such function is called a tap. hooks.ts passes the taps through the wrappers in this file, which check what a
 * tap returns and catch what it throws.
 *
 * There are two kinds of taps:
 * - A tap of `authorize`, `write` or `read` takes part in a call. If the tap throws or returns something invalid, the
 *   call is refused, normally with an error that names the plugin.
 * - An observer is only told what has happened. If it throws, returns a promise or is slow, that is reported, and the
 *   node continues. A tap of `trace` that fails is reported in the same way.
 */
import type { Logger } from 'pino'
import { AbortError, ConcordError, messageOf } from '../errors.ts'
import { describe } from '../base/arguments.ts'
import { checkKey } from '../codec/index.ts'
import { discardPromise, isThenable } from '../base/guards.ts'
import { type Clock, MAX_TTL_SECONDS } from '../base/time.ts'
import type { Telemetry, TimedListener } from '../telemetry.ts'
import type { CallRequest, ReadRequest, TracedCall, Write, WriteRequest } from '../api/hook-events.ts'

export type AnyFunction = (...args: never[]) => unknown

/** A function that a plugin has added to a hook, with the names of the plugin and the hook. */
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
      const {
        visible: earlier,
        visiblePrefixes: earlierPrefixes,
        decidedBy: earlierKey,
        credential,
      } = request
      const returned = fn(request)
      // The log stores the actor as text, but a plugin without types may set a user's numeric id, or null for none.
      const actor: unknown = request.actor
      if (typeof actor === 'number' || typeof actor === 'bigint') request.actor = `${actor}`
      else if (actor === null) request.actor = undefined
      if (request.visible !== earlier) request.visible = narrowed(tap, earlier, request.visible)
      if (earlierPrefixes !== undefined && request.visiblePrefixes !== earlierPrefixes)
        request.visiblePrefixes = sharedPrefixes(earlierPrefixes, request.visiblePrefixes ?? [''])
      if (earlierKey !== undefined && request.decidedBy !== earlierKey)
        keepBothKeys(request, earlierKey, credential === undefined && request.credential !== undefined)
      if (returned === undefined) return
      if (discardPromise(returned)) throw returnedPromise()
      // A tap that returns false probably means to refuse, so the call must not pass.
      if (returned === false) throw new Error('it returned false; throw to refuse')
    } catch (error) {
      throw refusal(tap, error)
    }
  }
}

/** The key in a plugin's space on which an `authorize` tap has based its decision. */
export type DecidedBy = NonNullable<CallRequest['decidedBy']>

/** The field of a request that holds the keys of all taps, except for the one in `decidedBy`. */
const OTHER_KEYS = Symbol('otherKeys')

type WithOtherKeys = CallRequest & { [OTHER_KEYS]?: readonly DecidedBy[] }

/** The keys by which a request was decided, besides `decidedBy`. Undefined if there are none. */
export const otherKeysOf = (request: WithOtherKeys): readonly DecidedBy[] | undefined => request[OTHER_KEYS]

/** Makes `request` depend on all keys by which `source` was decided. Call it before any tap has seen `request`. */
export function inheritKeys(
  request: WithOtherKeys,
  source: Pick<WithOtherKeys, 'decidedBy' | typeof OTHER_KEYS>,
): void {
  request.decidedBy = source.decidedBy
  if (source[OTHER_KEYS] !== undefined) request[OTHER_KEYS] = source[OTHER_KEYS]
}

/**
 * Called when a tap has replaced `decidedBy`. The decision of the earlier tap must still be checked, or a plugin could
 * let a revoked token write.
 *
 * @param hasIdentified whether this tap has identified the caller. Its key then stays in `decidedBy`, which is the only
 *   key that a change of the cluster takes to the leader.
 */
function keepBothKeys(request: WithOtherKeys, earlier: DecidedBy, hasIdentified: boolean): void {
  const later = request.decidedBy ?? earlier
  request.decidedBy = hasIdentified ? later : earlier
  if (later.plugin === earlier.plugin && later.key === earlier.key) return
  request[OTHER_KEYS] = [...(request[OTHER_KEYS] ?? []), hasIdentified ? earlier : later]
}

type Visible = CallRequest['visible']

/**
 * Combines two versions of `request.visible`, the function that says which keys the caller may see in a scan.
 * `tapFilter` was set by this `authorize` tap, and `earlier` by the taps before it. A key must pass both. Otherwise
 * a plugin that only wants to hide some keys would lift the limits that the plugin `auth` has set for the caller's
 * token.
 */
function narrowed(tap: Tap, earlier: Visible, tapFilter: Visible): Visible {
  if (tapFilter == null) return earlier
  return (key) => {
    try {
      const shown: unknown = tapFilter(key)
      if (discardPromise(shown)) throw new Error('visible: found a promise, expected true or false')
      if (!shown) return false
    } catch (error) {
      throw refusal(tap, error)
    }
    return earlier === undefined || earlier(key)
  }
}

/**
 * Returns the intersection of two lists of key prefixes. For example, `['app/']` and `['app/a/', 'other/']` give
 * `['app/a/']`. So a tap can narrow `request.visiblePrefixes`, but cannot widen it.
 */
function sharedPrefixes(earlier: readonly string[], tapPrefixes: readonly string[]): string[] {
  const within = (prefixes: readonly string[], outer: readonly string[]): string[] =>
    prefixes.filter((prefix) => outer.some((outerPrefix) => prefix.startsWith(outerPrefix)))
  return [...within(tapPrefixes, earlier), ...within(earlier, tapPrefixes)]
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

/**
 * Adds the key and the revision to the error of a `read` tap. The caller of a watch or a listing then knows which value
 * to repair, and where to continue.
 */
function withValueNamed(error: Error, { key, revision }: ReadRequest): Error {
  if (!ConcordError.is(error) || Object.isFrozen(error)) return error
  return Object.assign(error, { details: { ...error.details, hook: 'read', key, revision } })
}

type Done = (error?: Error | null | false, result?: WriteRequest) => void

/**
 * Wraps a `write` tap, which may be asynchronous. The wrapper calls `done` with an error that refuses the call, or with
 * the request to continue with. If the tap returns undefined, the call continues with the original request.
 */
export function wrapWrite(tap: Tap): (request: WriteRequest, done: Done) => void {
  const fn = tap.fn as (request: WriteRequest) => unknown
  return (request, done) => {
    const count = request.writes.length
    const fail = (error: unknown): void => done(refusal(tap, error))
    // `done` is called outside the `try`: an error that it throws is not a refusal by the tap.
    const settle = (returned: unknown): void => {
      let rewritten: WriteRequest | undefined
      try {
        rewritten = returned === undefined ? request : rewrite(request, returned)
        if (rewritten !== undefined) checkWrites(rewritten.writes, count)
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

/**
 * Checks the writes after a tap, which got `count` of them. Throws if the tap has removed one in place. The caller would
 * be told that this write was applied, and a `put` without its write would give a command that no node can decode.
 */
function checkWrites(writes: readonly (Write | undefined)[], count: number): void {
  for (let at = 0; at < Math.max(count, writes.length); at++) {
    const write = writes[at]
    if (write === undefined)
      throw new Error('it removed a write; keep every write, or throw to refuse the call')
    checkWrite(write)
  }
}

/**
 * Throws if the write would put a command into the log that no node can decode, such as one with a TTL of -1. That
 * command would stop every member of the cluster, and stop it again at each restart. The checks in `rewrite` are not
 * enough, because they do not notice a write that a tap has changed in place.
 */
function checkWrite(write: Write): void {
  checkKey(write.key)
  if (write.op === 'delete') return
  const { op, ttlMs } = write
  if (op !== 'put' && op !== 'touch' && op !== 'increment')
    throw new Error(`op: found ${describe(op)}, expected the operation of the call`)
  if (ttlMs === undefined ? op === 'touch' : !(ttlMs > 0 && ttlMs < Infinity))
    throw new Error(`ttlMs: found ${describe(ttlMs)}, expected a finite number of ms above 0`)
  if (op === 'increment' && typeof write.by !== 'number' && typeof write.by !== 'bigint')
    throw new Error(`by: found ${describe(write.by)}, expected a number or a bigint`)
}

const NOT_A_REWRITE =
  'it returned something else than { writes } with the same operations on the same keys in the same order, and TTLs from 1 ms to 100 years'

/**
 * Validates what a `write` tap has returned, and returns the request with the new writes, or undefined if they are
 * invalid. The tap may change values and TTLs. It must keep the operations, their keys and their order, because these
 * have already been authorized.
 *
 * The writes are copied into new objects, so the plugin cannot change their fields after the check. Reading a field may
 * run a getter of the plugin, so this function may throw.
 */
function rewrite(request: WriteRequest, returned: unknown): WriteRequest | undefined {
  if (returned === request) return request
  const returnedWrites = (returned as Partial<WriteRequest> | null)?.writes
  if (!Array.isArray(returnedWrites) || returnedWrites.length !== request.writes.length) return undefined
  const writes: Write[] = []
  for (const [at, before] of request.writes.entries()) {
    const write = rewriteOne(before, returnedWrites[at] as Partial<Write> | null | undefined)
    if (write === undefined) return undefined
    writes.push(write)
  }
  return { ...request, writes }
}

function rewriteOne(before: Write, after: Partial<Write> | null | undefined): Write | undefined {
  if (after?.op !== before.op || after.key !== before.key) return undefined
  if (before.op === 'delete') return before
  const rawTtlMs = 'ttlMs' in after ? after.ttlMs : undefined
  const ttlMs = rawTtlMs === undefined ? undefined : ttlOf(rawTtlMs)
  if (ttlMs === undefined && (rawTtlMs !== undefined || before.op === 'touch')) return undefined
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

/**
 * Returns a TTL in whole milliseconds, at least 1. Returns undefined unless `rawTtlMs` is a number above 0 and at
 * most a hundred years. These are the same bounds as for the TTL of a call.
 */
function ttlOf(rawTtlMs: unknown): number | undefined {
  const isTtl = typeof rawTtlMs === 'number' && rawTtlMs > 0 && rawTtlMs <= MAX_TTL_SECONDS * 1000
  return isTtl ? Math.max(1, Math.round(rawTtlMs)) : undefined
}

/**
 * Turns what a tap has thrown into the error for the caller:
 * - An `AbortError` is passed on.
 * - A `ConcordError` is passed on, with the plugin and the hook added to its `details` if possible.
 * - Anything else becomes `PLUGIN_FAILED`.
 */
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
  const reason = error instanceof Error ? error.message : String(error)
  return pluginFailed(tap, reason, error)
}

function pluginFailed({ plugin, hook }: Tap, reason: string, cause: unknown): ConcordError {
  return new ConcordError('PLUGIN_FAILED', `plugin "${plugin}" failed at hook "${hook}": ${reason}`, {
    cause,
    details: { plugin, hook },
  })
}

// ------------------------------------------------------------------------------------------- observers

/** Reports that an observer has failed or was slow. The wrappers call it instead of throwing. */
export interface ObserverGuard {
  /** Milliseconds of a monotonic clock. */
  nowMs(): number
  failed(plugin: string, hook: string, error: unknown): void
  slow(plugin: string, hook: string, durationMs: number): void
}

/**
 * Creates the guard that reports on observers. It counts each plugin's failures in `failures`, and emits the telemetry
 * events `plugin.failed` and `plugin.slow`. It logs only a plugin's first failure and first delay, so that a faulty
 * plugin cannot flood the log (H67 in docs/internals/hazards.md).
 */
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
  // Emits an event unless one is already being emitted. Otherwise a failing listener would be called again without end.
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

/**
 * Wraps a `trace` tap, which returns a W3C traceparent that is stored with the write in the log. If the tap fails, the
 * failure is reported, and the wrapper returns undefined so that the write can continue.
 */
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
 * Wraps an observer so that the caller continues even if the observer throws, returns a promise or is slow. These
 * faults are reported to `guard`.
 *
 * The wrapper takes a list of events, calls the observer for each, and measures the time once for the whole list. To
 * save readings of the clock, listeners hand the time on to each other (see `TimedListener`). So the wrapper gets its
 * start time as `atMs`, and returns its end time. If `atMs` is NaN, the wrapper reads the clock itself.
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
