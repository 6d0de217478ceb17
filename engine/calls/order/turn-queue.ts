/**
 * The queue in which one caller's calls wait for their turn to write. A call uses `take`, then `wait` before it starts
 * and before it writes, and finally `end`. In between, its turn may leave the queue, so that later writes can pass:
 *
 *   method         new state   when                                              the later writes that still wait
 *   leaveAs        finishing   the last write is proposed, but may be repeated   those on the same keys
 *   leaveAs        aside       the call is slow, or waits for a slow call        those on the same keys
 *   markProposed   proposed    all writes have their final place in the log      none
 *
 * Invariants:
 * - Order: a turn is in `#queued` if and only if its state is `queued`. Only this class changes that state.
 * - Order: only the first turn can become `finishing` or `aside`. So such turns are earlier than all queued ones.
 * - Progress: whatever may allow a blocked call to go on also passes its turn to `#wake`. A needless wake is harmless.
 * - No code of a call runs inside these methods. Waking a call only resolves its promise, so no call can re-enter them.
 */
import { assert } from '../../../core/base/assert.ts'
import type { Deadline } from '../../../core/base/time.ts'
import { Overlaps, type Touches } from './overlaps.ts'
import { ReadAheadList } from './read-ahead-list.ts'
import type { Ticks } from './ticks.ts'
import type { TimedWaits } from './timed-waits.ts'
import { type Step, Turn, type TurnContext, type TurnRules } from './turn.ts'
import type { UnappliedWrites } from './unapplied-writes.ts'

export class TurnQueue {
  /** The turns with a time limit, from their start until the next `markProposed` or `end`. Others only read it. */
  readonly timeLimited = new Set<Turn>()
  readonly #ticks: Ticks
  readonly #waits: TimedWaits
  readonly #context: TurnContext
  readonly #queued = new ReadAheadList()
  /** The work list of `#wake`. It is empty unless `#wake` is on the stack. */
  readonly #toWake: Turn[] = []

  constructor(ticks: Ticks, waits: TimedWaits, unapplied: UnappliedWrites) {
    this.#ticks = ticks
    this.#waits = waits
    this.#context = { unapplied, finishing: new Overlaps(), aside: new Overlaps(), onFree: this.#wake }
  }

  get first(): Turn | undefined {
    return this.#queued.first
  }

  /** True if a new write cannot overtake any earlier call. */
  get isIdle(): boolean {
    return this.first === undefined && this.#context.finishing.isEmpty && this.#context.aside.isEmpty
  }

  /** Creates the turn of a call, and adds it to the queue unless the call is a dry run. `end` must follow. */
  take(rules: TurnRules, touches: Touches, operation?: string): Turn {
    // Writes that took no turn get their hold only when a call needs to wait for them.
    const directWrites = rules.readsFirst ? this.#context.unapplied.holdDirect() : undefined
    if (directWrites !== undefined) this.#ticks.noteWrite(directWrites)
    const turn = new Turn(this.#context, this.#ticks.now, rules, touches, operation)
    if (turn.state === 'queued') this.#queued.push(turn)
    if (turn === this.first) this.#reachFront(turn)
    return turn
  }

  /**
   * Waits until the call may take the step. Returns undefined if it may do so now.
   *
   * @throws `TIMEOUT`, `AbortError` - with the outcome `not-applied`.
   */
  wait(turn: Turn, step: Step, deadline: Deadline): Promise<void> | undefined {
    assert(turn.blocked === undefined, 'a turn has one wait at a time')
    if (turn.may(step)) {
      this.#start(turn)
      return undefined
    }
    const wait = this.#waits.add(deadline)
    turn.blocked = { step, wait }
    return wait.outcome.promise
  }

  /** Waits for the calls that are aside and overlap these touches. Returns and rejects like `wait`. */
  waitForAside(touches: Touches, deadline: Deadline): Promise<void> | undefined {
    return this.#waits.forHolds(this.#context.aside, touches, deadline)
  }

  /** Ends a turn, so that no call waits for it any more. May be called again. */
  end(turn: Turn): void {
    turn.cancelWaits()
    this.#unblock(turn)
    this.markProposed(turn)
    turn.releaseReaders()
  }

  // ------------------------------------------------------------------------------------ leaving the queue

  /** Later writes no longer wait for the call. Overlapping calls that read first still do. May be called again. */
  markProposed(turn: Turn): void {
    if (turn.rules.hasTimeLimit) this.timeLimited.delete(turn)
    const wasQueued = turn.state === 'queued'
    turn.markProposed()
    if (wasQueued) this.#remove(turn)
  }

  /**
   * Lets the later calls pass that do not overlap this one. Does nothing if the turn is not first, or if it overlaps
   * everything, because then no write could pass it.
   */
  leaveAs(turn: Turn, state: 'finishing' | 'aside'): void {
    if (turn !== this.first || turn.touches === undefined) return
    turn.leaveAs(state)
    this.#remove(turn)
  }

  #remove(turn: Turn): void {
    const { later } = turn
    const movedUp = this.#queued.remove(turn)
    if (later !== undefined) this.#wake(later)
    if (movedUp !== undefined) this.#wake(movedUp)
  }

  // ------------------------------------------------------------------------------------ waking

  /**
   * Lets a call go on if it can. That may free the next call, and so on for thousands, which would overflow the stack.
   * So a nested `#wake` only adds its turn to the work list, and the outermost one works through that list.
   */
  readonly #wake = (turn: Turn): void => {
    const isNested = this.#toWake.length > 0
    this.#toWake.push(turn)
    if (isNested) return
    for (const next of this.#toWake) this.#goOnIfAllowed(next)
    this.#toWake.length = 0
  }

  #goOnIfAllowed(turn: Turn): void {
    if (turn === this.first && turn.position !== 'front') this.#reachFront(turn)
    if (turn.blocked === undefined || !turn.may(turn.blocked.step)) return
    this.#unblock(turn)
    this.#start(turn)
  }

  #unblock(turn: Turn): void {
    if (turn.blocked !== undefined) this.#waits.end(turn.blocked.wait)
    turn.blocked = undefined
  }

  #start(turn: Turn): void {
    if (turn.hasStarted) return
    turn.hasStarted = true
    if (turn.rules.hasTimeLimit) this.timeLimited.add(turn)
    // The next call of a group may start as soon as this one has.
    if (turn.rules.kind === 'grouped' && turn.later !== undefined) this.#wake(turn.later)
  }

  // ------------------------------------------------------------------------------------ the first turn

  /** From now on, all queued calls wait for this one. So it lets them pass if it is overdue, or cannot start. */
  #reachFront(turn: Turn): void {
    turn.reachFront()
    if (turn.isRunning) return this.setAsideIfOverdue(turn)
    if (turn.hasStarted || turn.may('start')) return

    // The call waits for one outside the queue. Later calls are not promised to follow an optimistic call's write.
    if (turn.rules.kind === 'optimistic') this.markProposed(turn)
    else if (this.#ticks.isOverdue(turn)) this.setAsideOrRelease(turn)
    else if (turn.waitsForAside) this.leaveAs(turn, 'aside')
  }

  setAsideIfOverdue(turn: Turn): void {
    if (this.#ticks.isOverdue(turn)) this.leaveAs(turn, 'aside')
  }

  /**
   * Sets a slow first call aside. That cannot help with an undeclared call, which overlaps everything. If such a call
   * is slow only because of another call, it goes on waiting, but all later calls are released from waiting for it.
   */
  setAsideOrRelease(first: Turn): void {
    const waitsForSlowCall = first.waitsForAside || (!first.hasStarted && this.#ticks.hasPostponedWrites())
    if (first.rules.kind === 'undeclared' && waitsForSlowCall) {
      this.markProposed(first)
      first.releaseReaders()
    } else {
      this.leaveAs(first, 'aside')
    }
  }
}
