/**
 * A `Turn` is one call's place in the queue that keeps a caller's writes in the order in which it made them. It records
 * how far the call has come, and says whether the call may start or write. turn-queue.ts moves it along.
 *
 * Suppose that an application calls a plugin's operation that reads and then writes key k, and calls `put` on k without
 * awaiting it. Both calls take a turn. The `put` waits until the operation has "proposed" its write, that is, handed it
 * to the log. The write is "applied" later, and only then do reads see it.
 *
 * Two calls "overlap" if one writes a key that the other reads or writes. Besides its place in the queue, a call may
 * have to wait for particular overlapping calls. The earlier call then puts a "hold" on its keys, and the later call
 * registers a "wait" for the holds on its own keys (overlaps.ts).
 */
import { assert } from '../../../core/base/assert.ts'
import type { Linked } from '../../helpers/linked-list.ts'
import { type Claim, type Overlaps, type Touches, isFree } from './overlaps.ts'
import type { TimedWait } from './timed-waits.ts'
import type { UnappliedWrites } from './unapplied-writes.ts'

/** How a call is ordered. */
export interface TurnRules {
  /**
   * - `plain`: none of the following.
   * - `optimistic`: `db.txn(fn)`, or a write with the option `condition` or `expected`. Later calls wait only for its
   *   start, because the function of a transaction may await one of them.
   * - `grouped`: consecutive calls of this operation run side by side.
   * - `undeclared`: the operation declares neither its keys nor its order, so its calls run one at a time.
   * - `dryRun`: the call writes nothing, so it never enters the queue, and no later call waits for it.
   */
  readonly kind: 'plain' | 'optimistic' | 'grouped' | 'undeclared' | 'dryRun'
  /** The call reads before it writes, so it starts only when the earlier writes that overlap it are applied. */
  readonly readsFirst: boolean
  /**
   * Later calls stop waiting for this call once it has run for a second. Its code may be awaiting one of those later
   * calls, and without the limit neither could go on.
   */
  readonly hasTimeLimit: boolean
}

/** What a call asks permission for: to start running, or to propose a write. */
export type Step = 'start' | 'write'

/**
 * Which later writes wait for the call. A turn only moves down this table, and takes at most one of the middle rows.
 *
 *   state       the call                                                    the later writes that wait
 *   queued      has writes to make, and is in the queue                     all
 *   finishing   has proposed its last write, but may have to repeat it      those that overlap it
 *   aside       is slow, and has left the queue so that others can pass     those that overlap it
 *   proposed    has given its writes their final place in the log           none
 */
type TurnState = 'queued' | 'finishing' | 'aside' | 'proposed'

/** How far forward a turn has come in the queue. It never goes back, not even when the turn leaves the queue. */
type Position = 'farBack' | 'nearFront' | 'front'

/** What the turns of one caller share. */
export interface TurnContext {
  /** The holds of the writes that may not be applied yet. A call that reads first must see those writes. */
  readonly unapplied: UnappliedWrites
  /** One hold for each turn in the state of the same name. */
  readonly finishing: Overlaps
  readonly aside: Overlaps
  /** Called when one of a turn's waits has ended, so that its call may be able to start. */
  readonly onFree: (turn: Turn) => void
}

/** Invariant: each hold and wait is created by one transition, which happens once. Releasing it twice is harmless. */
export class Turn implements Linked<Turn> {
  readonly rules: TurnRules
  /** The keys that the call reads or writes. Undefined means any key, so that the call overlaps every other call. */
  readonly touches: Touches
  /** The name of the plugin's operation. Undefined for other calls, such as a `put`. */
  readonly operation: string | undefined
  /** When the call was made (see ticks.ts). */
  readonly takenAtTick: number
  readonly #context: TurnContext

  /** The neighbours in the queue, which `LinkedList` maintains. Both are undefined unless the turn is `queued`. */
  earlier: Turn | undefined
  later: Turn | undefined
  /**
   * Set by `TurnQueue` while the call waits for permission. After a timeout it stays set until the call is woken or
   * ends. It is a field, because a map of the blocked turns slows down a large burst.
   */
  blocked: { readonly step: Step; readonly wait: TimedWait } | undefined
  /** Set by `TurnQueue` when it first gives the call permission, and never cleared. */
  hasStarted = false

  #state: TurnState
  #position: Position
  /** See `makeUnordered`. */
  #isUnordered = false

  // What later calls wait for. The claims are plain fields, because an object for them would cost every call.
  /** Delays the overlapping calls that read first, from the beginning until `releaseReaders`. */
  readonly #readersHold: Claim | undefined
  /** Delays the overlapping writes while the turn is `finishing` or `aside`. */
  #writersHold: Claim | undefined

  // What this call waits for before it starts. A wait is undefined if there was nothing to wait for.
  /** For the overlapping writes that were not applied when the call was made. */
  readonly #unappliedWait: Claim | undefined
  /** For the overlapping turns that were `finishing` or `aside` when this one reached the front. */
  #finishingWait: Claim | undefined
  #asideWait: Claim | undefined

  constructor(context: TurnContext, tick: number, rules: TurnRules, touches: Touches, operation?: string) {
    this.#context = context
    this.takenAtTick = tick
    this.rules = rules
    this.touches = touches
    this.operation = operation
    const isDryRun = rules.kind === 'dryRun'
    this.#state = isDryRun ? 'proposed' : 'queued'
    this.#position = isDryRun ? 'nearFront' : 'farBack'
    if (rules.readsFirst) this.#unappliedWait = context.unapplied.wait(touches, () => context.onFree(this))
    // An optimistic call may await a later call. With a hold, neither could go on.
    if (!isDryRun && rules.kind !== 'optimistic') this.#readersHold = context.unapplied.hold(touches)
  }

  // ------------------------------------------------------------------------------------ what the call may do

  /** Whether the call may take the step without overtaking an earlier call that it has to follow. */
  may(step: Step): boolean {
    const { earlier, operation } = this
    // Only the first queued call may write, and those that have left the queue. Grouped calls write side by side.
    const isGrouped = this.rules.kind === 'grouped'
    if (step === 'write') return earlier === undefined || isGrouped
    const followsItsGroup = earlier?.hasStarted === true && earlier.operation === operation
    return (isGrouped && followsItsGroup) || this.#hasWaitedForEarlierCalls()
  }

  /** A call that reads first may start before it is at the front, because it asks again before it writes. */
  #hasWaitedForEarlierCalls(): boolean {
    const mayReadAhead = this.rules.readsFirst && !this.#isUnordered
    if (mayReadAhead) return this.#position !== 'farBack' && isFree(this.#unappliedWait)
    return this.#position === 'front' && isFree(this.#finishingWait) && isFree(this.#asideWait)
  }

  get state(): TurnState {
    return this.#state
  }

  get position(): Position {
    return this.#position
  }

  /** Whether the call has started, and is not waiting for an earlier one. */
  get isRunning(): boolean {
    return this.hasStarted && this.blocked === undefined
  }

  get waitsForAside(): boolean {
    return !isFree(this.#asideWait)
  }

  get isUnordered(): boolean {
    return this.#isUnordered
  }

  // ------------------------------------------------------------------------------------ transitions

  comeNearFront(): void {
    assert(this.#position === 'farBack', 'a turn only moves forward')
    this.#position = 'nearFront'
  }

  /** No earlier call is queued any more. Unless this call has started, it waits for those that have left the queue. */
  reachFront(): void {
    assert(this.#position === 'nearFront', 'a turn reaches the front once')
    this.#position = 'front'
    const { finishing, aside, onFree } = this.#context
    if (this.hasStarted || (finishing.isEmpty && aside.isEmpty)) return
    this.#finishingWait = finishing.wait(this.touches, () => onFree(this))
    // The keys of a transaction function are unknown here, so it would overlap every call that is aside. Instead it
    // waits before each read and before its commit, when the keys are known.
    const isTxnFunction = this.rules.kind === 'optimistic' && this.touches === undefined
    if (!isTxnFunction) this.#asideWait = aside.wait(this.touches, () => onFree(this))
  }

  /** From now on, only the later writes that overlap this call wait for it. */
  leaveAs(state: 'finishing' | 'aside'): void {
    assert(this.#state === 'queued', 'a turn leaves the queue once')
    this.#state = state
    this.#writersHold = this.#context[state].hold(this.touches)
  }

  /** From now on, no later write waits for this call. Allowed in every state, like the three methods below. */
  markProposed(): void {
    const state = this.#state
    this.#state = 'proposed'
    if (state === 'finishing' || state === 'aside') this.#context[state].release(this.#writersHold)
  }

  /** From now on, no later call that reads first waits for this call. */
  releaseReaders(): void {
    this.#context.unapplied.release(this.#readersHold)
  }

  /** Gives up the waits of a call that ends, perhaps without having started. */
  cancelWaits(): void {
    this.#context.unapplied.release(this.#unappliedWait)
    this.#context.finishing.release(this.#finishingWait)
    this.#context.aside.release(this.#asideWait)
  }

  /**
   * Lets an `undeclared` call that is part of a long backlog run beside others. It no longer waits for earlier writes
   * to be applied, and later calls wait only for its start.
   */
  makeUnordered(): void {
    this.#isUnordered = true
    this.#context.unapplied.release(this.#unappliedWait)
  }
}
