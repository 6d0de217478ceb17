/**
 * A `Turn` is one call's place in the queue that keeps a caller's writes in the order in which it made them. This file
 * holds the state of a turn, and the rule for when the call may go on (`may`). `CallOrder` in call-order.ts owns the
 * queue, and is the only code that changes a turn.
 *
 * Suppose that an application calls a plugin's operation that reads and then writes key k, and calls `put` on k without
 * awaiting it. Both calls take a turn. The `put` waits until the operation has "proposed" its write, that is, handed it
 * to the log. The write is "applied" later, and only then do reads see it.
 *
 * Two calls "overlap" if one writes a key that the other reads or writes. Besides the order of the queue, a call may
 * have to wait for particular overlapping calls. The earlier call then registers a "hold" on its keys, and the later
 * call registers a "wait". Both are a `Claim`. A wait is "free" when all holds that overlap it are released. They serve
 * two purposes:
 *
 * - A call that reads before it writes must see the earlier writes to its keys. Its `unappliedWait` waits for the
 *   `unappliedHold` of each such write.
 * - A call can leave the queue before it is done, so that unrelated calls can pass. Overlapping calls still must not:
 *   their `finishingWait` or `asideWait` waits for its `unproposedHold`.
 *
 * Time is counted in ticks of 50 ms, which pass only while some call is waiting.
 */
import type { Linked } from '../../helpers/linked-list.ts'
import { type Claim, type Touches, isFree } from './overlaps.ts'
import type { TimedWait } from './timed-waits.ts'

/** How a call is ordered. */
export interface TurnRules {
  /** The call reads before it writes, so it starts only when the earlier writes that overlap it are applied. */
  readonly readsFirst: boolean
  /**
   * Later calls stop waiting for this call once it has run for a second. Its code may be awaiting one of those later
   * calls, and without the limit neither could go on.
   */
  readonly hasTimeLimit: boolean
  /**
   * The plugin's operation declares neither its keys nor how it is to be ordered, so its calls run one at a time. They
   * may run side by side once their backlog has delayed some call for a second (see `isUnordered`).
   */
  readonly isUndeclared?: true
  /** Consecutive calls of this operation run side by side: each starts as soon as the one before it has started. */
  readonly isGrouped?: true
  /** The call writes nothing, so it never enters the queue, and no later call waits for it. */
  readonly isDryRun?: true
}

/** What a call asks permission for: to start running, or to propose a write. */
export type Step = 'start' | 'write'

export class Turn implements Linked<Turn> {
  /** The neighbours in the queue. Both are undefined unless `state` is `queued`. */
  earlier: Turn | undefined
  later: Turn | undefined
  readonly rules: TurnRules
  /**
   * The keys that the call reads or writes. Undefined means any key, so that the call overlaps every other call. Such a
   * call never becomes `finishing` or `aside`, because that would let no other call pass.
   */
  readonly touches: Touches
  /** The name of the plugin's operation. Undefined for other calls, such as a `put`. */
  readonly operation: string | undefined
  /** The tick count at which the call was made. It never decreases along the queue. */
  readonly takenAtTick: number
  /**
   * How far the call has come:
   *
   * - `queued`: it has writes to make, and later writes wait for it.
   * - `finishing`: it has proposed its last write, but may repeat it after a conflict. Overlapping calls wait for it.
   * - `aside`: it is slow, and has left the queue so that others can pass. Overlapping calls wait for it.
   * - `proposed`: later writes need not wait for it. Overlapping calls that read first may still wait for it to end.
   *
   * A turn goes from `queued` to `proposed`, either directly or through one of the other two states, and never back.
   * Invariant: the turn is in the queue if and only if its state is `queued`.
   */
  state: 'queued' | 'finishing' | 'aside' | 'proposed' = 'queued'
  /**
   * Whether the call has been allowed to start. Never reset. A call that reads first may start before it reaches the
   * front of the queue.
   */
  hasStarted = false
  /** Whether the turn has reached the front of the queue. Never reset. */
  hasBeenFirst = false
  /**
   * Whether the turn is near enough to the front to start early, if it has `rules.readsFirst`. This keeps the calls of
   * a large burst from all reading at once. Never reset. Invariant: if it is true for a queued turn, it is true for all
   * turns before that one.
   */
  isNearFront = false
  /**
   * Whether the call no longer has to run alone. This happens to a call with `rules.isUndeclared` that is part of a
   * long backlog. The call then does not wait for earlier writes to be applied, and later calls wait only for its
   * start. Invariant: if set, `unappliedWait` is free.
   */
  isUnordered = false
  /** The number of ticks for which the call has run. Counted only if `rules.hasTimeLimit`. */
  runTicks = 0
  /**
   * The tick count at which the call began to wait for an answer from every member of the cluster. If that takes long,
   * the call is set aside. Undefined while the call waits for no such answer.
   */
  asksSinceTick: number | undefined
  /**
   * Set while the call is blocked, until `may(waitsTo)` is true. It holds the promise that the call awaits, and the
   * deadline. A timeout rejects the promise, but this field stays set until the turn is resumed or ends.
   */
  waiting: TimedWait | undefined
  /** What the blocked call wants to do. Meaningless while `waiting` is undefined. */
  waitsTo: Step = 'start'
  /**
   * Makes later overlapping calls with `rules.readsFirst` wait until this turn ends, so that they read what it has
   * written. Undefined for a dry run, which writes nothing.
   *
   * Also undefined for an "optimistic" call: `db.txn(fn)`, or a write with the option `condition` or `expected`. Later
   * calls wait only for such a call to start. The function of a transaction may await one of the later calls, and with
   * a hold neither could go on.
   */
  unappliedHold: Claim | undefined
  /**
   * The hold that makes later overlapping calls wait after this call has left the queue. Invariant: it is held if and
   * only if `state` is `finishing` or `aside`.
   */
  unproposedHold: Claim | undefined
  /**
   * The wait for earlier overlapping writes to be applied. Set when the turn is created, and only if
   * `rules.readsFirst`.
   */
  unappliedWait: Claim | undefined
  /**
   * The wait for overlapping calls that are `finishing`. Set only if the turn reaches the front before it has started.
   */
  finishingWait: Claim | undefined
  /** The wait for overlapping calls that are `aside`. Set at the same moment as `finishingWait`. */
  asideWait: Claim | undefined

  constructor(rules: TurnRules, touches: Touches, operation: string | undefined, tick: number) {
    this.rules = rules
    this.touches = touches
    this.operation = operation
    this.takenAtTick = tick
  }

  /** Whether the call may start, or write, without overtaking an earlier call that it has to follow. */
  may(step: Step): boolean {
    const { rules, earlier } = this
    // A call may write when no call is ahead of it in the queue. Grouped calls write together once they have started.
    if (step === 'write') return earlier === undefined || rules.isGrouped === true
    // A grouped call starts as soon as the call before it has, if both are of the same operation.
    if (rules.isGrouped && earlier?.hasStarted === true && earlier.operation === this.operation) return true
    // A call that reads first may start near the front, once the earlier writes that overlap it are applied.
    if (rules.readsFirst && !this.isUnordered) return this.isNearFront && isFree(this.unappliedWait)
    // Any other call must reach the front, and then wait for the overlapping calls that left the queue unfinished.
    return this.hasBeenFirst && isFree(this.finishingWait) && isFree(this.asideWait)
  }

  /** Whether the call has started, and is not waiting for an earlier one. */
  get isRunning(): boolean {
    return this.hasStarted && this.waiting === undefined
  }
}
