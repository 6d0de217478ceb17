/**
 * Keeps a slow call from holding up its caller's other writes for long. Each tick (ticks.ts) applies three rules:
 *
 *   rule           applies to                                          the later writes that may pass
 *   1 backlog      the queued calls of an undeclared operation, if     all, as soon as the call has started
 *                  the first has delayed the second for a second
 *   2 time limit   a call with a time limit that has run for a second  all
 *   3 slow first   the first call, if it was made a second ago, or     those on other keys; for an undeclared
 *                  waits too long for the members of the cluster       call, see `TurnQueue.setAsideOrRelease`
 *
 * `TurnRules` says which calls are undeclared or have a time limit. To all other calls only rule 3 applies, which
 * keeps the order of the writes to each key. No rule cancels a call.
 *
 * This class only decides which call is slow. It then asks the queue to move the turn, and the queue never calls it.
 */
import type { Clock } from '../../../core/base/time.ts'
import { OVERDUE_TICKS, type Ticks } from './ticks.ts'
import type { Turn } from './turn.ts'
import type { TurnQueue } from './turn-queue.ts'

/** How long a call may wait for every member to answer before it goes aside. A healthy cluster answers sooner. */
const MEMBERS_TICKS = 2

export class SlowCalls {
  readonly #clock: Clock
  readonly #ticks: Ticks
  readonly #queue: TurnQueue
  /** The calls that wait for an answer from every member, and the tick at which each began to wait. */
  readonly #awaitingMembersSince = new Map<Turn, number>()
  /** By the name of an operation: when its calls were last made unordered, on the monotonic clock. */
  readonly #madeUnorderedAtMs = new Map<Turn['operation'], number>()
  /** For how many ticks each call with a time limit has run. */
  readonly #runTicks = new WeakMap<Turn, number>()
  #isWaitingForLog = false

  constructor(clock: Clock, ticks: Ticks, queue: TurnQueue) {
    this.#clock = clock
    this.#ticks = ticks
    this.#queue = queue
  }

  /** Counts a tick once the log has answered, and applies the rules. Further ticks are dropped meanwhile. */
  async tick(): Promise<void> {
    if (this.#isWaitingForLog) return
    // A call that starts during the wait for the log is not charged for this tick.
    const runningTurns = [...this.#queue.timeLimited].filter((turn) => turn.isRunning)
    this.#isWaitingForLog = true
    await this.#ticks.waitForLog()
    this.#isWaitingForLog = false
    this.#ticks.advance()

    const { first } = this.#queue
    if (first !== undefined) this.#makeBacklogUnordered(first, runningTurns)
    for (const turn of runningTurns) this.#enforceTimeLimit(turn)
    // Rule 1 or 2 may have ended it. Its successor has had no chance to write, and is judged at the next tick.
    if (first !== undefined && first === this.#queue.first) this.#setAsideIfSlow(first)
  }

  // ------------------------------------------------------------------------------------ rule 1: backlogs

  /** Undeclared calls run one at a time, so the writes behind a long backlog would time out. Lets them run at once. */
  #makeBacklogUnordered(first: Turn, runningTurns: readonly Turn[]): void {
    const { rules, operation, later: second } = first
    if (rules.kind !== 'undeclared' || second === undefined) return
    if (!this.#ticks.isOverdue(second)) return
    this.#madeUnorderedAtMs.set(operation, this.#clock.monotonicMs())
    for (let turn = first.later; turn !== undefined; turn = turn.later)
      if (turn.operation === operation) turn.makeUnordered()
    const ranThroughoutTick = runningTurns.includes(first) && first.isRunning
    if (ranThroughoutTick) this.#queue.end(first)
  }

  /**
   * Makes a call unordered if that happened to its operation's backlog during the `waitedMs` that the call spent in its
   * client. A client sends a burst in batches. Without this, each batch would form a new backlog, and delay the rest of
   * the burst for another second.
   */
  joinBacklog(turn: Turn, waitedMs: number): void {
    const unorderedAtMs = this.#madeUnorderedAtMs.get(turn.operation)
    if (turn.rules.kind !== 'undeclared' || unorderedAtMs === undefined) return
    const calledAtMs = this.#clock.monotonicMs() - waitedMs
    if (calledAtMs <= unorderedAtMs) turn.makeUnordered()
  }

  // ------------------------------------------------------------------------------------ rule 2: the time limit

  /** Charges the call for one tick. A call over its limit keeps its turn while an earlier call is still queued. */
  #enforceTimeLimit(turn: Turn): void {
    const runTicks = (this.#runTicks.get(turn) ?? 0) + 1
    this.#runTicks.set(turn, runTicks)
    const isOverLimit = runTicks >= OVERDUE_TICKS && this.#queue.timeLimited.has(turn)
    if (isOverLimit && turn.earlier === undefined) this.#queue.end(turn)
  }

  /** Whether a call with a time limit has another call queued behind it, or has run while some call was waiting. */
  hasDelayedOthers(turn: Turn): boolean {
    return turn.later !== undefined || this.#runTicks.has(turn)
  }

  // ------------------------------------------------------------------------------------ rule 3: a slow first call

  #setAsideIfSlow(turn: Turn): void {
    const sinceTick = this.#awaitingMembersSince.get(turn)
    const lacksMembers = sinceTick !== undefined && this.#ticks.now - sinceTick >= MEMBERS_TICKS
    if (lacksMembers || this.#ticks.isOverdue(turn)) this.#queue.setAsideOrRelease(turn)
  }

  /** Awaits `work`, which needs an answer from every member. After `MEMBERS_TICKS` the call may be set aside. */
  async askMembers<R>(turn: Turn, work: Promise<R>): Promise<R> {
    if (this.#awaitingMembersSince.has(turn)) return work
    // If another call is already waiting for the members, this call will probably be slow too.
    if (this.#awaitingMembersSince.size > 0) this.#queue.leaveAs(turn, 'aside')
    this.#awaitingMembersSince.set(turn, this.#ticks.now)
    try {
      return await work
    } finally {
      this.#awaitingMembersSince.delete(turn)
    }
  }
}
