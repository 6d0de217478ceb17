/**
 * Keeps a caller's writes in order when some of them cannot be proposed (handed to the replicated log) at once. Suppose
 * that a caller puts a large value and then deletes the same key, without awaiting the put. While the value is being
 * compressed, the delete must not overtake it.
 *
 * A write is postponed while it waits for a plugin's `write` hook, for compression, for the check of its token, or for
 * an answer from every member of the cluster. All writes do this preparation concurrently. Only their proposals wait
 * for each other, and a write that has to wait for another counts as postponed too.
 *
 * Each caller has a "lane", which is a table of the keys of its postponed writes. A write waits there for the earlier
 * writes that it has to follow, by the rule of order/call-order.ts. Writes of different lanes never wait for each
 * other. So a client with invalid tokens delays no other client. And a hook function can write any key through its
 * plugin's store, even while the application's write of that key waits for the hook function.
 *
 * A node has one `PostponedWrites`. It keeps the lanes, and limits the time and the memory that waiting writes take.
 */
import { ConcordError } from '../../../core/errors.ts'
import { type Call, withGrace } from '../options/call-options.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import { Overlaps, type Touches } from './overlaps.ts'
import { asPromise } from '../../helpers/maybe-promise.ts'

/** Memory of a postponed write, besides its keys and values. */
export const HELD_CALL_BYTES = 512

/** What must be known about a write to put it in order. The functions run on demand, because most writes find no lane. */
export interface PendingWrite {
  readonly call: Call
  /** Returns the keys on which later writes follow this one, or undefined for all. */
  readonly holds: () => Touches
  /** Returns the keys on which this write follows earlier ones, or undefined for all. */
  readonly follows: () => Touches
}

/** The `Backend` of the store on which a write is made. */
interface Origin {
  readonly log: ReplicatedLog
  readonly lane?: object | undefined
}

/**
 * Tells callers apart. A store that serves one caller has an object for this, `Backend.lane`. The callers of any other
 * store are told apart by a string of their kind and their token.
 */
type CallerId = object | string

export class PostponedWrites {
  readonly #limitBytes: number
  /** Memory of the writes that are not proposed yet, and of abandoned ones that a plugin is still processing. */
  #heldBytes = 0
  /** The lanes that are not empty, by their caller. */
  readonly #lanes = new Map<CallerId, Overlaps>()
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

  /** The postponed writes of this call's caller. Undefined if there are none. */
  laneOf(origin: Origin, call: Call): Overlaps | undefined {
    return this.isIdle ? undefined : this.#lanes.get(callerIdOf(origin, call))
  }

  /** Whether the write has to follow a postponed one. */
  mustWait(origin: Origin, write: PendingWrite): boolean {
    return this.laneOf(origin, write.call)?.overlaps(write.follows()) === true
  }

  /**
   * Calls `prepare` at once, and then `propose` with its result.
   *
   * If `prepare` returns no promise and the write need not wait, `propose` is called synchronously, so no later write
   * can get in between. Otherwise the write takes its place in the lane before this method returns. It stays there
   * until it is prepared and the earlier writes have left, or until the call times out.
   *
   * @param bytes the memory that the write uses until it is proposed.
   * @throws `OVERLOADED` - the waiting writes use too much memory already. `prepare` was not called.
   */
  inOrder<P, R>(
    origin: Origin,
    write: PendingWrite,
    bytes: number,
    prepare: () => P | Promise<P>,
    propose: (prepared: P) => Promise<R>,
  ): Promise<R> {
    if (!this.#hasRoomFor(bytes)) throw tooManyWait()
    const preparing = prepare()
    const isPrepared = !(preparing instanceof Promise)
    if (isPrepared && !this.mustWait(origin, write)) return propose(preparing)

    const proposing = this.#proposeLater(origin, write, preparing, propose)
    this.#total++
    this.#heldBytes += bytes
    // After a timeout, a plugin may still be preparing the write. Its memory is in use until both have ended.
    void Promise.allSettled([preparing, proposing]).then(() => {
      this.#heldBytes -= bytes
    })
    return proposing.then(({ answer }) => answer)
  }

  /** A write that is larger than the limit may wait if no other one does. */
  #hasRoomFor(bytes: number): boolean {
    return this.#heldBytes === 0 || this.#heldBytes + bytes <= this.#limitBytes
  }

  /**
   * Resolves as soon as the write has been proposed. The promise of its result is wrapped in an object, because this
   * async function would otherwise resolve only when the write has been applied.
   */
  async #proposeLater<P, R>(
    origin: Origin,
    write: PendingWrite,
    preparing: P | Promise<P>,
    propose: (prepared: P) => Promise<R>,
  ): Promise<{ readonly answer: Promise<R> }> {
    const callerId = callerIdOf(origin, write.call)
    const lane = this.#lanes.getOrInsertComputed(callerId, () => new Overlaps())
    const earlierWrites = Promise.withResolvers<void>()
    // The wait comes first, so that the write does not wait for its own hold.
    const wait = lane.isEmpty ? undefined : lane.wait(write.follows(), earlierWrites.resolve)
    const hold = lane.hold(write.holds())
    try {
      const ready = Promise.all([preparing, wait && earlierWrites.promise])
      const [prepared] = await origin.log.within(ready, withGrace(write.call))
      return { answer: asPromise(() => propose(prepared)) }
    } finally {
      lane.release(wait)
      lane.release(hold)
      if (lane.isEmpty) this.#lanes.delete(callerId)
    }
  }
}

const callerIdOf = ({ lane }: Origin, { caller, options }: Call): CallerId =>
  lane ?? `${caller} ${String(options.token)}`

const tooManyWait = (): ConcordError =>
  new ConcordError(
    'OVERLOADED',
    'too many writes wait for a plugin or for authorization; slow down and try again',
  )
