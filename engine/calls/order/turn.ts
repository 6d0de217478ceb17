/** One call in the order of its caller. Only `CallOrder` changes it. */
import type { Linked } from '../../helpers/linked-list.ts'
import { type Claim, type Touches, isFree } from './overlaps.ts'
import type { TimedWait } from './timed-waits.ts'

/** How a call is ordered. */
export interface TurnRules {
  /** The call reads before it writes, so it starts only when the earlier writes that overlap it are applied. */
  readonly readsFirst: boolean
  /** The call loses its order once it has run for a second, because it may be waiting for a later write. */
  readonly hasTimeLimit: boolean
  /** The operation declares no order. Its calls also lose their order when their backlog has delayed a call for a second. */
  readonly isUndeclared?: true
  /** The call runs together with the call before it, if that is of the same operation. */
  readonly isGrouped?: true
  /** The call writes nothing, so it never enters the queue, and no later call waits for it. */
  readonly isDryRun?: true
}

/** What a call may have to wait for. */
export type Step = 'start' | 'write'

export class Turn implements Linked<Turn> {
  /** The neighbours in the queue. Both are undefined unless `state` is `queued`. */
  earlier: Turn | undefined
  later: Turn | undefined
  readonly rules: TurnRules
  /** What the call reads or writes. If undefined, it overlaps every call, and is never `finishing` or `aside`. */
  readonly touches: Touches
  /** The name of the plugin's operation. Undefined for a call of `CallOrder.inTurn`. */
  readonly operation: string | undefined
  /** The tick count at which the call was made. It never decreases along the queue. */
  readonly takenAtTick: number
  /**
   * The state in the diagram of call-order.ts. It only moves forward.
   * Invariant: the turn is in the queue if and only if its state is `queued`.
   */
  state: 'queued' | 'finishing' | 'aside' | 'proposed' = 'queued'
  /** Whether the call has been allowed to start. Never reset. A call that reads first may start before it is first in the queue. */
  hasStarted = false
  /** Whether the turn has reached the front of the queue. Never reset. */
  hasBeenFirst = false
  /**
   * Whether the turn is near enough to the front to read ahead. Never reset.
   * Invariant: if it holds for a queued turn, it holds for all turns before that one.
   */
  isNearFront = false
  /**
   * Whether an undeclared call has lost its order in a backlog. It then waits for no write to be applied, and later calls wait
   * only for its start. Invariant: if set, `unappliedWait` is free.
   */
  isUnordered = false
  /** The number of ticks for which the call has run. Counted only if `rules.hasTimeLimit`. */
  runTicks = 0
  /** The tick count at which the call began to wait for all members. Undefined while it does not wait for them. */
  asksSinceTick: number | undefined
  /** The wait of the call; it has at most one. A wait that has timed out stays here until the turn is resumed or ends. */
  waiting: TimedWait | undefined
  /** The step that `waiting` is for. Meaningless without a wait. */
  waitsTo: Step = 'start'
  /** Delays later overlapping calls that read first. Held from `take` to `end`. Optimistic calls and dry runs have none. */
  unappliedHold: Claim | undefined
  /** Delays later overlapping calls. Invariant: it is held if and only if `state` is `finishing` or `aside`. */
  unproposedHold: Claim | undefined
  /** The wait for earlier overlapping writes to be applied. Set only by `take`, and only if `rules.readsFirst`. */
  unappliedWait: Claim | undefined
  /** The wait for overlapping calls that are `finishing`. Set only when the turn becomes first without having started. */
  finishingWait: Claim | undefined
  /** The wait for overlapping calls that are `aside`. Set at the same moment as `finishingWait`. */
  asideWait: Claim | undefined

  constructor(rules: TurnRules, touches: Touches, operation: string | undefined, tick: number) {
    this.rules = rules
    this.touches = touches
    this.operation = operation
    this.takenAtTick = tick
  }

  /** Whether no earlier call prevents the step. */
  may(step: Step): boolean {
    const { rules, earlier } = this
    if (step === 'write') return earlier === undefined || rules.isGrouped === true
    if (rules.isGrouped && earlier?.hasStarted === true && earlier.operation === this.operation) return true
    if (rules.readsFirst && !this.isUnordered) return this.isNearFront && isFree(this.unappliedWait)
    return this.hasBeenFirst && isFree(this.finishingWait) && isFree(this.asideWait)
  }

  /** Whether the call has started, and is not waiting for an earlier one. */
  get isRunning(): boolean {
    return this.hasStarted && this.waiting === undefined
  }
}
