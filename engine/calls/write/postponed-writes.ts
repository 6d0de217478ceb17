/**
 * Keeps a caller's writes in order when some of them cannot be proposed (handed to the replicated log) at once. Suppose
 * that a caller puts a large value and then deletes the same key, without awaiting the put. While the value is being
 * compressed, the delete must not overtake it.
 *
 * A write is postponed while it waits for a plugin's `write` hook, for compression, for the check of its token, or for
 * an answer from every member of the cluster. All writes do this preparation concurrently. Only their proposals wait
 * for each other, and a write that has to wait for another counts as postponed too. The rules for a later write are:
 *
 * - If it overlaps a postponed write, it waits for that write. Two writes overlap if they touch (read or write) the
 *   same key, and at least one of them writes it.
 * - A message, which is the write behind `db.publish`, waits for all postponed writes. But it stops waiting for a write
 *   that a hook function has delayed for too long, normally a second. That limit does not apply to an earlier message.
 * - A write that counts as touching every key waits like a message. It needs the same time limit, because all later
 *   writes wait for it.
 * - Any other write is proposed at once.
 *
 * These rules apply only within a lane, which holds the postponed writes of one caller. So a client with invalid tokens
 * delays no other client. And a hook function can write any key through its plugin's store, even while the
 * application's write of that key waits for the hook function.
 *
 * A node has one `PostponedWrites`, and write.ts is its main user. In the names below, a "tap" is a hook function.
 */
import { ConcordError } from '../../../core/errors.ts'
import { type Call, withGrace } from '../call-options.ts'
import type { Backend } from '../operation.ts'
import { type Claim, Overlaps, type Touches, isFree } from '../order/overlaps.ts'

/**
 * How long a write that is stuck in a hook function may delay later messages. Without a limit, a hook function that
 * publishes a message and awaits it could wait for itself.
 */
const TAP_PATIENCE_MS = 1000

/** Memory of a postponed write, besides its keys and values. */
export const HELD_CALL_BYTES = 512

/** What this file needs to know about a write to put it in order. */
export interface PendingWrite {
  readonly call: Call
  /** Returns what the write touches. It is computed on demand, because most writes find nothing to wait for. */
  readonly touches: () => Touches
  readonly isMessage?: boolean
  /** Whether the write has not got past the `write` hooks yet, for example because it waits for its authorization. */
  readonly isInTap?: (() => boolean) | undefined
}

/** The store on which a write is made. */
type Origin = Pick<Backend, 'log' | 'clock' | 'lane'>

/**
 * The postponed writes of one caller. Each write registers a "hold" in both `Overlaps`. A later write waits for an
 * earlier write by waiting until that hold is released.
 */
class Lane {
  /** One hold for each write, on the keys that it touches. It is released when the write is proposed or has failed. */
  readonly unproposed = new Overlaps()
  /** One hold for each write that messages still wait for. It can be released early, at `TAP_PATIENCE_MS`. */
  readonly beforeMessages = new Overlaps()
  /** The number of unproposed writes for which `isInTap` was still true at their time limit. */
  overdue = 0
}

export class PostponedWrites {
  readonly #limitBytes: number
  /** Memory of the writes that are not proposed yet, and of abandoned ones that a plugin is still processing. */
  #heldBytes = 0
  /** The lanes that are not empty, by `laneKey`. */
  readonly #lanes = new Map<unknown, Lane>()

  #total = 0

  /** @param limitBytes bound of the memory of all waiting writes. */
  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes
  }

  /** Whether no write waits. */
  get isIdle(): boolean {
    return this.#lanes.size === 0
  }

  /** How many writes have ever been postponed. It tells the caller of a write whether that write was postponed. */
  get total(): number {
    return this.#total
  }

  /** Whether the caller that has this `Backend.lane` has any postponed writes. */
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
   * Calls `prepare` at once. Then calls `go` with its result, as soon as that result is ready and the earlier writes
   * that this write must follow have been proposed or have failed. If there is nothing to wait for, `go` is called
   * synchronously. The wait ends with an error when the call times out.
   *
   * @param bytes the memory that the write uses until it is proposed.
   * @param go proposes the write.
   * @throws `OVERLOADED` - the waiting writes use too much memory already. `prepare` was not called.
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
    this.#total++
    this.#heldBytes += bytes
    void Promise.allSettled([prepared, gone]).then(() => (this.#heldBytes -= bytes))
    return gone.then(({ answer }) => answer)
  }

  /**
   * Waits for the write's turn, and resolves as soon as `go` has been called. The promise from `go` is wrapped in an
   * object. Otherwise this async function would resolve only when the write has been applied.
   */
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
    // At the time limit, let messages pass this write if it has not got past the hooks yet. Also let them pass if it
    // waits for an earlier write while the lane has an overdue write, because it may be stuck behind that write. On a
    // plugin's store the limit is 0, because hook functions themselves publish through that store.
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

/**
 * Returns the key of the caller's lane in `#lanes`. A store without a `lane` serves many callers. They are then told
 * apart by their kind and their token.
 */
const laneKey = ({ lane }: Origin, { caller, options }: Call): unknown =>
  lane ?? `${caller} ${String(options.token)}`

/**
 * Begins to wait for the holds that overlap `touches`. `free` resolves when all those holds are released, and releasing
 * `claim` cancels the wait. Both fields are undefined if no hold overlaps.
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
