/**
 * The queue in which one caller's calls wait for their turn to write. turn.ts has the states of a turn, and the rule
 * for when its call may go on. This file moves the turns along, and wakes each call when that rule allows it.
 *
 * A call uses `take`, then `wait` before it starts and before it writes, and finally `end`. In between, it may let
 * later calls pass:
 *
 *   queued ──┬───────────────────────────┬── letAllPass ──▶ proposed
 *            ├── leaveAs ──▶ finishing ──┤
 *            └── leaveAs ──▶ aside ──────┘
 *
 * Only the first turn can become `finishing` or `aside`. So all turns in those states are earlier than all queued ones.
 */
import { assert } from '../../../core/base/assert.ts'
import type { Deadline } from '../../../core/base/time.ts'
import { Overlaps, type Touches } from './overlaps.ts'
import { ReadAheadList } from './read-ahead-list.ts'
import type { Ticks } from './ticks.ts'
import type { TimedWaits } from './timed-waits.ts'
import { type CallerHolds, type Step, Turn, type TurnRules } from './turn.ts'
import type { UnappliedWrites } from './unapplied-writes.ts'

export class TurnQueue {
  /** The turns with a time limit, from their start until the next `letAllPass` or `end`. Others only read it. */
  readonly timeLimited = new Set<Turn>()
  readonly #ticks: Ticks
  readonly #waits: TimedWaits
  readonly #holds: CallerHolds
  readonly #queued = new ReadAheadList()
  /** The work list of `#wake`. It is empty unless `#wake` is on the stack. */
  readonly #toWake: Turn[] = []

  constructor(ticks: Ticks, waits: TimedWaits, unapplied: UnappliedWrites) {
    this.#ticks = ticks
    this.#waits = waits
    this.#holds = { unapplied, finishing: new Overlaps(), aside: new Overlaps() }
  }

  get first(): Turn | undefined {
    return this.#queued.first
  }

  /** Whether there is no call that a new write could overtake. */
  get isIdle(): boolean {
    return this.first === undefined && this.#holds.finishing.isEmpty && this.#holds.aside.isEmpty
  }

  /** Whether the call has started, and is not waiting for an earlier one. */
  isRunning(turn: Turn): boolean {
    return turn.hasStarted && turn.blocked === undefined
  }

  /** Creates the turn of a call, and adds it to the queue unless the call is a dry run. `end` must follow. */
  take(rules: TurnRules, touches: Touches, operation?: string): Turn {
    const turn = new Turn(this.#holds, this.#ticks.now, rules, touches, operation)
    if (rules.readsFirst) {
      const directWrites = this.#holds.unapplied.holdDirect()
      if (directWrites !== undefined) this.#ticks.noteWrite(directWrites)
      turn.waitForUnapplied(() => this.#wake(turn))
    }
    if (rules.kind === 'dryRun') {
      turn.markProposed()
      turn.moveUpTo('nearFront')
      return turn
    }
    // An optimistic call may await a later call. With a hold, neither could go on.
    if (rules.kind !== 'optimistic') turn.holdReaders()
    this.#queued.push(turn)
    if (turn === this.first) this.#becomeFirst(turn)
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
    return this.#waits.forHolds(this.#holds.aside, touches, deadline)
  }

  /** Ends a turn, so that no call waits for it any more. May be called again. */
  end(turn: Turn): void {
    turn.stopWaiting()
    this.#unblock(turn)
    this.letAllPass(turn)
    turn.releaseReaders()
  }

  // ------------------------------------------------------------------------------------ letting later calls pass

  /** Later writes no longer wait for the call. Overlapping calls that read first still do. May be called again. */
  letAllPass(turn: Turn): void {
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

  setAsideIfOverdue(turn: Turn): void {
    if (this.#ticks.isOverdue(turn.takenAtTick)) this.leaveAs(turn, 'aside')
  }

  /**
   * Keeps a slow first call from blocking the queue, normally by setting it aside. That cannot help with an undeclared
   * call, which overlaps everything. If such a call waits for a call that is aside, or may be waiting for a hook, it
   * goes on waiting, but later calls no longer wait for it.
   */
  bypass(first: Turn): void {
    const waitsForSlowCall = first.waitsForAside || (!first.hasStarted && this.#ticks.log.mayWaitForHook())
    if (first.rules.kind !== 'undeclared' || !waitsForSlowCall) return this.leaveAs(first, 'aside')
    this.letAllPass(first)
    first.releaseReaders()
  }

  #remove(turn: Turn): void {
    const { later } = turn
    const movedUp = this.#queued.remove(turn)
    if (later !== undefined) this.#wake(later)
    if (movedUp !== undefined) this.#wake(movedUp)
  }

  // ------------------------------------------------------------------------------------ waking

  #becomeFirst(turn: Turn): void {
    turn.moveUpTo('front')
    if (this.isRunning(turn)) this.setAsideIfOverdue(turn)
    if (turn.hasStarted) return
    const hasAnyCallLeft = !this.#holds.finishing.isEmpty || !this.#holds.aside.isEmpty
    if (hasAnyCallLeft) turn.waitForCallsThatLeft(() => this.#wake(turn))
    if (turn.may('start')) return
    // The call has to go on waiting, so the calls behind it should pass if they can.
    if (turn.rules.kind === 'optimistic') this.letAllPass(turn)
    else if (this.#ticks.isOverdue(turn.takenAtTick)) this.bypass(turn)
    else if (turn.waitsForAside) this.leaveAs(turn, 'aside')
  }

  /** Lets a call go on if it can. One call may free thousands in a chain, so a work list replaces the recursion. */
  #wake(turn: Turn): void {
    const isAlreadyWaking = this.#toWake.length > 0
    this.#toWake.push(turn)
    if (isAlreadyWaking) return
    for (const next of this.#toWake) this.#goOnIfAllowed(next)
    this.#toWake.length = 0
  }

  #goOnIfAllowed(turn: Turn): void {
    if (turn === this.first && turn.position !== 'front') this.#becomeFirst(turn)
    const step = turn.blocked?.step
    if (step === undefined || !turn.may(step)) return
    this.#unblock(turn)
    this.#start(turn)
  }

  #unblock(turn: Turn): void {
    if (turn.blocked !== undefined) this.#waits.end(turn.blocked.wait)
    turn.blocked = undefined
  }

  #start(turn: Turn): void {
    if (turn.hasStarted) return
    turn.start()
    if (turn.rules.hasTimeLimit) this.timeLimited.add(turn)
    if (turn.rules.kind === 'grouped' && turn.later !== undefined) this.#wake(turn.later)
  }
}
