/**
 * Keeps the permits of one rate limit counter: units that the store has already counted, and that this process may hand
 * out to calls without asking again (see reserves.ts). Permits are valid only for a short time, and only while the
 * counter in the store includes them. Times are on the monotonic clock.
 */
import type { Clock } from '../../../engine/plugin.ts'
import type { LimitResult } from './types.ts'
import { type Answer, hasSameEnd, mayHaveBegunSince, shortened } from './window-end.ts'

/**
 * Permits are handed out for at most this long without asking the store. This limits how long a process can overlook
 * that the counter was reset or blocked. (A blocked counter refuses all calls for a while, as a penalty.)
 */
export const MAX_HOLD_MS = 1000

/** What a call takes from a counter, and how that counter frees its units. */
export interface Charge {
  readonly cost: number
  /** How long a new counter lasts. */
  readonly windowMs: number
  /** True if the counter frees all units at once. False for a sliding window or a token bucket. */
  readonly isFixedWindow: boolean
  /**
   * For how long permits may be handed out, at most `MAX_HOLD_MS`. A permit may be used this long after it was counted,
   * so a sliding window or a token bucket must not free its unit as early as other units.
   */
  readonly holdMs: number
}

/** A write that takes the units of `call`, and `extra` more as permits. */
export interface Write<Call extends Charge = Charge> {
  readonly call: Call
  readonly extra: number
  /** The part of `extra` that goes to calls which wait for this write. It grows until the store answers. */
  promised: number
  readonly askedMs: number
  /** The wall clock minus the monotonic clock, at `askedMs`. `withSleep` uses it to detect a suspended machine. */
  readonly wallOffsetMs: number
}

/** A write that the store has allowed, with the permits that it brought. */
export interface Grant extends Answer {
  /** The write's extra units, plus the leftover permits that were carried over. Unlike `left`, it never changes. */
  readonly spareUnits: number
  /** Until when the permits may be handed out. */
  readonly untilMs: number
  /** The `wallOffsetMs` of the write from which `untilMs` was computed. `withSleep` needs it. */
  readonly wallOffsetMs: number
}

export class Permits {
  /** The latest answer of the store. Undefined at first, and after a refusal. */
  #grant: Grant | undefined
  #left = 0
  /** Whether this process has made a call with a negative cost for the key. The count may then fall without a reset. */
  #hasRefunds = false

  /** How many permits have not been handed out yet. They may have expired. */
  get left(): number {
    return this.#left
  }

  /** Returns the latest grant unless it has expired, even if none of its permits are left. */
  validGrant(nowMs: number, wallMs: number): Grant | undefined {
    const grant = this.#grant
    return grant !== undefined && withSleep(nowMs, wallMs, grant) < grant.untilMs ? grant : undefined
  }

  handOut(units: number): void {
    this.#left -= units
  }

  noteRefund(): void {
    this.#hasRefunds = true
  }

  /**
   * Takes in the answer to a write, and returns it as a grant. Leftover permits are added to the new ones, if the store
   * still counts them. A refusal returns undefined and drops all permits, because the counter may have been blocked.
   */
  refill(write: Write, result: LimitResult, clock: Clock): Grant | undefined {
    const answer = { result, askedMs: write.askedMs, answeredMs: clock.monotonicMs() }
    this.#grant = result.ok ? this.#grantFor(write, answer, clock.wallMs()) : undefined
    this.#left = this.#grant === undefined ? 0 : this.#grant.spareUnits - write.promised
    return this.#grant
  }

  #grantFor({ call, extra, askedMs, wallOffsetMs }: Write, answer: Answer, wallMs: number): Grant {
    const taken = call.cost + extra
    // The permits of a fixed window must not outlive it.
    const holdMs = call.isFixedWindow ? Math.min(call.holdMs, answer.result.resetMs) : call.holdMs
    const fresh = { ...answer, spareUnits: extra, untilMs: askedMs + shortened(holdMs), wallOffsetMs }
    if (call.isFixedWindow) return this.#carryOverInFixedWindow(fresh, taken, call.windowMs)
    return this.#carryOverUnexpired(fresh, taken, wallMs)
  }

  /** A fixed window counts the leftover permits until it ends, so they get the deadline of the new ones. */
  #carryOverInFixedWindow(fresh: Grant, taken: number, windowMs: number): Grant {
    if (!this.#isSameCounter(fresh, taken, windowMs)) return fresh
    return { ...fresh, spareUnits: fresh.spareUnits + this.#left }
  }

  /**
   * In a sliding window or a token bucket, leftover permits must not have expired, and the count must include them. The
   * new write does not extend the time for which the store counts them, so the earlier deadline applies to all.
   */
  #carryOverUnexpired(fresh: Grant, taken: number, wallMs: number): Grant {
    const previous = this.validGrant(fresh.answeredMs, wallMs)
    if (previous === undefined || this.#left === 0 || fresh.result.used < this.#left + taken) return fresh
    const untilMs = Math.min(fresh.untilMs, previous.untilMs)
    const spareUnits = fresh.spareUnits + this.#left
    return { ...fresh, spareUnits, untilMs, wallOffsetMs: previous.wallOffsetMs }
  }

  /**
   * For a fixed window: whether a write that took `taken` units has met the counter that has the leftover permits. A
   * wrong "no" only wastes permits, whereas a wrong "yes" would admit calls that no counter includes.
   */
  #isSameCounter(answer: Answer, taken: number, windowMs: number): boolean {
    const previous = this.#grant
    if (previous === undefined) return false
    // A count that is too low reveals a restore from a backup, or a loss of writes. But if this process has given units
    // back, the count may have fallen, and only has to cover the leftover permits.
    const leastCountBefore = this.#hasRefunds ? this.#left : previous.result.used
    if (answer.result.used < leastCountBefore + taken) return false
    // Another end reveals that the counter was reset, or that its count was set.
    if (!hasSameEnd(previous, answer)) return false
    // If a reset cannot be ruled out, keep the permits only for as long as they were valid anyway.
    return answer.answeredMs < previous.untilMs || !mayHaveBegunSince(previous, answer, windowMs)
  }
}

/**
 * Builds a call's result from a grant. The store has counted the `left` unused permits too, so the result is corrected
 * as if they had not been taken. If the store said `used: 10` and 9 permits are left, the caller sees `used: 1`.
 */
export function resultOf({ result, answeredMs }: Grant, left: number, nowMs: number): LimitResult {
  const resetMs = Math.max(0, Math.ceil(result.resetMs - Math.max(0, nowMs - answeredMs)))
  return { ok: true, remaining: result.remaining + left, resetMs, used: result.used - left }
}

/**
 * Returns the monotonic time `nowMs`, plus any time for which the machine was suspended since the write `since` began.
 * The monotonic clock stops during a suspension, which would make expired permits seem valid. The wall clock keeps
 * running, so this converts it to monotonic time and takes the later of the two.
 */
export const withSleep = (nowMs: number, wallMs: number, since: Write | Grant): number =>
  Math.max(nowMs, wallMs - since.wallOffsetMs)
