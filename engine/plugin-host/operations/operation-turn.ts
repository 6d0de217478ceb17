/**
 * Keeps the writes of a plugin's operation in the order in which its caller made its calls. An operation is a method
 * that a plugin adds to the store, and `run` is the plugin's function that carries it out. `run` may read and await
 * before it writes. If a caller starts an operation and then calls `db.put` without awaiting, the put could otherwise
 * overtake the operation's write.
 *
 * So the application and each client have a queue, the `CallOrder` (calls/order/call-order.ts). A "turn" is the place
 * of one call in that queue. operation-calls.ts creates an `OperationTurn` for each ordered call. `call.store`,
 * `call.space` and `call.propose` report the writes of `run` to it, through the interface `Steps`.
 *
 * The caller's later writes may go ahead once this call's writes are "proposed", that is, handed over for the
 * replicated log. operation-writes.ts follows them. The main cases are:
 * - when the call has ended;
 * - when the write that follows `call.nextWriteIsLast()` has been proposed (writes that overlap the call still wait);
 * - when the writes that `run` began before it returned have been proposed, if `run` returned the promise of its only
 *   write (the method `run` below names an exception), or if the operation has the order `pipelined`.
 *
 * An operation can declare in `touches` which keys a call reads and writes. Two calls "overlap" if one writes a key
 * that the other reads or writes. An operation is "undeclared" if it has none of `touches`, `order` and `passes`, and
 * its calls then overlap every other call. operation.ts describes these options.
 */
import type { Touched } from '../../../core/api/operations.ts'
import { isThenable } from '../../../core/base/guards.ts'
import type { Call } from '../../calls/call-options.ts'
import type { CallOrder } from '../../calls/order/call-order.ts'
import type { Touches } from '../../calls/order/overlaps.ts'
import type { Steps, WriteStep } from '../../calls/order/steps.ts'
import { touchesOfCall } from '../../calls/order/touches.ts'
import type { Turn } from '../../calls/order/turn.ts'
import { type KeysTest, keysTestOf } from './declared-keys.ts'
import type { Registered } from './operation-calls.ts'
import { declaredTouches, rulesOf } from './operation-order.ts'
import { OperationWrites } from './operation-writes.ts'
import type { OrderWarnings } from './order-warnings.ts'

export class OperationTurn implements Steps {
  readonly #order: CallOrder
  readonly #turn: Turn
  readonly #writes: OperationWrites
  readonly #registered: Registered
  readonly #call: Call
  readonly #warnings: OrderWarnings
  /** What the operation's `touches` returned for this call's input. Undefined if the operation has no `touches`. */
  readonly #declared: readonly Touched[] | undefined
  /** Created at the first `check`. */
  #areDeclared: KeysTest | undefined
  /**
   * Set while a write of this call waits for earlier calls. Further writes of this call await the same promise, and so
   * resume in the order in which they were made. If the wait fails, it stays set, so that they all fail.
   */
  #writeWait: Promise<void> | undefined
  /** Whether the operation is undeclared and `run` returned a promise. Such a call can hold back all later writes. */
  #mayDelayAllWrites = false

  /**
   * Adds the call to its caller's queue, `order`, unless it is a dry run. `OperationCalls` creates the turn, and
   * must call `end` on it, or later calls would keep waiting for this one.
   *
   * @throws if the operation's function `touches` or `order` throws, or returns an invalid result.
   */
  constructor(order: CallOrder, registered: Registered, call: Call, input: object, warnings: OrderWarnings) {
    this.#order = order
    this.#registered = registered
    this.#call = call
    this.#warnings = warnings
    this.#declared = declaredTouches(registered, input)
    const rules = rulesOf(registered, input, call)
    this.#turn = order.queue.take(rules, touchesOfCall(this.#declared, call), registered.name)
    this.#writes = new OperationWrites(order, this.#turn)
  }

  /** Reports that the call has already waited for `waitedMs` in its client. See `SlowCalls.joinBacklog`. */
  joinBacklog(waitedMs: number): void {
    this.#order.slowCalls.joinBacklog(this.#turn, waitedMs)
  }

  /** Resolves when `run` may start. Returns undefined if it may start now. Rejects like `TurnQueue.wait`. */
  waitToStart(): Promise<void> | undefined {
    return this.#order.queue.wait(this.#turn, 'start', this.#call)
  }

  /** Calls the operation's `run`, and decides from what it returns how long later writes have to wait. */
  run(operationCall: object, input: object): unknown {
    const { rules, isUnordered } = this.#turn
    const returned = this.#registered.operation.run(operationCall as never, input as never)
    // An operation with the order `exclusive` or `grouped` and no `touches` is promised that later writes wait for its
    // end. Any other may end with its write, as in `run: (call) => call.store.put(key, value)`.
    const mayEndWithWrite = rules.kind === 'undeclared' || this.#declared !== undefined
    const endsWithWrite = mayEndWithWrite && this.#writes.isPromiseOfOnlyWrite(returned)
    const isPipelined = !rules.readsFirst
    if (endsWithWrite || isPipelined || isUnordered) this.#writes.expectNoMore()
    this.#mayDelayAllWrites = rules.kind === 'undeclared' && isThenable(returned)
    this.#warnOfDelay()
    // A call is unordered if a backlog of calls of its undeclared operation has delayed others for too long. Later
    // writes then wait only for its start.
    if (isUnordered) this.#order.queue.letAllPass(this.#turn)
    this.#writes.letLaterCallsPass()
    return returned
  }

  /** Ends the turn. It must be called however the call ends. */
  end(): void {
    this.#warnOfDelay()
    this.#order.queue.end(this.#turn)
  }

  /** Warns the plugin's author if this call of an undeclared operation delays other calls, or has delayed them. */
  #warnOfDelay(): void {
    if (!this.#mayDelayAllWrites) return
    const delaysOthers = this.#turn.later !== undefined || this.#order.slowCalls.runTicksOf(this.#turn) > 0
    if (delaysOthers) this.#warnings.delayedWrites(this.#registered)
  }

  // ---------------------------------------------------------------------- the reads and writes of `run`

  nextWriteIsLast(): void {
    this.#writes.markNextAsLast()
  }

  get touches(): Touches {
    return this.#turn.touches
  }

  get mayWrite(): boolean {
    return this.#turn.may('write')
  }

  waitToWrite(): Promise<void> | undefined {
    if (this.#writeWait !== undefined) return this.#writeWait
    this.#writeWait = this.#order.queue.wait(this.#turn, 'write', this.#call)
    this.#writeWait?.then(
      () => (this.#writeWait = undefined),
      () => undefined, // The write that waits reports the error.
    )
    return this.#writeWait
  }

  beginWrite(mayRepeat: boolean): WriteStep {
    return this.#writes.begin(mayRepeat)
  }

  askMembers<R>(work: Promise<R>): Promise<R> {
    return this.#order.slowCalls.askMembers(this.#turn, work)
  }

  /**
   * Whether the store must report the keys that `run` reads and writes to `check`. This needs an operation with
   * `touches`. Calls that are ordered as `pipelined` are not checked, to keep them fast.
   */
  get isChecked(): boolean {
    return this.#declared !== undefined && this.#turn.rules.readsFirst
  }

  /** Warns the plugin's author if one call of the store uses a key that the operation has not declared. */
  check(touches: Touches, isRead: boolean): void {
    if (this.#declared === undefined || touches === undefined) return
    this.#areDeclared ??= keysTestOf(this.#declared)
    if (!this.#areDeclared(touches, isRead)) this.#warnings.undeclaredKey(this.#registered)
  }
}
