/**
 * Decides which of one caller's postponed writes (postponed-writes.ts) a later write of that caller must wait for.
 *
 * - A write waits for the writes that overlap it. Two writes overlap if they touch (read or write) the same key, and at
 *   least one of them writes it.
 * - A message, which is the write behind `db.publish`, also waits for all other writes, except for those that are stuck
 *   in a hook function. Otherwise a hook function that publishes a message and awaits it would wait for itself. (All
 *   messages overlap each other, so a message never passes an earlier message.)
 * - A write that may touch every key waits like a message. It must not wait for a stuck write either, because all later
 *   writes wait for it.
 */
import type { Call } from '../call-options.ts'
import { type Claim, Overlaps, type Touches, isFree } from '../order/overlaps.ts'

const EVERY_KEY: Touches = undefined
/** A hold on no key delays only those who wait for `EVERY_KEY`. */
const NO_KEY: Touches = []

/** What must be known about a write to put it in order. */
export interface PendingWrite {
  readonly call: Call
  /** Returns what the write touches. It is computed on demand, because most writes find nothing to wait for. */
  readonly touches: () => Touches
  readonly isMessage?: boolean
  /** Whether the write still waits for its authorization or its `write` hooks. Absent if it is past them already. */
  readonly awaitsHooks?: boolean
}

/** A wait for earlier writes. */
interface Wait {
  /** Where the claim waits, and so where it must be released. */
  readonly holds: Overlaps
  /** Releasing this claim cancels the wait. */
  readonly claim: Claim
  readonly ended: Promise<void>
}

/** The place of one write in a lane. A wait is undefined if there was nothing to wait for. */
export interface Place {
  readonly write: PendingWrite
  readonly keysWait: Wait | undefined
  readonly messageWait: Wait | undefined
  /** Delays later writes that overlap this one. */
  readonly keysHold: Claim
  /** Delays later messages. */
  readonly messagesHold: Claim
}

export class Lane {
  /** Has the `keysHold` of every write in the lane. */
  readonly #keyHolds = new Overlaps()
  /** Has the `messagesHold` of every write that is not stuck. */
  readonly #messageHolds = new Overlaps()
  /** The writes that still awaited their hooks when `letMessagesPassIfStuck` was called. */
  readonly #stuckInHooks = new Set<Place>()

  get isEmpty(): boolean {
    return this.#keyHolds.isEmpty
  }

  /** Whether the write has no earlier one to wait for. */
  isTurnOf(write: PendingWrite): boolean {
    if (write.isMessage === true && !this.#messageHolds.isEmpty) return false
    return !this.#keyHolds.overlaps(write.touches())
  }

  /** Puts a write behind all that are in the lane. `leave` must follow. */
  enter(write: PendingWrite): Place {
    const touches = write.touches()
    const holdsToAwait = touches === EVERY_KEY ? this.#messageHolds : this.#keyHolds
    // The waits come first, so that the write does not wait for its own holds.
    const keysWait = waitFor(holdsToAwait, touches)
    const messageWait = write.isMessage === true ? waitFor(this.#messageHolds, EVERY_KEY) : undefined
    const keysHold = this.#keyHolds.hold(touches)
    const messagesHold = this.#messageHolds.hold(NO_KEY)
    return { write, keysWait, messageWait, keysHold, messagesHold }
  }

  /** Called for a write that has been in the lane for too long. It keeps delaying the writes that overlap it. */
  letMessagesPassIfStuck(place: Place): void {
    const isStuckItself = place.write.awaitsHooks === true
    if (isStuckItself) this.#stuckInHooks.add(place)
    const mayBeBehindStuckWrite = this.#stuckInHooks.size > 0 && !isFree(place.keysWait?.claim)
    if (isStuckItself || mayBeBehindStuckWrite) this.#messageHolds.release(place.messagesHold)
  }

  /** Removes a write that has been proposed or has failed, so that the writes behind it can go on. */
  leave(place: Place): void {
    this.#stuckInHooks.delete(place)
    place.keysWait?.holds.release(place.keysWait.claim)
    this.#keyHolds.release(place.keysHold)
    this.#messageHolds.release(place.messageWait?.claim)
    this.#messageHolds.release(place.messagesHold)
  }
}

/** Begins to wait for the holds that overlap `touches`. Returns undefined if there are none. */
function waitFor(holds: Overlaps, touches: Touches): Wait | undefined {
  const { promise: ended, resolve } = Promise.withResolvers<void>()
  const claim = holds.wait(touches, resolve)
  return claim === undefined ? undefined : { holds, claim, ended }
}
