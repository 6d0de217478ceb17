/**
 * Decides which of one caller's postponed writes (postponed-writes.ts) a later write of that caller must wait for.
 *
 *   later write              waits for
 *   a write of some keys     the writes that overlap it: both touch (read or write) a key, and at least one writes it
 *   a message                the writes that overlap it, which include all messages, and all active writes
 *   a write of unknown keys  all active writes
 *
 * A message is the write behind `db.publish`. A write is "active" until it leaves the lane or counts as stuck in a hook
 * function. Without that exception, a hook function that publishes a message and awaits it would wait for itself. A
 * write of unknown keys must not wait for a stuck write either, because all later writes wait for it.
 *
 * Invariant: a write waits only for writes that entered before it, so the waits within a lane form no cycle.
 */
import type { Call } from '../call-options.ts'
import { type Claim, Overlaps, type Touches, isFree } from '../order/overlaps.ts'

/** What must be known about a write to put it in order. */
export interface PendingWrite {
  readonly call: Call
  /** Returns its keys, or undefined if they are unknown. It runs on demand, because most writes find no lane. */
  readonly touches: () => Touches
  readonly isMessage?: boolean
  /** True while the write waits for its authorization or its `write` hooks. The maker of the write keeps this current. */
  readonly awaitsHooks?: boolean
}

/** The place of one write in a lane. */
export interface Place {
  /** When all these have resolved, it is the write's turn. */
  readonly earlierWrites: readonly Promise<void>[]
  /** Reports that the write has been in the lane for too long. If it is stuck, it stops being active. */
  readonly markOverdue: () => void
  /** Removes the write when it has been proposed or has failed, so that the writes behind it can go on. */
  readonly leave: () => void
}

/** A wait for earlier writes. */
interface Wait {
  readonly claim: Claim
  readonly ended: Promise<void>
  readonly cancel: () => void
}

export class Lane {
  /** Has a hold for every write in the lane, on the keys that it touches. */
  readonly #byKeys = new Overlaps()
  /** Has a hold for every active write. The holds name no keys, because they are only ever awaited all together. */
  readonly #active = new Overlaps()
  /** The writes in the lane that still awaited their hooks when they became overdue. */
  readonly #stuckInHooks = new Set<PendingWrite>()

  get isEmpty(): boolean {
    return this.#byKeys.isEmpty
  }

  /** Whether the write may skip `enter`. A write of unknown keys overlaps every write, so it may only in an empty lane. */
  isTurnOf(write: PendingWrite): boolean {
    if (write.isMessage === true && !this.#active.isEmpty) return false
    return !this.#byKeys.overlaps(write.touches())
  }

  /** Puts a write behind all that are in the lane. `Place.leave` must follow. */
  enter(write: PendingWrite): Place {
    const touches = write.touches()
    // The waits come first, so that the write does not wait for its own holds.
    const keysWait = touches === undefined ? waitForAll(this.#active) : waitFor(this.#byKeys, touches)
    const messageWait = write.isMessage === true ? waitForAll(this.#active) : undefined
    const waits = [keysWait, messageWait].filter((wait) => wait !== undefined)
    const keysHold = this.#byKeys.hold(touches)
    const activeHold = this.#active.hold([])

    const markOverdue = (): void => {
      const isStuck = write.awaitsHooks === true
      if (isStuck) this.#stuckInHooks.add(write)
      const mayBeBehindStuckWrite = this.#stuckInHooks.size > 0 && !isFree(keysWait?.claim)
      if (isStuck || mayBeBehindStuckWrite) this.#active.release(activeHold)
    }
    const leave = (): void => {
      this.#stuckInHooks.delete(write)
      for (const wait of waits) wait.cancel()
      this.#byKeys.release(keysHold)
      this.#active.release(activeHold)
    }
    return { earlierWrites: waits.map((wait) => wait.ended), markOverdue, leave }
  }
}

/** Begins to wait for the holds that overlap `touches`. Returns undefined if there are none. */
function waitFor(holds: Overlaps, touches: Touches): Wait | undefined {
  const { promise: ended, resolve } = Promise.withResolvers<void>()
  const claim = holds.wait(touches, resolve)
  return claim === undefined ? undefined : { claim, ended, cancel: () => holds.release(claim) }
}

/** Unknown keys overlap every hold. */
const waitForAll = (holds: Overlaps): Wait | undefined => waitFor(holds, undefined)
