/**
 * Keeps the writes of a plugin's operation in the order in which its caller made its calls. An operation is a method
 * that a plugin adds to the store, and `run` is the plugin's function that carries it out. `run` may read and await
 * before it writes. If a caller starts an operation and then calls `db.put` without awaiting, the put could otherwise
 * overtake the operation's write.
 *
 * So each such call takes a "turn", a place in its caller's queue. An `OperationTurn` is used in this order:
 *
 * 1. The constructor takes the turn.
 * 2. `waitToStart` waits for the earlier calls, as far as the operation's rules demand.
 * 3. `run` calls the plugin's function. The store announces each of its writes with `beginWrite`, and holds it back
 *    with `waitToWrite` until the earlier calls have "proposed" theirs, that is, handed them to the replicated log.
 * 4. `end` lets all later calls pass. `#waitTargetAfter` says for which calls later writes may pass sooner.
 *
 * An operation can declare in `touches` which keys a call reads and writes. It is "undeclared" if it has none of the
 * options `touches`, `order` and `passes` (operation.ts). Its calls may then use any key, and so run one at a time.
 */
import type { Touched } from '../../../core/api/operations.ts'
import { isThenable } from '../../../core/base/guards.ts'
import type { Call } from '../../calls/call-options.ts'
import type { UsedKey } from '../../calls/operation.ts'
import type { CallOrder } from '../../calls/order/call-order.ts'
import type { Touches } from '../../calls/order/overlaps.ts'
import type { Steps, WriteStep } from '../../calls/order/steps.ts'
import { touchesOfCall } from '../../calls/order/touches.ts'
import type { Turn } from '../../calls/order/turn.ts'
import { type KeysTest, keysTestOf } from './declared-keys.ts'
import type { Registered } from './operation-calls.ts'
import { declaredTouches, rulesOf } from './operation-order.ts'
import { OperationWrites, type WaitTarget } from './operation-writes.ts'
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
    // A call is unordered if a backlog of calls of its undeclared operation has delayed others for too long.
    const waitTarget = isUnordered ? 'start' : this.#waitTargetAfter(returned)
    this.#mayDelayAllWrites = rules.kind === 'undeclared' && isThenable(returned)
    this.#warnOfDelay()
    this.#writes.onRunReturned(waitTarget)
    return returned
  }

  /** What later writes wait for, once the operation's `run` has returned this value. */
  #waitTargetAfter(returned: unknown): WaitTarget {
    const { kind, readsFirst } = this.#turn.rules
    // Only a `pipelined` call does not read first. Its order covers the writes that `run` begins before it returns.
    if (!readsFirst) return 'begunWrites'
    // The orders `exclusive` and `grouped` promise an operation without `touches` that later writes wait for its end.
    const isPromisedEnd = kind !== 'undeclared' && this.#declared === undefined
    if (isPromisedEnd) return 'end'
    // `run: (call) => call.store.put(key, value)` returns the promise of its write, so it ends with that write.
    return this.#writes.isPromiseOfOnlyWrite(returned) ? 'begunWrites' : 'end'
  }

  /** Ends the turn. It must be called however the call ends. */
  end(): void {
    this.#warnOfDelay()
    this.#order.queue.end(this.#turn)
  }

  /** Warns the plugin's author if this call of an undeclared operation delays other calls, or has delayed them. */
  #warnOfDelay(): void {
    if (this.#mayDelayAllWrites && this.#order.slowCalls.hasDelayedOthers(this.#turn))
      this.#warnings.delayedWrites(this.#registered)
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
  check(usedKeys: readonly UsedKey[], isRead: boolean): void {
    if (this.#declared === undefined) return
    this.#areDeclared ??= keysTestOf(this.#declared)
    if (!this.#areDeclared(usedKeys, isRead)) this.#warnings.undeclaredKey(this.#registered)
  }
}
