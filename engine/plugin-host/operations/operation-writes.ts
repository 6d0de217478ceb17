/**
 * Follows the writes of one call of a plugin's operation, and lets the caller's later writes pass as early as is safe.
 * A write is first begun, then normally "proposed" (handed to the replicated log, which fixes its position), and
 * finally ends. A write that may be repeated after a conflict, as a transaction function is, has no final position
 * until it ends.
 *
 * Invariant: nothing here lets a later call pass while a write of this call has begun and is not proposed. The one
 * exception is a call for which later writes wait only until its `start`.
 */
import type { CallOrder } from '../../calls/order/call-order.ts'
import type { WriteStep } from '../../calls/order/steps.ts'
import type { Turn } from '../../calls/order/turn.ts'

/** What the caller's later writes wait for: the end of the call, the writes that it has begun, or only its start. */
export type WaitTarget = 'end' | 'begunWrites' | 'start'

/**
 * How far the call's writes have come. It is derived anew after each change.
 *
 *   progress      meaning                                                   the later calls that may pass
 *   working       a write is not proposed yet, or the call is between two   none
 *   awaitingLog   the open writes are proposed, but more may follow         after a second, those on other keys
 *   finishing     the last write is proposed, but may be repeated           those on other keys
 *   proposed      all writes have their final position                      all writes, but no reader of its keys
 *   ended         all writes have ended                                     all
 */
type Progress = 'working' | 'awaitingLog' | 'finishing' | 'proposed' | 'ended'

export class OperationWrites {
  readonly #order: CallOrder
  readonly #turn: Turn
  /** Changes at most once, when the operation's `run` returns. */
  #waitTarget: WaitTarget = 'end'

  /** How many writes have begun and not ended. These are counts, because a call may have thousands of open writes. */
  #open = 0
  /** How many of the open writes are not proposed yet. */
  #unproposed = 0
  /** How many of the open writes may be repeated. */
  #repeatable = 0
  #latestWrite: Write | undefined

  /** True from `call.nextWriteIsLast()` until the next write begins, which then becomes `#announcedLastWrite`. */
  #isNextWriteLast = false
  #announcedLastWrite: Write | undefined

  constructor(order: CallOrder, turn: Turn) {
    this.#order = order
    this.#turn = turn
  }

  begin(mayRepeat: boolean): WriteStep {
    const write = new Write(this, mayRepeat)
    this.#latestWrite = write
    if (this.#isNextWriteLast) this.#announcedLastWrite = write
    this.#isNextWriteLast = false
    this.#open++
    this.#unproposed++
    if (mayRepeat) this.#repeatable++
    return write
  }

  markNextAsLast(): void {
    this.#isNextWriteLast = true
  }

  /** Reports that the operation's `run` has returned, which settles what later writes wait for. */
  onRunReturned(waitTarget: WaitTarget): void {
    this.#waitTarget = waitTarget
    if (waitTarget === 'start') this.#order.queue.markProposed(this.#turn)
    this.#moveTurn()
  }

  /** Whether `value` is the very promise that the operation received for its only open write. */
  isPromiseOfOnlyWrite(value: unknown): boolean {
    return this.#open === 1 && value === this.#latestWrite?.promise
  }

  #progress(): Progress {
    if (this.#unproposed > 0) return 'working'
    if (this.#waitTarget === 'end') {
      if (this.#announcedLastWrite?.isProposed === true) return 'finishing'
      return this.#open > 0 ? 'awaitingLog' : 'working'
    }
    if (this.#open === 0) return 'ended'
    return this.#repeatable > 0 ? 'finishing' : 'proposed'
  }

  /** Tells the queue the progress. A turn never moves back, so what has been allowed to pass stays allowed. */
  #moveTurn(): void {
    const { queue } = this.#order
    const progress = this.#progress()
    if (progress === 'awaitingLog') queue.setAsideIfOverdue(this.#turn)
    else if (progress === 'finishing') queue.leaveAs(this.#turn, 'finishing')
    else if (progress === 'proposed') queue.markProposed(this.#turn)
    else if (progress === 'ended') queue.end(this.#turn)
  }

  // ---------------------------------------------------------------------- the reports of a `Write`

  onProposed(write: Write, result: Promise<unknown> | undefined): void {
    // While this call holds up others, the time in which it only waits for the log must not count against it.
    if (result !== undefined && this.#turn.state !== 'proposed') this.#order.ticks.noteWrite(result)
    if (write.isProposed) return
    write.isProposed = true
    this.#unproposed--
    this.#moveTurn()
  }

  onEnded({ isProposed, mayRepeat }: Write): void {
    this.#open--
    if (!isProposed) this.#unproposed--
    if (mayRepeat) this.#repeatable--
    this.#moveTurn()
  }
}

/** The code that carries out a write reports its progress here. */
class Write implements WriteStep {
  readonly mayRepeat: boolean
  readonly #writes: OperationWrites
  isProposed = false
  promise: Promise<unknown> | undefined

  constructor(writes: OperationWrites, mayRepeat: boolean) {
    this.#writes = writes
    this.mayRepeat = mayRepeat
  }

  returnedAs(promise: Promise<unknown>): void {
    this.promise = promise
  }

  proposed(result: Promise<unknown> | undefined): void {
    this.#writes.onProposed(this, result)
  }

  done(): void {
    this.#writes.onEnded(this)
  }

  failed(): void {
    this.done()
  }
}
