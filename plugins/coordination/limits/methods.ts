/**
 * Implements `db.limit`, `db.limits.add` and `db.resetLimit`, which run in the caller's process. A rate limit allows a
 * number of units in a window of time, and a counter in the store holds the units that a key has used.
 *
 * Normally each method just passes its call on to the store, where counting costs one write. The option `reserve` saves
 * most of these writes for a busy key. With `reserve: 100`, one write takes up to 100 units. The spare units, called
 * permits, stay in this process, which answers later calls from them for up to a second.
 *
 * The class `Reserves` (reserves.ts) keeps the permits, and decides how many to take. This file decides whether a call
 * may use permits at all, and which calls may share them. It also gives `Reserves` a function `take(extra)`, which
 * counts the call and `extra` further units in the store. So `take(0)` is the plain call.
 */
import { isOptionsObject } from '../../../core/base/guards.ts'
import { joinSignals } from '../../../engine/helpers/joined-signal.ts'
import { limitsOf } from '../../../engine/private-interfaces/call-limits.ts'
import {
  type CallOptions,
  callerKey,
  invalidArgument,
  type MethodContext,
  optionsCheck,
  type Store,
  withoutGuards,
  type WriteOptions,
} from '../../../engine/plugin.ts'
import { type Charge, MAX_HOLD_MS } from './permits.ts'
import { HOLD_SHARE, Reserves, type ReservingCall } from './reserves.ts'
import type { LimitAddOptions, LimitAddResult, LimitOptions, LimitResult } from './types.ts'

const checkReserve = optionsCheck({
  rules: {
    reserve: { minimum: 1, maximum: 1_000_000 },
    limit: { minimum: 0, maximum: Number.MAX_SAFE_INTEGER },
  },
  code: 'INVALID_ARGUMENT',
})

/**
 * The options that a call may have and still use permits. Any other option needs a write of the call's own. Examples
 * are `requestId`, which lets the store recognize a retry, and `guard`, a condition that the store checks.
 */
const OF_CALL = ['reserve', 'limit', 'timeoutMs', 'signal', 'token']
const OF_LIMIT: ReadonlySet<string> = new Set([
  ...OF_CALL,
  'window',
  'algorithm',
  'cost',
  'blockFor',
  'whenFull',
])
const OF_ADD: ReadonlySet<string> = new Set([...OF_CALL, 'key', 'by', 'ttl'])

/**
 * The most characters that a key and its `variant` (see `admit`) may have together. Longer ones get no permits.
 * `Reserves` keeps these strings in memory before the store has validated them, and they may be untrusted input.
 */
const MAX_REMEMBERED_LENGTH = 1024

/** The permits of each opened store or client. It is identified by `ctx.signal`, which aborts when it closes. */
const reserves = new WeakMap<AbortSignal, Reserves>()

/**
 * The identity of a `db` object. `db.with` derives such objects with other defaults, such as another access token.
 *
 * - `key` is equal for two objects only if they have the same permissions.
 * - `signal` is the object's default abort signal.
 */
interface Caller {
  readonly key: string
  readonly signal: AbortSignal | undefined
}

/** Caches the results of `callerOf`. */
const callers = new WeakMap<Store, Caller | null>()

/** Implements `db.limit`, which counts a call against a rate limit and says whether the call is allowed. */
export function limit(
  ctx: MethodContext,
  key: string,
  options: LimitOptions,
): LimitResult | Promise<LimitResult> {
  if (typeof options !== 'object' || options === null)
    throw invalidArgument('limit: options', options, '{ limit, window }')
  const { limits } = ctx.store
  if (!('reserve' in options)) return limits.take({ ...options, key })
  const { reserve, ...plain } = options
  if (reserve !== undefined) checkReserve({ reserve }, 'limit')
  const { window, algorithm = 'fixed-window', cost = 1 } = options
  // Such a call is refused whatever the counter holds, so its refusal must not drop the permits of other calls.
  if (cost > options.limit) return limits.take({ ...plain, key })
  // A permit is used later than it was counted. Sliding windows and token buckets free units as time passes, so the
  // store must be told how much later that can be. A fixed window counts all units until its end anyway.
  const isFixedWindow = algorithm === 'fixed-window'
  const holdMs = isFixedWindow ? MAX_HOLD_MS : Math.min(MAX_HOLD_MS, Math.floor(window * 1000 * HOLD_SHARE))
  const take = (extra: number): Promise<LimitResult> => {
    if (extra === 0) return limits.take({ ...plain, key })
    // Leave out `blockFor`, the penalty for exceeding the limit. This write may be refused merely because the extra
    // units do not fit, and that must not block the key.
    const hold = isFixedWindow ? undefined : { hold: holdMs / 1000 }
    return limits.take({ ...plain, key, cost: cost + extra, blockFor: undefined, ...hold })
  }
  // Calls share permits only if these options are equal. `whenFull` matters because, with `whenFull: 'allow'`, a store
  // that is out of memory grants units without counting them. A call without that setting must not get uncounted units.
  const variant = `${algorithm} ${window} ${options.limit} ${options.whenFull}`
  return admit(ctx, options, OF_LIMIT, {
    key,
    variant,
    cost,
    windowMs: Math.round(window * 1000),
    isFixedWindow,
    holdMs,
    take,
    roomOf: ({ remaining }) => remaining,
  })
}

/**
 * Implements `db.limits.add`, which adds to a counter and returns the count. The store enforces no limit here. The
 * option `limit` only says above which count the application will refuse its requests.
 */
export async function add(ctx: MethodContext, options: LimitAddOptions): Promise<LimitAddResult> {
  if (typeof options !== 'object' || options === null)
    throw invalidArgument('limits.add: input', options, '{ key, by, ttl }')
  const { reserve, limit: most, by = 1, ...plain } = options
  checkReserve({ reserve, limit: most }, 'limits.add')
  const take = async (extra: number): Promise<LimitResult> => {
    const { ok, count, resetMs } = await ctx.store.limits.count({
      ...plain,
      by: extra === 0 ? by : by + extra,
    })
    return { ok, used: count, resetMs, remaining: 0 }
  }
  // The "room" is the distance between the count and the limit, and a write takes only a share of it as permits. So it
  // takes fewer permits as the count nears the limit. Above the limit it may take more again, which is harmless because
  // the application then refuses all requests anyway.
  const roomOf = ({ used }: LimitResult): number => Math.abs((most ?? Infinity) - used)
  const windowMs = Math.round((options.ttl ?? 0) * 1000)
  const charge = { cost: by, windowMs, isFixedWindow: true, holdMs: MAX_HOLD_MS }
  const call = { key: options.key, variant: 'count', take, roomOf, ...charge }
  const { ok, used, resetMs } = await admit(ctx, options, OF_ADD, call)
  return { ok, count: used, resetMs }
}

/** Implements `db.resetLimit`. It drops this process's permits for the key, and removes the key's counters. */
export async function resetLimit(
  { store, signal }: MethodContext,
  key: string,
  options?: WriteOptions,
): Promise<boolean> {
  if (options !== undefined && !isOptionsObject(options))
    throw invalidArgument('resetLimit: options', options, 'an object')
  reserves.get(signal)?.forget(key)
  return (await store.limits.reset({ ...options, key })).reset
}

/**
 * Hands the call to `Reserves` if it may use permits, and otherwise sends it straight to the store. A call with an
 * aborted signal or an invalid cost, key or token goes to the store too, which reports the error.
 *
 * @param permitOptions the options that do not rule out permits.
 */
function admit(
  { store, signal, clock, onRestart }: MethodContext,
  options: CallOptions & { readonly reserve?: number | undefined; readonly token?: unknown },
  permitOptions: ReadonlySet<string>,
  call: Pick<ReservingCall, 'key' | 'variant' | 'take' | 'roomOf'> & Charge,
): LimitResult | Promise<LimitResult> {
  const { reserve = 1, timeoutMs, token } = options
  const { key, cost } = call
  if (cost < 0) reserves.get(signal)?.noteRefund(key)
  const fits = Number.isSafeInteger(cost) && cost > 0 && cost < reserve && typeof key === 'string'
  const caller = fits && !needsCommand(options, permitOptions) ? callerOf(store) : null
  if (
    caller === null ||
    joinSignals(options.signal, caller.signal)?.aborted === true ||
    (token !== undefined && typeof token !== 'string')
  )
    return call.take(0)
  if (!reserves.has(signal)) {
    reserves.set(signal, new Reserves(clock))
    // Drop all permits when the store restarts inside this process. It may have lost the writes that counted them.
    onRestart(() => reserves.set(signal, new Reserves(clock)))
  }
  // Only calls with the same key and variant share permits. Add the caller and the token to the variant, so that nobody
  // gets permits that were taken with someone else's permissions.
  const variant = `${call.variant} ${caller.key} ${'token' in options ? `:${token}` : ''}`
  if (key.length + variant.length > MAX_REMEMBERED_LENGTH) return call.take(0)
  const hasSignal = options.signal !== undefined
  return reserves.get(signal)!.admit({ ...call, variant, reserve, store, timeoutMs, hasSignal })
}

const needsCommand = (options: object, permitOptions: ReadonlySet<string>): boolean =>
  Object.entries(options).some(
    ([name, value]) => (value !== undefined || name === 'guard') && !permitOptions.has(name),
  )

/**
 * Returns the caller of a `db` object. Returns null if `db.with` has given the object a `guard`. The store has to check
 * that condition on each write, so the object's calls cannot use permits.
 */
function callerOf(store: Store): Caller | null {
  if (!callers.has(store)) {
    const key = callerKey(store)
    callers.set(
      store,
      key === callerKey(withoutGuards(store)) ? { key, signal: limitsOf(store).signal } : null,
    )
  }
  return callers.get(store) as Caller | null
}
