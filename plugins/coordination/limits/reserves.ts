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
 * Each extra unit is in exactly one place, and no `await` lies inside a move:
 *
 * | the unit is          | it is counted in               | it moves on when                                      |
 * | -------------------- | ------------------------------ | ----------------------------------------------------- |
 * | requested            | `write.extra - write.promised` | a call joins the write, or the store answers          |
 * | promised to a call   | `write.promised`               | the store answers, and that call uses it              |
 * | a permit             | `permits.left`                 | a call uses it, or it is dropped (`Permits.refill`)   |
 *
 * Start reading at `Reserves.admit`. methods.ts decides which calls come here, and permits.ts how long permits last.
 */
import type { Clock, Store } from '../../../engine/plugin.ts'
import { type Charge, type Grant, Permits, resultOf, withSleep, type Write } from './permits.ts'
import type { LimitResult } from './types.ts'

/** Permits of a sliding window or a token bucket are held for at most this share of the window. */
export const HOLD_SHARE = 1 / 16
/**
 * A write with extra units takes at most this share of what the limit has left, so that other processes get some too.
 */
const SHARE_OF_ROOM = 1 / 16
/** The capacity of one generation of the cache of counters. `#counterFor` explains the generations. */
const GENERATION = 5000

/** One call of a rate limit, with the function that counts it in the store. */
export interface ReservingCall extends Charge {
  readonly key: string
  /** Calls for a key share permits if this is equal. It encodes the caller and the options, such as the limit. */
  readonly variant: string
  /** The upper bound on the units that one write takes, including `cost`. */
  readonly reserve: number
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

/**
 * A write with extra units. Later calls can be promised some of these, and wait for this write instead of writing too.
 */
interface SharedWrite extends Write<ReservingCall> {
  /** Set when the write is sent. Resolves with undefined if it is refused. */
  outcome?: Promise<Grant | undefined>
}

/** What a process knows of one counter. */
interface Counter {
  readonly permits: Permits
  /** The writes with extra units that are in progress. */
  readonly sharedWrites: Set<SharedWrite>
  /** The latest write with extra units, while it is in progress. Calls join only this one. */
  joinable?: SharedWrite | undefined
  /** The units that calls have asked for since the last write began. The next write takes up to twice as many. */
  demand: number
}

/** Counters by key, and then by variant. */
type Generation = Map<string, Map<string, Counter>>

export class Reserves {
  readonly #clock: Clock
  #young: Generation = new Map()
  #old: Generation = new Map()
  #youngCount = 0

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
      for (const counter of generation.get(key)?.values() ?? []) counter.permits.noteRefund()
  }

  /** Answers a call in the cheapest way: from permits, by waiting for a write in progress, or with a new write. */
  admit(call: ReservingCall): LimitResult | Promise<LimitResult> {
    const counter = this.#counterFor(call)
    const { permits, joinable, demand: earlierDemand } = counter
    const nowMs = this.#clock.monotonicMs()
    const wallMs = this.#clock.wallMs()
    counter.demand += call.cost

    const grant = permits.validGrant(nowMs, wallMs)
    if (grant !== undefined && permits.left >= call.cost) {
      permits.handOut(call.cost)
      return resultOf(grant, permits.left, nowMs)
    }

    if (joinable !== undefined) {
      const calledMs = withSleep(nowMs, wallMs, joinable)
      if (canServe(joinable, call, calledMs))
        return mayJoin(call, joinable.call) ? join(call, joinable, calledMs) : call.take(0)
    }

    // Take extra units only for a busy counter, whose previous write is so recent that its grant is still valid.
    const extra = grant === undefined ? 0 : extraUnits(call, counter, grant, earlierDemand)
    if (joinable === undefined) counter.demand = call.cost
    const write = { call, extra, askedMs: nowMs, wallOffsetMs: wallMs - nowMs, promised: 0 }
    return extra === 0 ? this.#writeAlone(counter, write) : this.#writeShared(counter, write)
  }

  async #writeAlone({ permits }: Counter, write: Write<ReservingCall>): Promise<LimitResult> {
    const result = await write.call.take(0)
    const grant = permits.refill(write, result, this.#clock)
    return grant === undefined ? result : resultOf(grant, grant.spareUnits, grant.answeredMs)
  }

  async #writeShared(counter: Counter, write: SharedWrite): Promise<LimitResult> {
    write.outcome = this.#takeWithExtra(counter, write)
    const grant = await write.outcome
    // If the write with extra units was refused, try again without them. The call's own units may still fit.
    return grant === undefined ? write.call.take(0) : resultOf(grant, grant.spareUnits, grant.answeredMs)
  }

  /** Sends the write. Resolves with undefined if it is refused. */
  async #takeWithExtra(counter: Counter, write: SharedWrite): Promise<Grant | undefined> {
    counter.sharedWrites.add(write)
    counter.joinable = write
    try {
      const result = await write.call.take(write.extra)
      return counter.permits.refill(write, result, this.#clock)
    } finally {
      counter.sharedWrites.delete(write)
      if (counter.joinable === write) counter.joinable = undefined
    }
  }

  /**
   * Returns the state of the call's counter, and creates it if necessary.
   *
   * Two generations bound the memory. Each counter that is used is put in the young one. When that is full, it becomes
   * the old one, and the previous old one is dropped. So a counter that no call has used for a whole generation is
   * forgotten, with its permits.
   */
  #counterFor({ key, variant }: ReservingCall): Counter {
    const youngCounter = this.#young.get(key)?.get(variant)
    if (youngCounter !== undefined) return youngCounter
    const counter = this.#old.get(key)?.get(variant) ?? newCounter()
    if (this.#youngCount === GENERATION) {
      this.#old = this.#young
      this.#young = new Map()
      this.#youngCount = 0
    }
    const variants = this.#young.get(key) ?? new Map<string, Counter>()
    this.#young.set(key, variants.set(variant, counter))
    this.#youngCount++
    return counter
  }
}

const newCounter = (): Counter => ({ permits: new Permits(), sharedWrites: new Set(), demand: 0 })

/** How many units a new write takes beyond its call's cost. Its units in total have three upper bounds. */
function extraUnits(call: ReservingCall, counter: Counter, latest: Grant, demand: number): number {
  let unusedReserve = call.reserve - counter.permits.left
  for (const { extra, promised } of counter.sharedWrites) unusedReserve -= extra - promised
  const shareOfRoom = Math.floor(call.roomOf(latest.result) * SHARE_OF_ROOM)
  return Math.max(0, Math.min(unusedReserve, 2 * demand, shareOfRoom) - call.cost)
}

/** Whether a write in progress has enough unpromised units for the call, and is recent enough. */
const canServe = (write: SharedWrite, call: ReservingCall, calledMs: number): boolean =>
  write.promised + call.cost <= write.extra && calledMs < write.askedMs + call.holdMs

/**
 * Whether `call` may wait for the write of `first`. It would share that write's timeout and abort. So both calls must
 * use the same `db` object and timeout, and neither may have its own abort signal.
 */
const mayJoin = (call: ReservingCall, first: ReservingCall): boolean =>
  call.store === first.store && call.timeoutMs === first.timeoutMs && !call.hasSignal && !first.hasSignal

/**
 * Promises units of a write in progress to the call, and waits for that write. If the write throws, so does this call.
 * If the write is refused, or its permits were no longer valid at `calledMs`, the call makes a write of its own.
 *
 * The call counts as admitted at `calledMs`, or when the write took effect if that was later. So it does not matter if
 * the permits expire while the call is waiting.
 */
async function join(call: ReservingCall, write: SharedWrite, calledMs: number): Promise<LimitResult> {
  write.promised += call.cost
  const promisedSoFar = write.promised
  const grant = await write.outcome
  if (grant === undefined || calledMs >= grant.untilMs) return call.take(0)
  return resultOf(grant, grant.spareUnits - promisedSoFar, calledMs)
}
