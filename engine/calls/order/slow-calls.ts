/**
 * Keeps a slow call from holding up its caller's other writes for long. Each tick (ticks.ts) applies three rules:
 *
 * 1. Calls of an undeclared operation run one at a time. If they have delayed a call for a second, they may run side by
 *    side, because the writes behind a long backlog would time out.
 * 2. A call with a time limit loses its turn when it has run for a second.
 * 3. Later calls bypass the first call if it was made a second ago, or waits too long for the members of the cluster.
 */
import type { Clock } from '../../../core/base/time.ts'
import { PATIENCE_TICKS, type Ticks } from './ticks.ts'
import type { Turn } from './turn.ts'
import type { TurnQueue } from './turn-queue.ts'

/** How long a call may wait for every member to answer before it goes aside. A healthy cluster answers sooner. */
const MEMBERS_TICKS = 2

export class SlowCalls {
  readonly #clock: Clock
  readonly #ticks: Ticks
  readonly #queue: TurnQueue
  /** The calls that wait for an answer from every member, and the tick at which each began to wait. */
  readonly #askingSinceTick = new Map<Turn, number>()
  /** By the name of an operation: when its calls were last made unordered, on the monotonic clock. */
  readonly #gaveUpOrderAtMs = new Map<Turn['operation'], number>()
  /** For how many ticks each call with a time limit has run. */
  readonly #runTicks = new WeakMap<Turn, number>()
  #isWaitingForLog = false

  constructor(clock: Clock, ticks: Ticks, queue: TurnQueue) {
    this.#clock = clock
    this.#ticks = ticks
    this.#queue = queue
  }

  /** Awaits `work`, which needs an answer from every member. After `MEMBERS_TICKS` the call may be set aside. */
  async askMembers<R>(turn: Turn, work: Promise<R>): Promise<R> {
    if (this.#askingSinceTick.has(turn)) return work
    // If another call is already waiting for the members, this call will probably be slow too.
    if (this.#askingSinceTick.size > 0) this.#queue.leaveAs(turn, 'aside')
    this.#askingSinceTick.set(turn, this.#ticks.now)
    try {
      return await work
    } finally {
      this.#askingSinceTick.delete(turn)
    }
  }

  /**
   * Makes a call unordered if that happened to its operation's backlog during the `waitedMs` that the call spent in its
   * client. A client sends a burst in batches. Without this, each batch would form a new backlog, and delay the rest of
   * the burst for another second.
   */
  joinBacklog(turn: Turn, waitedMs: number): void {
    const gaveUpAtMs = this.#gaveUpOrderAtMs.get(turn.operation)
    if (turn.rules.kind !== 'undeclared' || gaveUpAtMs === undefined) return
    const calledAtMs = this.#clock.monotonicMs() - waitedMs
    if (calledAtMs <= gaveUpAtMs) turn.makeUnordered()
  }

  runTicksOf(turn: Turn): number {
    return this.#runTicks.get(turn) ?? 0
  }

  /** Counts a tick once the log has answered, and applies the rules. Further ticks are dropped meanwhile. */
  async tick(): Promise<void> {
    if (this.#isWaitingForLog) return
    const runningTurns = [...this.#queue.timeLimited].filter((turn) => this.#queue.isRunning(turn))
    this.#isWaitingForLog = true
    await this.#ticks.waitForLog()
    this.#isWaitingForLog = false
    this.#ticks.advance()

    const { first } = this.#queue
    const isSecondOverdue = first?.later !== undefined && this.#ticks.isOverdue(first.later.takenAtTick)
    if (isSecondOverdue && first.rules.kind === 'undeclared') {
      this.#giveUpOrder(first)
      const ranThroughoutTick = runningTurns.includes(first) && this.#queue.isRunning(first)
      if (ranThroughoutTick) this.#queue.end(first)
    }
    for (const turn of runningTurns) this.#enforceTimeLimit(turn)
    // A call that has only just become first has had no chance to write.
    const isStillFirst = first !== undefined && first === this.#queue.first
    if (isStillFirst && this.#isSlow(first)) this.#queue.bypass(first)
  }

  /** Lets the later queued calls of this turn's operation run side by side. */
  #giveUpOrder({ operation, later }: Turn): void {
    this.#gaveUpOrderAtMs.set(operation, this.#clock.monotonicMs())
    for (let turn = later; turn !== undefined; turn = turn.later)
      if (turn.operation === operation) turn.makeUnordered()
  }

  #enforceTimeLimit(turn: Turn): void {
    const runTicks = this.runTicksOf(turn) + 1
    this.#runTicks.set(turn, runTicks)
    const isOverLimit = runTicks >= PATIENCE_TICKS && this.#queue.timeLimited.has(turn)
    if (isOverLimit && turn.earlier === undefined) this.#queue.end(turn)
  }

  #isSlow(turn: Turn): boolean {
    const sinceTick = this.#askingSinceTick.get(turn)
    const lacksMembers = sinceTick !== undefined && this.#ticks.now - sinceTick >= MEMBERS_TICKS
    return lacksMembers || this.#ticks.isOverdue(turn.takenAtTick)
  }
}
