/** One call in the order of its caller. Only `CallOrder` changes it. */
import type { Linked } from '../../base/linked-list.ts'
import { type Claim, type Touches, isFree } from './overlaps.ts'
import type { WaitingCall } from './waiting-calls.ts'

/** How a call is ordered. */
export interface TurnRules {
  /** The call reads before it writes, so it starts only when the earlier writes that overlap it are applied. */
  readonly readsFirst: boolean
  /** It loses its order once it has run for a second: it may be waiting for a later write. */
  readonly hasTimeLimit: boolean
  /** It also loses its order in a backlog of its operation. */
  readonly isUndeclared?: true
  /** It runs together with the call before it, if that is of the same operation. */
  readonly isGrouped?: true
  /** It writes nothing, so it never enters the queue, and no later call waits for it. */
  readonly isDryRun?: true
}

/** What a call may have to wait for. */
export type Step = 'start' | 'write'

export class Turn implements Linked<Turn> {
  /** Its neighbours in the queue. */
  earlier: Turn | undefined
  later: Turn | undefined
  readonly rules: TurnRules
  readonly touches: Touches
  readonly operation: string | undefined
  readonly takenAtTick: number
  /** See the diagram in call-order.ts. */
  state: 'queued' | 'finishing' | 'aside' | 'proposed' = 'queued'
  hasStarted = false
  hasBeenFirst = false
  /** It is among the first calls of the queue, which may read ahead. */
  isNearFront = false
  /** An undeclared call in a backlog: it waits for no write to be applied, and later calls wait only for its start. */
  isUnordered = false
  /** The ticks for which it has run. */
  runTicks = 0
  /** Set while it waits for all members. */
  asksSinceTick: number | undefined
  waiting: WaitingCall | undefined
  waitsTo: Step = 'start'
  unappliedHold: Claim | undefined
  /** Its hold while it is `finishing` or `aside`. */
  unproposedHold: Claim | undefined
  unappliedWait: Claim | undefined
  finishingWait: Claim | undefined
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

  /** It waits for no earlier call. */
  get isRunning(): boolean {
    return this.hasStarted && this.waiting === undefined
  }
}
