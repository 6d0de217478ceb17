/**
 * Keeps the order of writes that cannot be proposed at once: they wait for a `write` tap, for compression, for the check of a
 * token, or for an answer of every member. All writes are prepared concurrently; only their proposals wait.
 *
 *   a later write of the same caller   is proposed
 *   overlaps a postponed write         after that write, and is itself postponed until then
 *   is a message                       after all postponed writes, except those that a tap has delayed for a second
 *   touches everything                 like a message, because all later writes wait for it
 *   any other                          at once
 *
 * Each caller has its own lane, so a client with invalid tokens delays no other client, and a tap may write any key through
 * the store of its plugin while an application's write waits for it.
 */
import { ConcordError } from '../../errors.ts'
import { type Call, withGrace } from '../call-options.ts'
import type { Backend } from '../operation.ts'
import { type Claim, Overlaps, type Touches, isFree } from '../order/overlaps.ts'

/** How long a tap may delay messages. The limit exists because the tap may be waiting for a message of its own. */
const TAP_PATIENCE_MS = 1000

/** Memory of a postponed write, besides its keys and values. */
export const HELD_CALL_BYTES = 512

/** A write, as far as its order depends on it. */
export interface PendingWrite {
  readonly call: Call
  /** Returns what the write touches. It is computed on demand, because most writes find nothing to wait for. */
  readonly touches: () => Touches
  readonly isMessage?: boolean
  /** Whether the write still waits for a tap or for its admission. */
  readonly isInTap?: (() => boolean) | undefined
}

/** The store on which a write is made. */
type Origin = Pick<Backend, 'log' | 'clock' | 'lane'>

/** The postponed writes of one caller. */
class Lane {
  /** One hold for each write, until it is proposed or has failed. */
  readonly unproposed = new Overlaps()
  /** One hold for each of those writes that messages still wait for. */
  readonly beforeMessages = new Overlaps()
  /** The number of writes that were still in their tap at the time limit. */
  overdue = 0
}

export class PostponedWrites {
  readonly #limitBytes: number
  /** Memory of the writes that are not proposed yet, and of abandoned ones that a plugin is still processing. */
  #heldBytes = 0
  /** The lanes that are not empty, by `laneKey`. */
  readonly #lanes = new Map<unknown, Lane>()

  /** @param limitBytes bound of the memory of all waiting writes. */
  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes
  }

  /** Whether no write waits. */
  get isIdle(): boolean {
    return this.#lanes.size === 0
  }

  /** Whether a write waits in this `Backend.lane`. */
  hasWritesIn(lane: object): boolean {
    return this.#lanes.has(lane)
  }

  /** Whether the write has no earlier one to wait for. */
  isTurnOf(origin: Origin, write: PendingWrite): boolean {
    const lane = this.isIdle ? undefined : this.#lanes.get(laneKey(origin, write.call))
    if (lane === undefined) return true
    if (write.isMessage === true && !lane.beforeMessages.isEmpty) return false
    return !lane.unproposed.overlaps(write.touches())
  }

  /**
   * Calls `go` with the result of `prepare`, after the earlier writes that this one must follow; at once, if there is nothing
   * to wait for. The deadline of the call ends the wait.
   *
   * @param bytes memory that the write uses until it is proposed.
   * @throws `OVERLOADED` - too much waits already; `prepare` was not called.
   */
  inOrder<P, R>(
    origin: Origin,
    write: PendingWrite,
    bytes: number,
    prepare: () => P | Promise<P>,
    go: (prepared: P) => Promise<R>,
  ): Promise<R> {
    // A write that is larger than the limit may wait if no other one does.
    if (this.#heldBytes > 0 && this.#heldBytes + bytes > this.#limitBytes) throw tooManyWait()
    const prepared = prepare()
    if (!(prepared instanceof Promise) && this.isTurnOf(origin, write)) return go(prepared)
    const gone = this.#postpone(origin, write, prepared, go)
    this.#heldBytes += bytes
    void Promise.allSettled([prepared, gone]).then(() => (this.#heldBytes -= bytes))
    return gone.then(({ answer }) => answer)
  }

  /** Resolves when `go` has been called. Its result is wrapped in an object, because an async function would await it. */
  async #postpone<P, R>(
    origin: Origin,
    write: PendingWrite,
    prepared: P | Promise<P>,
    go: (prepared: P) => Promise<R>,
  ): Promise<{ readonly answer: Promise<R> }> {
    const { log, clock } = origin
    const { call } = write
    const key = laneKey(origin, call)
    const lane = this.#lanes.get(key) ?? new Lane()
    this.#lanes.set(key, lane)
    const { unproposed, beforeMessages } = lane
    const touches = write.touches()
    const overlapping = waitIn(touches === undefined ? beforeMessages : unproposed, touches)
    const earlier = write.isMessage === true ? waitIn(beforeMessages, undefined) : undefined
    const hold = unproposed.hold(touches)
    const messagesHold = beforeMessages.hold([])
    let isOverdue = false
    // A tap delays no message on the store of a plugin, because taps themselves publish through that store.
    const timer = clock.after(call.caller === 'plugin' ? 0 : TAP_PATIENCE_MS, () => {
      isOverdue = write.isInTap?.() === true
      if (isOverdue) lane.overdue++
      if (isOverdue || (lane.overdue > 0 && !isFree(overlapping.claim))) beforeMessages.release(messagesHold)
    })
    try {
      const [ready] = await log.within(
        Promise.all([prepared, overlapping.free, earlier?.free]),
        withGrace(call),
      )
      return { answer: asPromise(() => go(ready)) }
    } finally {
      clock.cancel(timer)
      if (isOverdue) lane.overdue--
      unproposed.release(overlapping.claim)
      unproposed.release(hold)
      beforeMessages.release(earlier?.claim)
      beforeMessages.release(messagesHold)
      if (unproposed.isEmpty) this.#lanes.delete(key)
    }
  }
}

/** Returns the key of the caller's lane. A store without a lane serves many callers, which only their tokens tell apart. */
const laneKey = ({ lane }: Origin, { caller, options }: Call): unknown =>
  lane ?? `${caller} ${String(options.token)}`

/**
 * Waits for the holds that overlap `touches`. `free` resolves when the overlapping holds are released. Both fields are
 * undefined if there are none.
 */
function waitIn(
  holds: Overlaps,
  touches: Touches,
): { claim: Claim | undefined; free: Promise<void> | undefined } {
  const { promise, resolve } = Promise.withResolvers<void>()
  const claim = holds.wait(touches, resolve)
  return { claim, free: claim && promise }
}

const tooManyWait = (): ConcordError =>
  new ConcordError(
    'OVERLOADED',
    'too many writes wait for a plugin or for authorization; slow down and try again',
  )

/** Converts a result or an error of `run` to a promise: calls of the store never throw synchronously. */
export function asPromise<R>(run: () => Promise<R> | R): Promise<R> {
  try {
    return Promise.resolve(run())
  } catch (error) {
    return Promise.reject(error)
  }
}
