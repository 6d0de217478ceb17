/**
 * Follows the writes of one call of a plugin's operation, so that the caller's later calls can pass as early as is
 * safe. A write is first begun, then normally "proposed" (handed over for the replicated log, which fixes its
 * position), and finally ends. A write that may be repeated after a conflict, as a transaction function is, has no
 * final position until it ends.
 */
import type { CallOrder } from '../../calls/order/call-order.ts'
import type { WriteStep } from '../../calls/order/steps.ts'
import type { Turn } from '../../calls/order/turn.ts'

export class OperationWrites {
  readonly #order: CallOrder
  readonly #turn: Turn
  /** How many writes have begun and not ended. */
  #open = 0
  /** How many of the open writes are not proposed yet. */
  #unproposed = 0
  /** How many of the open writes may be repeated. */
  #repeatable = 0
  #latestWrite: Write | undefined
  #isNextWriteLast = false
  /** The write that followed `markNextAsLast`. */
  #markedWrite: Write | undefined
  #expectsMore = true

  constructor(order: CallOrder, turn: Turn) {
    this.#order = order
    this.#turn = turn
  }

  begin(mayRepeat: boolean): WriteStep {
    const write = new Write(this, mayRepeat)
    this.#latestWrite = write
    if (this.#isNextWriteLast) this.#markedWrite = write
    this.#isNextWriteLast = false
    this.#open++
    this.#unproposed++
    if (mayRepeat) this.#repeatable++
    return write
  }

  markNextAsLast(): void {
    this.#isNextWriteLast = true
  }

  /** From now on, later calls wait only for the writes that have begun, and not for the end of the call. */
  expectNoMore(): void {
    this.#expectsMore = false
  }

  /** Whether `value` is the very promise that the operation received for its only open write. */
  isPromiseOfOnlyWrite(value: unknown): boolean {
    return this.#open === 1 && value === this.#latestWrite?.promise
  }

  /**
   * Lets as many of the caller's later calls pass as the writes allow. None may pass a write that is not proposed yet.
   * While the last write may be repeated, the call is `finishing`, and only calls on other keys pass.
   */
  letLaterCallsPass(): void {
    const { queue } = this.#order
    if (this.#unproposed > 0) return
    if (this.#expectsMore) {
      if (this.#markedWrite?.isProposed === true) queue.leaveAs(this.#turn, 'finishing')
      else if (this.#open > 0) queue.setAsideIfOverdue(this.#turn)
    } else if (this.#open === 0) queue.end(this.#turn)
    else if (this.#repeatable === 0) queue.letAllPass(this.#turn)
    else queue.leaveAs(this.#turn, 'finishing')
  }

  // ---------------------------------------------------------------------- the reports of a `Write`

  onProposed(write: Write, result: Promise<unknown> | undefined): void {
    // While this call holds up others, the time in which it only waits for the log must not count against it.
    if (result !== undefined && this.#turn.state !== 'proposed') this.#order.ticks.noteWrite(result)
    if (write.isProposed) return
    write.isProposed = true
    this.#unproposed--
    this.letLaterCallsPass()
  }

  onEnded({ isProposed, mayRepeat }: Write): void {
    this.#open--
    if (!isProposed) this.#unproposed--
    if (mayRepeat) this.#repeatable--
    this.letLaterCallsPass()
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
