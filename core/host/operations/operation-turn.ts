/**
 * Follows the writes of one call of an operation, and tells the order of its caller (store/order/call-order.ts) when
 * later writes may proceed:
 *
 *   - when the call has ended;
 *   - when the write after `call.nextWriteIsLast()` is proposed;
 *   - when the writes are proposed that `run` has begun before it returned, if it is `pipelined` or has returned its only write.
 */
import type { Touched } from '../../api/operations.ts'
import type { Key } from '../../api/types.ts'
import { isThenable } from '../../base/guards.ts'
import type { Call } from '../../store/call-options.ts'
import type { CallOrder } from '../../store/order/call-order.ts'
import type { Touches } from '../../store/order/overlaps.ts'
import type { Steps, WriteStep } from '../../store/order/steps.ts'
import { touchesOfCall } from '../../store/order/touches.ts'
import type { Turn } from '../../store/order/turn.ts'
import type { Registered } from './operation-calls.ts'
import { declaredTouches, rulesOf } from './operation-order.ts'
import type { OrderWarnings } from './order-warnings.ts'

export class OperationTurn implements Steps {
  readonly #order: CallOrder
  readonly #turn: Turn
  readonly #registered: Registered
  readonly #call: Call
  readonly #warnings: OrderWarnings
  readonly #declared: readonly Touched[] | undefined
  #isListed: ((key: Key) => boolean) | undefined
  #isListedAsWritten: ((key: Key) => boolean) | undefined
  /** The wait of a write. Later writes share it, and so keep their order. */
  #waiting: Promise<void> | undefined
  #isNextWriteLast = false
  #markedWrite: Write | undefined
  #latestWrite: Write | undefined
  /** Whether later calls wait only for the writes that have already begun. */
  #hasBegunAllWrites = false
  /** Whether the call holds back all later writes: the operation is undeclared, and `run` has returned a promise. */
  #holdsAllWrites = false
  /** The numbers of the call's writes in progress: all, those that are not proposed, and those that may be repeated. */
  #writes = 0
  #unproposed = 0
  #repeatable = 0

  /**
   * Takes a turn in `order`. The caller must call `end` later.
   *
   * @throws like `declaredTouches`.
   */
  constructor(order: CallOrder, one: Registered, call: Call, input: object, warnings: OrderWarnings) {
    this.#order = order
    this.#registered = one
    this.#call = call
    this.#warnings = warnings
    this.#declared = declaredTouches(one, input)
    this.#turn = order.take(rulesOf(one, input, call), touchesOfCall(this.#declared, call), one.name)
  }

  /** See `CallOrder.joinBacklog`. */
  joinBacklog(waitedMs: number): void {
    this.#order.joinBacklog(this.#turn, waitedMs)
  }

  /** Resolves when `run` may start; undefined if it may now. See `CallOrder.wait`. */
  waitToStart(): Promise<void> | undefined {
    return this.#order.wait(this.#turn, 'start', this.#call)
  }

  /** Calls `run` of the operation. */
  run(operationCall: object, input: object): unknown {
    const { rules, isUnordered } = this.#turn
    const returned = this.#registered.operation.run(operationCall as never, input as never)
    const isOnlyWrite = this.#writes === 1 && returned === this.#latestWrite!.promise
    // Without `touches`, `exclusive` and `grouped` promise that later writes wait for the end of the call.
    const endsWithWrite = isOnlyWrite && (rules.isUndeclared === true || this.#declared !== undefined)
    this.#hasBegunAllWrites = endsWithWrite || isUnordered || !rules.readsFirst
    this.#holdsAllWrites = rules.isUndeclared === true && isThenable(returned)
    this.#warnOfDelay()
    if (isUnordered) this.#order.proposed(this.#turn)
    this.#reportProgress()
    return returned
  }

  /** Ends the turn. It must be called however the call ends. */
  end(): void {
    this.#warnOfDelay()
    this.#order.end(this.#turn)
  }

  #warnOfDelay(): void {
    const { later, runTicks } = this.#turn
    if (this.#holdsAllWrites && (later !== undefined || runTicks > 0))
      this.#warnings.delayedWrites(this.#registered)
  }

  // ------------------------------------------------------------------------------------ the steps of `run`

  nextWriteIsLast(): void {
    this.#isNextWriteLast = true
  }

  get touches(): Touches {
    return this.#turn.touches
  }

  get mayWrite(): boolean {
    return this.#turn.may('write')
  }

  waitToWrite(): Promise<void> | undefined {
    if (this.#waiting !== undefined) return this.#waiting
    this.#waiting = this.#order.wait(this.#turn, 'write', this.#call)
    // A rejected wait stays, and so refuses all further writes.
    this.#waiting?.then(
      () => (this.#waiting = undefined),
      () => undefined,
    )
    return this.#waiting
  }

  askMembers<R>(work: Promise<R>): Promise<R> {
    return this.#order.askMembers(this.#turn, work)
  }

  /** Whether the call's steps are checked against its `touches`. Pipelined calls are not checked, to keep them fast. */
  get isChecked(): boolean {
    return this.#declared !== undefined && this.#turn.rules.readsFirst
  }

  check(touches: Touches, isRead: boolean): void {
    const mayRead = (this.#isListed ??= keyMatcherOf(this.#declared!))
    const mayWrite = (this.#isListedAsWritten ??= keyMatcherOf(
      this.#declared!.filter((one) => one.isRead !== true),
    ))
    const isDeclared = (one: Key | Touched): boolean =>
      typeof one === 'string' ? (isRead ? mayRead : mayWrite)(one) : mayRead(one.key!)
    if (touches?.every(isDeclared) === false) this.#warnings.undeclaredKey(this.#registered)
  }

  beginWrite(mayRepeat: boolean): WriteStep {
    const write = (this.#latestWrite = new Write(this, mayRepeat))
    if (this.#isNextWriteLast) this.#markedWrite = write
    this.#isNextWriteLast = false
    this.#writes++
    this.#unproposed++
    if (mayRepeat) this.#repeatable++
    return write
  }

  writeProposed(write: Write, result: Promise<unknown> | undefined): void {
    if (result !== undefined && this.#turn.state !== 'proposed') this.#order.wrote(result)
    if (write.isProposed) return
    write.isProposed = true
    this.#unproposed--
    this.#reportProgress()
  }

  writeEnded({ isProposed, mayRepeat }: Write): void {
    this.#writes--
    if (!isProposed) this.#unproposed--
    if (mayRepeat) this.#repeatable--
    this.#reportProgress()
  }

  #reportProgress(): void {
    const order = this.#order
    const turn = this.#turn
    if (this.#unproposed > 0) return
    if (this.#hasBegunAllWrites && this.#writes === 0) order.end(turn)
    else if (this.#hasBegunAllWrites && this.#repeatable === 0) order.proposed(turn)
    else if (this.#hasBegunAllWrites || this.#markedWrite?.isProposed === true) order.finishes(turn)
    else if (this.#writes > 0) order.continues(turn)
  }
}

class Write implements WriteStep {
  promise: Promise<unknown> | undefined
  isProposed = false
  readonly mayRepeat: boolean
  readonly #turn: OperationTurn

  constructor(turn: OperationTurn, mayRepeat: boolean) {
    this.#turn = turn
    this.mayRepeat = mayRepeat
  }

  proposed(result: Promise<unknown> | undefined): void {
    this.#turn.writeProposed(this, result)
  }

  failed(): void {
    this.done()
  }

  done(): void {
    this.#turn.writeEnded(this)
  }
}

/** Returns a function that tests whether `declared` covers a key of the application. */
function keyMatcherOf(declared: readonly Touched[]): (key: Key) => boolean {
  const ofApplication = declared.filter(({ space = '' }) => space === '')
  const keys = new Set(ofApplication.map(({ key }) => key))
  const prefixes = ofApplication.flatMap(({ prefix }) => prefix ?? [])
  return (key) => keys.has(key) || prefixes.some((prefix) => key.startsWith(prefix))
}
