/** The methods of rate limits that run in the caller's process: they call the operations, unless a reserve has the answer. */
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
import { HOLD_SHARE, MAX_HOLD_MS, Reserves, type ReservingCall } from './reserves.ts'
import type { LimitAddOptions, LimitAddResult, LimitOptions, LimitResult } from './types.ts'

const checkReserve = optionsCheck({
  rules: {
    reserve: { minimum: 1, maximum: 1_000_000 },
    limit: { minimum: 0, maximum: Number.MAX_SAFE_INTEGER },
  },
  code: 'INVALID_ARGUMENT',
})

/** A call with any other option, such as `requestId` or `guard`, needs a command of its own. */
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

/** Of a key with its limit and caller. They are remembered before the store has checked them, and may come from outside. */
const MAX_REMEMBERED_LENGTH = 1024

/** By the signal of a node or client. */
const reserves = new WeakMap<AbortSignal, Reserves>()

/** The `callerKey` of a store, and its signal from `db.with`. */
interface Caller {
  readonly key: string
  readonly signal: AbortSignal | undefined
}

/** Null for a store that has a guard. */
const callers = new WeakMap<Store, Caller | null>()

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
  const holdMs =
    algorithm === 'fixed-window' ? undefined : Math.min(MAX_HOLD_MS, Math.floor(window * 1000 * HOLD_SHARE))
  const take = (extra: number): Promise<LimitResult> => {
    if (extra === 0) return limits.take({ ...plain, key })
    // Without `blockFor`: that the extra units do not fit must begin no block.
    const hold = holdMs === undefined ? undefined : { hold: holdMs / 1000 }
    return limits.take({ ...plain, key, cost: cost + extra, blockFor: undefined, ...hold })
  }
  // With `whenFull: 'allow'`, the store may have granted permits without counting them.
  const variant = `${algorithm} ${window} ${options.limit} ${options.whenFull}`
  return admit(ctx, options, OF_LIMIT, {
    key,
    variant,
    cost,
    windowMs: Math.round(window * 1000),
    holdMs,
    take,
    roomOf: ({ remaining }) => remaining,
  })
}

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
  // Beyond the limit all calls are refused, so the share may grow again.
  const roomOf = ({ used }: LimitResult): number => Math.abs((most ?? Infinity) - used)
  const windowMs = Math.round((options.ttl ?? 0) * 1000)
  const call = { key: options.key, variant: 'count', cost: by, windowMs, holdMs: undefined, take, roomOf }
  const { ok, used, resetMs } = await admit(ctx, options, OF_ADD, call)
  return { ok, count: used, resetMs }
}

export async function resetLimit(
  { store, signal }: MethodContext,
  key: string,
  options?: WriteOptions,
): Promise<boolean> {
  reserves.get(signal)?.forget(key)
  return (await store.limits.reset({ ...options, key })).reset
}

function admit(
  { store, signal, clock, onRestart }: MethodContext,
  options: CallOptions & { readonly reserve?: number | undefined; readonly token?: unknown },
  known: ReadonlySet<string>,
  call: Pick<ReservingCall, 'key' | 'variant' | 'cost' | 'windowMs' | 'holdMs' | 'take' | 'roomOf'>,
): LimitResult | Promise<LimitResult> {
  const { reserve = 1, timeoutMs, token } = options
  const { key, cost } = call
  if (cost < 0) reserves.get(signal)?.noteRefund(key)
  const fits = Number.isSafeInteger(cost) && cost > 0 && cost < reserve && typeof key === 'string'
  const caller = fits && !needsCommand(options, known) ? callerOf(store) : null
  if (
    caller === null ||
    (options.signal ?? caller.signal)?.aborted === true ||
    (token !== undefined && typeof token !== 'string')
  )
    return call.take(0)
  if (!reserves.has(signal)) {
    reserves.set(signal, new Reserves(clock))
    // The store may have lost the writes that counted the permits.
    onRestart(() => reserves.set(signal, new Reserves(clock)))
  }
  const variant = `${call.variant} ${caller.key} ${'token' in options ? `:${token}` : ''}`
  if (key.length + variant.length > MAX_REMEMBERED_LENGTH) return call.take(0)
  const hasSignal = options.signal !== undefined
  return reserves.get(signal)!.admit({ ...call, variant, reserve, store, timeoutMs, hasSignal })
}

const needsCommand = (options: object, known: ReadonlySet<string>): boolean =>
  Object.entries(options).some(([name, value]) => value !== undefined && !known.has(name))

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
