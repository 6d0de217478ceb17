/**
 * Keeps the writes of a plugin's operation in the order in which its caller made its calls. An operation is a method
 * that a plugin adds to the store, and `run` is the plugin's function that carries it out. `run` may read and await
 * before it writes. If a caller starts an operation and then calls `db.put` without awaiting, the put could otherwise
 * overtake the operation's write.
 *
 * So the application and each client have a queue, the `CallOrder` (calls/order/call-order.ts). A "turn" is the place
 * of one call in that queue. operation-calls.ts creates an `OperationTurn` for each ordered call. `call.store`,
 * `call.space` and `call.propose` report the writes of `run` to it, through the interface `Steps`. A write is first
 * begun, then normally "proposed" (handed over for the replicated log, which fixes its position), and finally ends.
 *
 * From these reports, this class tells the queue when the caller's later writes may go ahead. The main cases are:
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
import type { Key } from '../../../core/api/types.ts'
import { isThenable } from '../../../core/base/guards.ts'
import type { Call } from '../../calls/call-options.ts'
import type { CallOrder } from '../../calls/order/call-order.ts'
import type { Touches } from '../../calls/order/overlaps.ts'
import type { Steps, WriteStep } from '../../calls/order/steps.ts'
import { touchesOfCall } from '../../calls/order/touches.ts'
import type { Turn } from '../../calls/order/turn.ts'
import type { Registered } from './operation-calls.ts'
import { declaredTouches, rulesOf } from './operation-order.ts'
import type { OrderWarnings } from './order-warnings.ts'

export class OperationTurn implements Steps {
  readonly #order: CallOrder
  readonly #turn: Turn
  readonly #registered: Registered
  readonly #call: Call
  readonly #warnings: OrderWarnings
  /** What the operation's `touches` returned for this call's input. Undefined if the operation has no `touches`. */
  readonly #declared: readonly Touched[] | undefined
  /**
   * Two functions, created at the first `check`. One tests whether `#declared` lists a key at all, and the other
   * whether it lists the key as one that the call writes.
   */
  #isListed: ((key: Key) => boolean) | undefined
  #isListedAsWritten: ((key: Key) => boolean) | undefined
  /**
   * Set while a write of this call waits for earlier calls. Further writes of this call await the same promise, and so
   * resume in the order in which they were made.
   */
  #waiting: Promise<void> | undefined
  #isNextWriteLast = false
  /** The write that followed `call.nextWriteIsLast()`. */
  #markedWrite: Write | undefined
  #latestWrite: Write | undefined
  /** Whether later calls need to wait only for the writes that this call has already begun, and not for its end. */
  #hasBegunAllWrites = false
  /** Whether the operation is undeclared and `run` returned a promise. Such a call can hold back all later writes. */
  #holdsAllWrites = false
  /** The number of this call's writes that have begun and not yet ended. */
  #writes = 0
  /** How many of the writes in `#writes` have not been proposed yet. */
  #unproposed = 0
  /** How many of the writes in `#writes` may be made again after a conflict, as a transaction function is. */
  #repeatable = 0

  /**
   * Adds the call to its caller's queue, `order`, unless it is a dry run. `OperationCalls` creates the turn, and
   * must call `end` on it, or later calls would keep waiting for this one.
   *
   * @throws if the operation's function `touches` or `order` throws, or returns an invalid result.
   */
  constructor(
    order: CallOrder,
    registration: Registered,
    call: Call,
    input: object,
    warnings: OrderWarnings,
  ) {
    this.#order = order
    this.#registered = registration
    this.#call = call
    this.#warnings = warnings
    this.#declared = declaredTouches(registration, input)
    this.#turn = order.queue.take(
      rulesOf(registration, input, call),
      touchesOfCall(this.#declared, call),
      registration.name,
    )
  }

  /**
   * Tells the queue that the call has already waited for `waitedMs` in its client. When calls of an undeclared
   * operation pile up for too long, the queue makes them "unordered": later writes then wait only for their start. If
   * the queue did that to this operation during `waitedMs`, it makes this call unordered too.
   */
  joinBacklog(waitedMs: number): void {
    this.#order.slowCalls.joinBacklog(this.#turn, waitedMs)
  }

  /** Resolves when `run` may start. Returns undefined if it may start now. Rejects like `CallOrder.wait`. */
  waitToStart(): Promise<void> | undefined {
    return this.#order.queue.wait(this.#turn, 'start', this.#call)
  }

  /** Calls the operation's `run`, and decides from what it returns how long later writes have to wait. */
  run(operationCall: object, input: object): unknown {
    const { rules, isUnordered } = this.#turn
    const returned = this.#registered.operation.run(operationCall as never, input as never)
    const isOnlyWrite = this.#writes === 1 && returned === this.#latestWrite!.promise
    // If `run` returned the promise of its only write, later writes need to wait only for that write. The exception is
    // an operation with the order `exclusive` or `grouped` and no `touches`. Its author is promised that later writes
    // wait for the end of the call.
    const endsWithWrite = isOnlyWrite && (rules.kind === 'undeclared' || this.#declared !== undefined)
    this.#hasBegunAllWrites = endsWithWrite || isUnordered || !rules.readsFirst
    this.#holdsAllWrites = rules.kind === 'undeclared' && isThenable(returned)
    this.#warnOfDelay()
    // A call is unordered if a backlog of calls of its undeclared operation has delayed others for too long. Later
    // writes then wait only for its start.
    if (isUnordered) this.#order.queue.letAllPass(this.#turn)
    this.#reportProgress()
    return returned
  }

  /** Ends the turn. It must be called however the call ends. */
  end(): void {
    this.#warnOfDelay()
    this.#order.queue.end(this.#turn)
  }

  /** Warns the plugin's author if this call of an undeclared operation delays other calls, or has delayed them. */
  #warnOfDelay(): void {
    const { later } = this.#turn
    const runTicks = this.#order.slowCalls.runTicksOf(this.#turn)
    if (this.#holdsAllWrites && (later !== undefined || runTicks > 0))
      this.#warnings.delayedWrites(this.#registered)
  }

  // ---------------------------------------------------------------------- the reads and writes of `run`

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
    this.#waiting = this.#order.queue.wait(this.#turn, 'write', this.#call)
    // If the wait fails, `#waiting` keeps the rejected promise, so all further writes of this call fail too.
    this.#waiting?.then(
      () => (this.#waiting = undefined),
      () => undefined,
    )
    return this.#waiting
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

  /**
   * Warns the plugin's author if one call of the store uses a key that the operation has not declared.
   *
   * @param touches the keys of that store call. An object stands for a key that is read. A string stands for a key that
   *   is written, unless `isRead` is true.
   */
  check(touches: Touches, isRead: boolean): void {
    const mayRead = (this.#isListed ??= keyMatcherOf(this.#declared!))
    const mayWrite = (this.#isListedAsWritten ??= keyMatcherOf(
      this.#declared!.filter((touch) => touch.isRead !== true),
    ))
    const isDeclared = (touch: Key | Touched): boolean =>
      typeof touch === 'string' ? (isRead ? mayRead : mayWrite)(touch) : mayRead(touch.key!)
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
    // The queue limits how long a call may hold up later calls. Give it the promise of this write, so that it can tell a
    // slow call from one that is only waiting for the log.
    if (result !== undefined && this.#turn.state !== 'proposed') this.#order.ticks.noteWrite(result)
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

  /**
   * Tells the queue how far the call has got. It reports nothing while a write has begun but has not been proposed.
   * - `end`: the call has begun all its writes, and they have ended, so nothing has to wait for the call.
   * - `proposed`: the call's writes are all proposed, and none can be repeated. Later writes may follow.
   * - `finishes`: the last write is proposed, but may be repeated. Later writes that do not overlap the call may
   *   follow.
   * - `continues`: the call may begin more writes. The queue lets unrelated writes pass if the call is taking too long.
   */
  #reportProgress(): void {
    const order = this.#order
    const turn = this.#turn
    if (this.#unproposed > 0) return
    if (this.#hasBegunAllWrites && this.#writes === 0) order.queue.end(turn)
    else if (this.#hasBegunAllWrites && this.#repeatable === 0) order.queue.letAllPass(turn)
    else if (this.#hasBegunAllWrites || this.#markedWrite?.isProposed === true)
      order.queue.leaveAs(turn, 'finishing')
    else if (this.#writes > 0) order.queue.setAsideIfOverdue(turn)
  }
}

/**
 * One write of `run`. The code that carries out the write reports its progress here, which passes it on to the turn.
 */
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

/**
 * Returns a function that tests whether `declared` lists a key of the application, by itself or by a prefix. Items with
 * a `space` do not describe the application's keys, and are ignored.
 */
function keyMatcherOf(declared: readonly Touched[]): (key: Key) => boolean {
  const ofApplication = declared.filter(({ space = '' }) => space === '')
  const keys = new Set(ofApplication.map(({ key }) => key))
  const prefixes = ofApplication.flatMap(({ prefix }) => prefix ?? [])
  return (key) => keys.has(key) || prefixes.some((prefix) => key.startsWith(prefix))
}
