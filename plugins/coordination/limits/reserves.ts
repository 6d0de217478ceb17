/**
 * The permits that a process has taken in advance, with the option `reserve`. They are counted in the store before any is
 * handed out, and are never given back: after a reset or the end of a window, that would free the units of other callers. So a
 * crash, or anything else that makes a process forget them, only admits fewer calls.
 */
import { type Clock, ConcordError, type Store } from '../../../engine/plugin.ts'
import type { LimitResult } from './types.ts'

/** Permits are handed out for at most this long without asking the store, so a reset or a block arrives within this time. */
export const MAX_HOLD_MS = 1000
/** Permits of a sliding window or a token bucket are held for at most this share of the window. */
export const HOLD_SHARE = 1 / 16
/** A process takes at most this share of what is left. */
const SHARE_OF_ROOM = 1 / 16
/** The number of counters in each of two generations. */
const GENERATION = 5000
/** For the rounding of times, and clocks that run at slightly different speeds. */
const TOLERANCE = { ms: 2, share: 0.001 }
/** While a member is too old for held permits, or does not answer at their first use, calls go without for this long. */
const PAUSE_MS = 60_000
const CANNOT_HOLD: readonly string[] = ['INVALID_ARGUMENT', 'SLICE_MISSING', 'NOT_READY']

/** One call, and the way to its counter in the store. */
export interface ReservingCall {
  readonly key: string
  /** Equal for calls that may use each other's permits: the caller, the counter, its limit and `whenFull`. */
  readonly variant: string
  readonly cost: number
  readonly reserve: number
  /** How long a new counter lasts. */
  readonly windowMs: number
  /** How long the store counts held permits beyond their taking. Undefined for a fixed window, which counts them until its end. */
  readonly holdMs: number | undefined
  /** Calls wait for each other's write only if they have the same store and timeout, and no signal. */
  readonly store: Store
  readonly timeoutMs: number | undefined
  readonly hasSignal: boolean
  /** The units of which a share may be taken after this result. */
  readonly roomOf: (result: LimitResult) => number
  /** Takes `cost` and `extra` units with one write, or none. */
  readonly take: (extra: number) => Promise<LimitResult>
}

/** A write in progress, which later calls wait for as long as it brings permits for them. */
interface Flight {
  readonly call: ReservingCall
  readonly askedMs: number
  /** The wall clock minus the monotonic one, at `askedMs`. */
  readonly wallOffsetMs: number
  readonly extra: number
  /** The part of `extra` that waiting calls get. */
  claimed: number
  done?: Promise<Grant | undefined>
}

/** A write that has admitted a call. Times are monotonic. */
interface Grant {
  readonly result: LimitResult
  readonly askedMs: number
  readonly answeredMs: number
  /** The permits for other calls, and until when they may be handed out. */
  readonly permits: number
  readonly untilMs: number
  /** As in the flight that `untilMs` was computed from. */
  readonly wallOffsetMs: number
}

/** What a process knows of one counter. */
interface Held {
  last: Grant | undefined
  /** Of the permits of `last`. */
  left: number
  /** The permits that writes in progress bring, and that no call has claimed. With `left`, they stay below `reserve`. */
  coming: number
  /** Whether this process has given units of the key back, which explains a count that has fallen. */
  hasRefunds: boolean
  /** Units that calls have asked for since the last write began: the next write takes twice as many. */
  demand: number
  flight: Flight | undefined
}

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

  /** Notes that this process gives units of a key back. */
  noteRefund(key: string): void {
    for (const generation of [this.#young, this.#old])
      for (const held of generation.get(key)?.values() ?? []) held.hasRefunds = true
  }

  admit(call: ReservingCall): LimitResult | Promise<LimitResult> {
    const held = this.#heldFor(call)
    const nowMs = this.#clock.monotonicMs()
    const wallMs = this.#clock.wallMs()
    const { cost } = call
    const { last, flight, demand } = held
    held.demand += cost
    const isHot = last !== undefined && withSleep(nowMs, wallMs, last) < last.untilMs
    if (isHot && held.left >= cost) return resultOf(last, (held.left -= cost), nowMs)
    if (
      flight !== undefined &&
      flight.claimed + cost <= flight.extra &&
      withSleep(nowMs, wallMs, flight) < flight.askedMs + holdOf(call)
    )
      return mayJoin(call, flight.call)
        ? join(call, held, flight, withSleep(nowMs, wallMs, flight))
        : call.take(0)
    const room =
      isHot && nowMs >= this.#pausedUntilMs ? Math.floor(call.roomOf(last.result) * SHARE_OF_ROOM) : 0
    const extra = Math.max(0, Math.min(call.reserve - held.left - held.coming, 2 * demand, room) - cost)
    if (flight === undefined) held.demand = cost
    return this.#write(held, { call, askedMs: nowMs, wallOffsetMs: wallMs - nowMs, extra, claimed: 0 })
  }

  async #write(held: Held, flight: Flight): Promise<LimitResult> {
    const { call, extra } = flight
    if (extra === 0) {
      const result = await call.take(0)
      const grant = this.#record(held, flight, result)
      return grant === undefined ? result : resultOf(grant, grant.permits, grant.answeredMs)
    }
    held.flight = flight
    held.coming += extra
    const grant = await (flight.done = this.#takeWithExtra(held, flight))
    // The call's own units may still fit.
    return grant === undefined ? call.take(0) : resultOf(grant, grant.permits, grant.answeredMs)
  }

  async #takeWithExtra(held: Held, flight: Flight): Promise<Grant | undefined> {
    const { call, extra } = flight
    try {
      return this.#record(held, flight, await call.take(extra))
    } catch (error) {
      if (call.holdMs === undefined || !ConcordError.is(error) || !CANNOT_HOLD.includes(error.code))
        throw error
      this.#pausedUntilMs = this.#clock.monotonicMs() + PAUSE_MS
      return undefined
    } finally {
      held.coming -= extra - flight.claimed
      if (held.flight === flight) held.flight = undefined
    }
  }

  /** Undefined for a refusal, which may be a block, and so ends the permits that are held. */
  #record(held: Held, flight: Flight, result: LimitResult): Grant | undefined {
    const { call, askedMs, extra, claimed } = flight
    if (!result.ok) {
      held.left = 0
      return (held.last = undefined)
    }
    const answer = { result, askedMs, answeredMs: this.#clock.monotonicMs() }
    const isFixed = call.holdMs === undefined
    const taken = call.cost + extra
    const isKept = isFixed
      ? isSameWindow(held, answer, taken, call.windowMs)
      : isStillHeld(held, answer, taken, this.#clock.wallMs())
    const kept = isKept ? held.left : 0
    const permits = extra + kept
    const ownUntilMs = askedMs + shortened(isFixed ? Math.min(MAX_HOLD_MS, result.resetMs) : holdOf(call))
    // The store does not count the earlier permits for any longer, so all end with them.
    const earlier = isFixed || kept === 0 ? undefined : held.last
    const untilMs = Math.min(ownUntilMs, earlier?.untilMs ?? Infinity)
    const { wallOffsetMs } = earlier ?? flight
    held.left = permits - claimed
    return (held.last = { ...answer, permits, untilMs, wallOffsetMs })
  }

  /** Counters that no call has used for a generation are forgotten, with their permits. */
  #heldFor({ key, variant }: ReservingCall): Held {
    const known = this.#young.get(key)?.get(variant)
    if (known !== undefined) return known
    const held = this.#old.get(key)?.get(variant) ?? {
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
    this.#young.set(key, (this.#young.get(key) ?? new Map<string, Held>()).set(variant, held))
    return held
  }
}

/** The call shares the fate of the write. It is admitted as of `calledMs`, or as of that write if it took effect later. */
async function join(call: ReservingCall, held: Held, flight: Flight, calledMs: number): Promise<LimitResult> {
  const claimed = (flight.claimed += call.cost)
  held.coming -= call.cost
  const grant = await flight.done
  if (grant === undefined || calledMs >= grant.untilMs) return call.take(0)
  return resultOf(grant, grant.permits - claimed, calledMs)
}

/** As if the permits that are left had not been taken yet. */
function resultOf({ result, answeredMs }: Grant, left: number, nowMs: number): LimitResult {
  const resetMs = Math.max(0, Math.ceil(result.resetMs - Math.max(0, nowMs - answeredMs)))
  return { ok: true, remaining: result.remaining + left, resetMs, used: result.used - left }
}

type Answer = Omit<Grant, 'permits' | 'untilMs' | 'wallOffsetMs'>

/** Whether permits that were too few for a call may still be handed out, and the counter has enough units to include them. */
const isStillHeld = ({ last, left }: Held, later: Answer, taken: number, wallMs: number): boolean =>
  last !== undefined &&
  withSleep(later.answeredMs, wallMs, last) < last.untilMs &&
  later.result.used >= left + taken

/**
 * Whether the counter still includes the permits that are held. After a reset, or a count that was set, it has another end.
 * After a restore or lost writes, it has the same end and a lower count.
 */
function isSameWindow(held: Held, later: Answer, taken: number, windowMs: number): boolean {
  if (held.last === undefined) return false
  const { askedMs, answeredMs, untilMs, result } = held.last
  if (later.result.used < (held.hasRefunds ? held.left : result.used) + taken) return false
  if (later.answeredMs >= askedMs + shortened(result.resetMs)) return false
  const toleranceMs = TOLERANCE.ms + (later.answeredMs - askedMs) * TOLERANCE.share
  // A reset in the first moments of a window hardly moves its end. A counter that outlasts `windowMs` has no known beginning.
  const mayHaveBegunSince =
    result.resetMs <= windowMs && later.answeredMs + later.result.resetMs - windowMs >= askedMs - toleranceMs
  if (mayHaveBegunSince && later.answeredMs >= untilMs) return false
  return (
    later.askedMs + later.result.resetMs <= answeredMs + result.resetMs + toleranceMs &&
    later.answeredMs + later.result.resetMs >= askedMs + result.resetMs - toleranceMs
  )
}

/** The monotonic clock stops while the machine is suspended. The wall clock shows for how long, since a write began. */
const withSleep = (nowMs: number, wallMs: number, since: Flight | Grant): number =>
  Math.max(nowMs, wallMs - since.wallOffsetMs)

const shortened = (durationMs: number): number => durationMs * (1 - TOLERANCE.share) - TOLERANCE.ms

const holdOf = ({ holdMs }: ReservingCall): number => holdMs ?? MAX_HOLD_MS

const mayJoin = (call: ReservingCall, first: ReservingCall): boolean =>
  call.store === first.store && call.timeoutMs === first.timeoutMs && !call.hasSignal && !first.hasSignal
