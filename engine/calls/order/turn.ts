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
 * A turn goes from `queued` to `proposed`, either directly or through one of the other two states, and never back.
 *
 * - `queued`: the call has writes to make, and all later writes wait for it. Only in this state is it in the queue.
 * - `finishing`: it has proposed its last write, but may repeat it after a conflict. Overlapping calls wait for it.
 * - `aside`: it is slow, and has left the queue so that others can pass. Overlapping calls wait for it.
 * - `proposed`: later writes need not wait for it. Overlapping calls that read first may still wait for it to end.
 */
type TurnState = 'queued' | 'finishing' | 'aside' | 'proposed'

/** The holds of one caller's calls. */
export interface CallerHolds {
  /** Writes that may not be applied yet. A call that reads before it writes must see them. */
  readonly unapplied: UnappliedWrites
  /** One hold for each turn in the state of the same name. */
  readonly finishing: Overlaps
  readonly aside: Overlaps
}

export class Turn implements Linked<Turn> {
  /** The neighbours in the queue, which `LinkedList` maintains. */
  earlier: Turn | undefined
  later: Turn | undefined
  /**
   * Set by `TurnQueue` while the call waits for permission. After a timeout it stays set until the call is woken or ends.
   * It is a field, because a map of the blocked turns slows down a large burst.
   */
  blocked: { readonly step: Step; readonly wait: TimedWait } | undefined
  readonly rules: TurnRules
  /** The keys that the call reads or writes. Undefined means any key, so that the call overlaps every other call. */
  readonly touches: Touches
  /** The name of the plugin's operation. Undefined for other calls, such as a `put`. */
  readonly operation: string | undefined
  /** When the call was made (see ticks.ts). */
  readonly takenAtTick: number
  readonly #holds: CallerHolds

  #state: TurnState = 'queued'
  /** How far forward the turn has come in the queue. It stays when the turn leaves. */
  #position: 'farBack' | 'nearFront' | 'front' = 'farBack'
  #hasStarted = false
  #isUnordered = false

  // The call's claims in `#holds`. They are plain fields, because most calls of operations create a turn.
  #unappliedHold: Claim | undefined
  #finishingOrAsideHold: Claim | undefined
  #unappliedWait: Claim | undefined
  #finishingWait: Claim | undefined
  #asideWait: Claim | undefined

  constructor(holds: CallerHolds, tick: number, rules: TurnRules, touches: Touches, operation?: string) {
    this.#holds = holds
    this.takenAtTick = tick
    this.rules = rules
    this.touches = touches
    this.operation = operation
  }

  /** Whether the call may take the step without overtaking an earlier call that it has to follow. */
  may(step: Step): boolean {
    const { rules, earlier } = this
    const isGrouped = rules.kind === 'grouped'
    if (step === 'write') return earlier === undefined || isGrouped
    if (isGrouped && earlier?.hasStarted === true && earlier.operation === this.operation) return true
    const mayReadAhead = rules.readsFirst && !this.#isUnordered
    if (mayReadAhead) return this.#position !== 'farBack' && isFree(this.#unappliedWait)
    return this.#position === 'front' && isFree(this.#finishingWait) && isFree(this.#asideWait)
  }

  // ------------------------------------------------------------------------------------ the progress of the call

  get position(): 'farBack' | 'nearFront' | 'front' {
    return this.#position
  }

  moveUpTo(position: 'nearFront' | 'front'): void {
    this.#position = position
  }

  get hasStarted(): boolean {
    return this.#hasStarted
  }

  start(): void {
    this.#hasStarted = true
  }

  get state(): TurnState {
    return this.#state
  }

  /** From now on, only the later calls that overlap this one wait for it. The turn must be `queued`. */
  leaveAs(state: 'finishing' | 'aside'): void {
    this.#state = state
    this.#finishingOrAsideHold = this.#holds[state].hold(this.touches)
  }

  /** From now on, no later write waits for this call. */
  markProposed(): void {
    const state = this.#state
    this.#state = 'proposed'
    if (state === 'finishing' || state === 'aside') this.#holds[state].release(this.#finishingOrAsideHold)
  }

  // ------------------------------------------------------------------------------------ overlapping calls

  /** Makes later overlapping calls that read first wait, until `releaseReaders`. */
  holdReaders(): void {
    this.#unappliedHold = this.#holds.unapplied.hold(this.touches)
  }

  releaseReaders(): void {
    this.#holds.unapplied.release(this.#unappliedHold)
  }

  /** Waits for the earlier overlapping writes to be applied. `onFree` is called only if there are any. */
  waitForUnapplied(onFree: () => void): void {
    this.#unappliedWait = this.#holds.unapplied.wait(this.touches, onFree)
  }

  /** Waits in the same way for the overlapping calls that are `finishing`, and for those that are `aside`. */
  waitForCallsThatLeft(onFree: () => void): void {
    this.#finishingWait = this.#holds.finishing.wait(this.touches, onFree)
    // The keys of a transaction function are unknown here, so it would overlap every call that is aside. Instead it
    // waits before each read and before its commit, when the keys are known.
    const isTxnFunction = this.rules.kind === 'optimistic' && this.touches === undefined
    if (!isTxnFunction) this.#asideWait = this.#holds.aside.wait(this.touches, onFree)
  }

  get waitsForAside(): boolean {
    return !isFree(this.#asideWait)
  }

  stopWaiting(): void {
    this.#holds.unapplied.release(this.#unappliedWait)
    this.#holds.finishing.release(this.#finishingWait)
    this.#holds.aside.release(this.#asideWait)
  }

  get isUnordered(): boolean {
    return this.#isUnordered
  }

  /**
   * Lets an `undeclared` call that is part of a long backlog run beside others. It no longer waits for earlier writes
   * to be applied, and later calls wait only for its start.
   */
  makeUnordered(): void {
    this.#isUnordered = true
    this.#holds.unapplied.release(this.#unappliedWait)
  }
}
