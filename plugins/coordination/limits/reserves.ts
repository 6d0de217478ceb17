/**
 * Lets a process answer frequent calls of a rate limit without a write to the store for each. A rate limit allows a
 * number of units in a window of time, and a counter in the store holds the units that a key has used. A "fixed window"
 * frees all of its units at once, when it ends. A "sliding window" or a "token bucket" frees them little by little.
 *
 * With the option `reserve`, a write takes extra units beyond the cost of its own call. These spare units are permits.
 * The process hands them out to later calls, for at most a second. For example, a call with a cost of 1 may take 10
 * units, and the next nine calls are then answered from memory. The number of extra units follows the recent demand, so
 * a key that is rarely used takes none.
 *
 * Permits are counted in the store before any is handed out, so a process that crashes or forgets its permits
 * only causes fewer calls to be admitted. Unused permits are never given back. The counter may have been reset or its
 * window may have ended meanwhile, and giving them back would then free units that other callers have used.
 *
 * Start reading at `Reserves.admit`. methods.ts decides which calls come here.
 */
import { type Clock, ConcordError, type Store } from '../../../engine/plugin.ts'
import type { LimitResult } from './types.ts'

/**
 * Permits are handed out for at most this long without asking the store. This limits how long a process can overlook
 * that the counter was reset or blocked. (A blocked counter refuses all calls for a while, as a penalty.)
 */
export const MAX_HOLD_MS = 1000
/** Permits of a sliding window or a token bucket are held for at most this share of the window. */
export const HOLD_SHARE = 1 / 16
/**
 * A write with extra units takes at most this share of what the limit has left, so that other processes get some too.
 */
const SHARE_OF_ROOM = 1 / 16
/** The capacity of one generation of the cache of counters. `#heldFor` explains the generations. */
const GENERATION = 5000
/** The safety margin for durations: `ms` for rounding, and `share` for clocks that run at slightly different speeds. */
const TOLERANCE = { ms: 2, share: 0.001 }
/** How long the process takes no extra units after a write has failed with a code in `CANNOT_HOLD`. */
const PAUSE_MS = 60_000
/**
 * Permits of a sliding window or a token bucket need support from every server of the cluster. A write gets one of
 * these errors if a server lacks that support, or does not answer when the support is first needed.
 */
const CANNOT_HOLD: readonly string[] = ['INVALID_ARGUMENT', 'SLICE_MISSING', 'NOT_READY']

/** One call of a rate limit, with the function that counts it in the store. */
export interface ReservingCall {
  readonly key: string
  /** Calls for a key share permits if this is equal. It encodes the caller and the options, such as the limit. */
  readonly variant: string
  /** The units that this call uses. */
  readonly cost: number
  /** The upper bound on the units that one write takes, including `cost`. */
  readonly reserve: number
  /** How long a new counter lasts. */
  readonly windowMs: number
  /**
   * For how long permits may be handed out. A permit may be used this long after it was counted, so the store must not
   * free its unit as early as other units. Undefined for a fixed window, which frees no units before it ends.
   */
  readonly holdMs: number | undefined
  /** The `db` object through which the call was made. `mayJoin` compares it, and `timeoutMs`, between two calls. */
  readonly store: Store
  readonly timeoutMs: number | undefined
  /** Whether the call has its own abort signal. Such a call neither joins a write nor can be joined. */
  readonly hasSignal: boolean
  /** Returns how many units are left after this result. `SHARE_OF_ROOM` applies to that number. */
  readonly roomOf: (result: LimitResult) => number
  /**
   * Takes `cost` plus `extra` units with one write. If they do not all fit, it takes none and the result is not `ok`.
   */
  readonly take: (extra: number) => Promise<LimitResult>
}

/** A write in progress. Later calls can claim some of its extra units, and wait for it instead of writing too. */
interface Flight {
  readonly call: ReservingCall
  /** When the write began, on the monotonic clock. */
  readonly askedMs: number
  /** The wall clock minus the monotonic clock, at `askedMs`. `withSleep` uses it to detect a suspended machine. */
  readonly wallOffsetMs: number
  readonly extra: number
  /** The part of `extra` that waiting calls get. */
  claimed: number
  done?: Promise<Grant | undefined>
}

/**
 * A write that the store has allowed, with the permits that it brought. Times are on the monotonic clock. The store
 * counted the units at some moment between `askedMs` and `answeredMs`.
 */
interface Grant {
  readonly result: LimitResult
  readonly askedMs: number
  readonly answeredMs: number
  /** The units that are available to other calls than the one that made the write. */
  readonly permits: number
  /** Until when the permits may be handed out. */
  readonly untilMs: number
  /** The `wallOffsetMs` of the write from which `untilMs` was computed. `withSleep` needs it. */
  readonly wallOffsetMs: number
}

/** What a process knows of one counter. */
interface Held {
  /** The latest answer of the store. Undefined at first, and after a refusal. */
  last: Grant | undefined
  /** How many permits of `last` have not been handed out yet. */
  left: number
  /** The unclaimed extra units of all writes in progress. `left + coming` stays below the option `reserve`. */
  coming: number
  /** Whether this process has made a call with a negative cost for the key. The count may then fall without a reset. */
  hasRefunds: boolean
  /** The units that calls have asked for since the last write began. The next write takes up to twice as many. */
  demand: number
  /** The latest write with extra units, while it is in progress. */
  flight: Flight | undefined
}

/** Counters by key, and then by variant. */
type Generation = Map<string, Map<string, Held>>

export class Reserves {
  readonly #clock: Clock
  #young: Generation = new Map()
  #old: Generation = new Map()
  #youngCount = 0
  #pausedUntilMs = -Infinity

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Drops the permits of a key, after this process has reset it. */
  forget(key: string): void {
    this.#young.delete(key)
    this.#old.delete(key)
  }

  /** Notes that this process gives units of a key back, through a call with a negative cost. */
  noteRefund(key: string): void {
    for (const generation of [this.#young, this.#old])
      for (const counter of generation.get(key)?.values() ?? []) counter.hasRefunds = true
  }

  /** Answers a call in the cheapest way: from permits, by waiting for a write in progress, or with a new write. */
  admit(call: ReservingCall): LimitResult | Promise<LimitResult> {
    const counter = this.#heldFor(call)
    const nowMs = this.#clock.monotonicMs()
    const wallMs = this.#clock.wallMs()
    const { cost } = call
    const { last, flight, demand } = counter
    counter.demand += cost
    // A counter is hot while the permits of its last write are still valid, even if none are left.
    const isHot = last !== undefined && withSleep(nowMs, wallMs, last) < last.untilMs
    if (isHot && counter.left >= cost) return resultOf(last, (counter.left -= cost), nowMs)
    // No permits are at hand. See whether the write in progress has enough unclaimed units, and is recent enough.
    if (
      flight !== undefined &&
      flight.claimed + cost <= flight.extra &&
      withSleep(nowMs, wallMs, flight) < flight.askedMs + holdOf(call)
    )
      return mayJoin(call, flight.call)
        ? join(call, counter, flight, withSleep(nowMs, wallMs, flight))
        : call.take(0)
    // A new write is needed. It takes extra units only for a hot counter. Its units in total have three upper bounds:
    // - `reserve`, minus the permits that this process has or expects.
    // - Twice the recent demand.
    // - `room`, a share of what the limit has left.
    const room =
      isHot && nowMs >= this.#pausedUntilMs ? Math.floor(call.roomOf(last.result) * SHARE_OF_ROOM) : 0
    const extra = Math.max(0, Math.min(call.reserve - counter.left - counter.coming, 2 * demand, room) - cost)
    if (flight === undefined) counter.demand = cost
    return this.#write(counter, { call, askedMs: nowMs, wallOffsetMs: wallMs - nowMs, extra, claimed: 0 })
  }

  async #write(counter: Held, flight: Flight): Promise<LimitResult> {
    const { call, extra } = flight
    if (extra === 0) {
      const result = await call.take(0)
      const grant = this.#record(counter, flight, result)
      return grant === undefined ? result : resultOf(grant, grant.permits, grant.answeredMs)
    }
    counter.flight = flight
    counter.coming += extra
    const grant = await (flight.done = this.#takeWithExtra(counter, flight))
    // If the write with extra units was refused, try again without them. The call's own units may still fit.
    return grant === undefined ? call.take(0) : resultOf(grant, grant.permits, grant.answeredMs)
  }

  /** Sends the write. Resolves with undefined if it is refused, or if the cluster does not support it (`PAUSE_MS`). */
  async #takeWithExtra(counter: Held, flight: Flight): Promise<Grant | undefined> {
    const { call, extra } = flight
    try {
      return this.#record(counter, flight, await call.take(extra))
    } catch (error) {
      if (call.holdMs === undefined || !ConcordError.is(error) || !CANNOT_HOLD.includes(error.code))
        throw error
      this.#pausedUntilMs = this.#clock.monotonicMs() + PAUSE_MS
      return undefined
    } finally {
      counter.coming -= extra - flight.claimed
      if (counter.flight === flight) counter.flight = undefined
    }
  }

  /**
   * Stores the answer to a write in `counter`, and returns it as a grant. Permits that are left from the previous write
   * are added to the new ones, if the counter in the store still includes them.
   *
   * For a refusal, it returns undefined and drops all permits, because the counter may have been blocked.
   */
  #record(counter: Held, flight: Flight, result: LimitResult): Grant | undefined {
    const { call, askedMs, extra, claimed } = flight
    if (!result.ok) {
      counter.left = 0
      return (counter.last = undefined)
    }
    const answer = { result, askedMs, answeredMs: this.#clock.monotonicMs() }
    const isFixed = call.holdMs === undefined
    const taken = call.cost + extra
    const isKept = isFixed
      ? isSameWindow(counter, answer, taken, call.windowMs)
      : isStillHeld(counter, answer, taken, this.#clock.wallMs())
    const keptPermits = isKept ? counter.left : 0
    const permits = extra + keptPermits
    const ownUntilMs = askedMs + shortened(isFixed ? Math.min(MAX_HOLD_MS, result.resetMs) : holdOf(call))
    // In a sliding window or a token bucket, the new write does not extend the time for which the store counts the kept
    // permits. Old and new permits have one deadline here, so use the earlier of the two.
    const earlier = isFixed || keptPermits === 0 ? undefined : counter.last
    const untilMs = Math.min(ownUntilMs, earlier?.untilMs ?? Infinity)
    const { wallOffsetMs } = earlier ?? flight
    counter.left = permits - claimed
    return (counter.last = { ...answer, permits, untilMs, wallOffsetMs })
  }

  /**
   * Returns the state of the call's counter, and creates it if necessary.
   *
   * Two generations bound the memory. Each counter that is used is put in the young one. When that is full, it becomes
   * the old one, and the previous old one is dropped. So a counter that no call has used for a whole generation is
   * forgotten, with its permits.
   */
  #heldFor({ key, variant }: ReservingCall): Held {
    const youngCounter = this.#young.get(key)?.get(variant)
    if (youngCounter !== undefined) return youngCounter
    const counter = this.#old.get(key)?.get(variant) ?? {
      last: undefined,
      left: 0,
      coming: 0,
      hasRefunds: false,
      demand: 0,
      flight: undefined,
    }
    if (++this.#youngCount > GENERATION) {
      this.#old = this.#young
      this.#young = new Map()
      this.#youngCount = 1
    }
    this.#young.set(key, (this.#young.get(key) ?? new Map<string, Held>()).set(variant, counter))
    return counter
  }
}

/**
 * Claims units of a write in progress for the call, and waits for that write. If the write throws, so does this call.
 * If the write is refused, or its permits were no longer valid at `calledMs`, the call makes a write of its own.
 *
 * The call counts as admitted at `calledMs`, or when the write took effect if that was later. So it does not matter if
 * the permits expire while the call is waiting.
 */
async function join(
  call: ReservingCall,
  counter: Held,
  flight: Flight,
  calledMs: number,
): Promise<LimitResult> {
  const claimed = (flight.claimed += call.cost)
  counter.coming -= call.cost
  const grant = await flight.done
  if (grant === undefined || calledMs >= grant.untilMs) return call.take(0)
  return resultOf(grant, grant.permits - claimed, calledMs)
}

/**
 * Builds a call's result from a grant. The store has counted the `left` unused permits too, so the result is corrected
 * as if they had not been taken. If the store said `used: 10` and 9 permits are left, the caller sees `used: 1`.
 */
function resultOf({ result, answeredMs }: Grant, left: number, nowMs: number): LimitResult {
  const resetMs = Math.max(0, Math.ceil(result.resetMs - Math.max(0, nowMs - answeredMs)))
  return { ok: true, remaining: result.remaining + left, resetMs, used: result.used - left }
}

type Answer = Omit<Grant, 'permits' | 'untilMs' | 'wallOffsetMs'>

/**
 * For a sliding window or a token bucket: whether the leftover permits may be kept after the write `later`, which took
 * `taken` units. They must not have expired, and the count must be high enough to include both them and `taken`.
 */
const isStillHeld = ({ last, left }: Held, later: Answer, taken: number, wallMs: number): boolean =>
  last !== undefined &&
  withSleep(later.answeredMs, wallMs, last) < last.untilMs &&
  later.result.used >= left + taken

/**
 * For a fixed window: whether the leftover permits may be kept after the write `later`, which took `taken` units. They
 * may be kept only if the store still has the counter that counted them. Counters have no ID, so this compares the
 * previous answer with the new one, and looks for two signs of a different counter:
 *
 * - The count is too low. That happens after a restore from a backup, or a loss of writes.
 * - The window ends at another time. That happens after a reset, or after the count was set.
 */
function isSameWindow(counter: Held, later: Answer, taken: number, windowMs: number): boolean {
  if (counter.last === undefined) return false
  const { askedMs, answeredMs, untilMs, result } = counter.last
  // The count must have grown by at least `taken`. If this process has given units back, the count may have fallen, and
  // only has to cover the leftover permits and `taken`.
  if (later.result.used < (counter.hasRefunds ? counter.left : result.used) + taken) return false
  // Give up if the window of the previous write may have ended. `resetMs` is the time that a window had left.
  if (later.answeredMs >= askedMs + shortened(result.resetMs)) return false
  const toleranceMs = TOLERANCE.ms + (later.answeredMs - askedMs) * TOLERANCE.share
  // A reset starts a new window, which the final test below detects by its later end. But if the reset came 1 ms after
  // the old window began, the end moves by only 1 ms, which is within the tolerance. So check the beginning too, which
  // is the end minus `windowMs`. If the present window may have begun after the previous write was sent, it may be a
  // new one. Keep the permits then only if they have not expired. This check is skipped for a counter that had more
  // than `windowMs` left, because its beginning is unknown.
  const mayHaveBegunSince =
    result.resetMs <= windowMs && later.answeredMs + later.result.resetMs - windowMs >= askedMs - toleranceMs
  if (mayHaveBegunSince && later.answeredMs >= untilMs) return false
  // Each answer places the window's end between `askedMs + resetMs` and `answeredMs + resetMs`. For the same window,
  // these two ranges must overlap.
  return (
    later.askedMs + later.result.resetMs <= answeredMs + result.resetMs + toleranceMs &&
    later.answeredMs + later.result.resetMs >= askedMs + result.resetMs - toleranceMs
  )
}

/**
 * Returns the monotonic time `nowMs`, plus any time for which the machine was suspended since the write `since` began.
 * The monotonic clock stops during a suspension, which would make expired permits seem valid. The wall clock keeps
 * running, so this converts it to monotonic time and takes the later of the two.
 */
const withSleep = (nowMs: number, wallMs: number, since: Flight | Grant): number =>
  Math.max(nowMs, wallMs - since.wallOffsetMs)

/** Subtracts the safety margin from a duration. */
const shortened = (durationMs: number): number => durationMs * (1 - TOLERANCE.share) - TOLERANCE.ms

const holdOf = ({ holdMs }: ReservingCall): number => holdMs ?? MAX_HOLD_MS

/**
 * Whether `call` may wait for the write of `first`. It would share that write's timeout and abort. So both calls must
 * use the same `db` object and timeout, and neither may have its own abort signal.
 */
const mayJoin = (call: ReservingCall, first: ReservingCall): boolean =>
  call.store === first.store && call.timeoutMs === first.timeoutMs && !call.hasSignal && !first.hasSignal
