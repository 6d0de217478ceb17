/**
 * Logs a warning when a caller has waited for a lock for three times its TTL. The warning names the lock and its holder.
 * It helps to find a deadlock, which no TTL ends, because holders keep renewing while they wait for other locks.
 */
import { LogThrottle, untraced, type MethodContext } from '../../../engine/plugin.ts'
import type { LockRequest } from './input.ts'

const WARN_AFTER_TTLS = 3
const LINES_PER_MINUTE = 10
/** A semaphore may have thousands. */
const LOGGED_HOLDERS = 3

type WaitContext = Pick<MethodContext, 'store' | 'clock' | 'log'>

interface LongWaits {
  readonly lines: LogThrottle
  /** How many callers have waited for long, by the lock's name. Only the first of them causes a warning. */
  readonly waiters: Map<string, number>
}

const waitsByLog = new WeakMap<WaitContext['log'], LongWaits>()

function longWaitsOf({ log, clock }: WaitContext): LongWaits {
  if (!waitsByLog.has(log))
    waitsByLog.set(log, { lines: new LogThrottle(clock, LINES_PER_MINUTE), waiters: new Map() })
  return waitsByLog.get(log)!
}

/** Call it when the wait begins, and the returned function once, when it ends. */
export function warnOfLongWait(ctx: WaitContext, request: LockRequest): () => void {
  const { name, ttl } = request
  const { lines, waiters } = longWaitsOf(ctx)
  const waitedMs = Math.round(WARN_AFTER_TTLS * ttl * 1000)
  let isLong = false
  const onLong = (): void => {
    isLong = true
    const others = waiters.get(name) ?? 0
    waiters.set(name, others + 1)
    const count = others === 0 ? lines.add() : 0
    if (count > 0) void warn(ctx, request, { waitedMs, count })
  }
  const timer = ctx.clock.after(waitedMs, () => untraced(onLong), { keepAlive: false })
  return () => {
    if (!isLong) return ctx.clock.cancel(timer)
    const others = waiters.get(name)! - 1
    if (others === 0) waiters.delete(name)
    else waiters.set(name, others)
  }
}

/** @param figures `count` includes the locks whose warnings were left out since the last line. */
async function warn(
  { store, log }: WaitContext,
  { name, call }: LockRequest,
  figures: { readonly waitedMs: number; readonly count: number },
): Promise<void> {
  // Without an answer the name of the lock is still worth a line.
  const [info] = await store.locks.list({ name, ...call }).catch(() => [])
  const holders = info?.holders.slice(0, LOGGED_HOLDERS).map(({ id, process }) => ({ id, process }))
  log.warn(
    { lock: name, holders, waiting: info?.waiting, ...figures },
    `a caller has waited for the lock ${JSON.stringify(name)} for ${figures.waitedMs} ms: its holder is slow, or waits for a lock of the caller`,
  )
}
