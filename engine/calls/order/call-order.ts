/**
 * Makes the writes of one caller take effect in the order of its calls, even if the caller does not await them. A
 * caller is the application or one client, and each has its own `CallOrder`. Suppose that it calls a plugin's operation
 * (a function that the plugin adds to `db`) that reads and then writes key k, and calls `put` on k right away. Without
 * this file, the `put` would propose (hand its write to the log) while the operation is still reading.
 *
 * So a call that cannot propose at once takes a turn, which is a place in a queue. This applies to most operations that
 * write, to a method whose code is loading, and to every write behind one of these. Normally only the first call in the
 * queue may propose. Consecutive calls of an operation that is declared `grouped` may propose together. An operation
 * that "reads first", before it writes, need not wait for the front to start. If it is within `READ_AHEAD` places of
 * the front, it starts as soon as the earlier writes that overlap it are applied. Plain reads take no turn.
 *
 *   overlap      Two calls overlap if one writes a key that the other reads or writes. A call whose keys
 *                (`touches`) are unknown overlaps every call.
 *   hold         An entry in an `Overlaps`. Later overlapping calls wait until it is released.
 *   undeclared   An operation that declares neither its order nor its keys.
 *   unordered    A call of an undeclared operation that was part of a long backlog. It no longer waits for earlier
 *                writes to be applied, and later calls wait only for its start.
 *   optimistic   A transaction function, or a write with a condition on the value.
 *   tap          A plugin's hook function, which can delay a write.
 *   tick         The unit of the time limits: 50 ms, counted only while some call waits.
 *
 * A turn moves through these states:
 *
 *   queued ──┬───────────────┬──▶ proposed ──▶ ended
 *            ├─▶ finishing ──┤
 *            └─▶ aside ──────┘
 *
 *   state       the call                                          the later calls that wait for it
 *   queued      has writes to make                                all writes
 *   finishing   has proposed its last write, but may repeat it    calls that overlap it
 *   aside       is slow, and has left the queue so others pass    calls that overlap it, which go aside too
 *   proposed    makes no further write, or has no order to keep   calls that overlap it and read first
 *
 * The first call of the queue normally goes aside if it waits too long for an answer from every member of the cluster,
 * was made at least a second ago (counted in ticks), or overlaps a call that is aside. A call whose keys are unknown
 * never goes aside.
 *
 * A call in the state `proposed` may still write if it is unordered, is optimistic, or has exceeded a time limit. A
 * write that waits for compression or a tap counts as proposed here, because write/postponed-writes.ts keeps its order
 * from then on.
 *
 * The store's own writes enter through `inTurn` if they have to wait. For an operation,
 * engine/plugin-host/operations/operation-turn.ts calls `take`, `wait` and `end`.
 */
import { assert } from '../../../core/base/assert.ts'
import { LinkedList } from '../../helpers/linked-list.ts'
import type { Clock, Deadline } from '../../../core/base/time.ts'
import { heldBytes } from '../../helpers/to-array.ts'
import { ConcordError } from '../../../core/errors.ts'
import { Overlaps, type Touches, isFree } from './overlaps.ts'
import { type Step, Turn, type TurnRules } from './turn.ts'
import { TimedWaits } from './timed-waits.ts'
import { UnappliedWrites } from './unapplied-writes.ts'

/**
 * After how long a call that delays others counts as slow: one second, in ticks of 50 ms. A stall of the process counts
 * as only one tick. A tick also waits for the log to answer, so a time without a leader adds few ticks.
 */
const PATIENCE_TICKS = 20
/** How long a call may wait for every member to answer before it goes aside. A healthy cluster answers sooner. */
const MEMBERS_TICKS = 2
/**
 * How many calls at the front of the queue may start reading. Without a bound, all calls of a burst would read at once,
 * and the first call would end no sooner than the last.
 */
const READ_AHEAD = 1024
/** Memory of a waiting write, besides its arguments. */
const WAITING_BYTES = 128

const WRITE: TurnRules = { readsFirst: false, hasTimeLimit: false }
/**
 * The rules of an optimistic call. It starts after the earlier calls, but later calls do not wait for it to write. The
 * fields equal those of `WRITE`, so the code tells the two apart by identity.
 */
const OPTIMISTIC: TurnRules = { ...WRITE }

export interface QueuedCall {
  /** Work that must end before the call starts, such as loading its code. The call keeps its place meanwhile. */
  readonly prepared?: PromiseLike<unknown>
  readonly touches?: Touches
  /** Whether the call runs a function of the application before it writes. That function may wait for later calls. */
  readonly isOptimistic?: boolean
}

/** The questions that a `CallOrder` asks its node, to tell a slow call from a slow log. */
interface NodeProbes {
  /** Settles when the log answers. */
  readonly reachLog: () => Promise<unknown>
  /** Whether a write of this caller waits in write/postponed-writes.ts. */
  readonly hasPostponedWrites: (order: CallOrder) => boolean
}

export class CallOrder {
  /** The caller's writes that may not be applied yet, with or without a turn. Calls that read first wait for them. */
  readonly unapplied: UnappliedWrites
  readonly #clock: Clock
  readonly #limitBytes: number
  readonly #node: NodeProbes | undefined
  /** The turns whose state is `queued`, in the order of their calls. */
  readonly #queue = new LinkedList<Turn>()
  /**
   * The number of queued turns with `isNearFront`. Invariant: it is the smaller of `READ_AHEAD` and the length of the
   * queue.
   */
  #nearFront = 0
  /** The first queued turn without `isNearFront`. Defined if and only if the queue is longer than `READ_AHEAD`. */
  #firstBehind: Turn | undefined
  /** The waits in progress, also those in `unapplied`. They drive the ticks: none begins while no call waits. */
  readonly #waiting: TimedWaits
  /** One hold for each turn that is `finishing`. Invariant: all of these turns are earlier than all queued ones. */
  readonly #finishing = new Overlaps()
  /** One hold for each turn that is `aside`. Invariant: these turns, too, are earlier than all queued turns. */
  readonly #aside = new Overlaps()
  /** The turns with a time limit, from their start until the next `proposed` or `end`. */
  readonly #limited = new Set<Turn>()
  /** The number of turns whose `asksSinceTick` is set. */
  #asking = 0
  /** The work list of `#advance`. Invariant: it is empty unless `#advance` is on the stack. */
  readonly #toAdvance: Turn[] = []
  /** The result of a recent write. A tick normally waits for it, so that a slow log does not count against a call. */
  #lastWrite: unknown
  /** Memory of the calls of `inTurn` that have not started. It exceeds `#limitBytes` by at most one call. */
  #heldBytes = 0
  /** The number of ticks counted so far. */
  #ticks = 0
  /**
   * True while `inTurn` runs the `start` callback of a call that is not optimistic. The writes of that callback already
   * have their turn, so they must not queue again. Never true across an `await`.
   */
  #isInTurn = false
  /** Whether `#countTick` waits for the log. Further ticks are dropped meanwhile. */
  #isCounting = false
  /** By the name of an operation: when `#giveUpOrder` last ran for it, on the monotonic clock. */
  readonly #gaveUpAtMs = new Map<string | undefined, number>()

  /**
   * @param limitBytes how much memory the arguments of all waiting writes may take.
   * @param node undefined if calls only ever wait for the code of a method to load.
   */
  constructor(clock: Clock, limitBytes: number, node?: NodeProbes) {
    this.#clock = clock
    this.#limitBytes = limitBytes
    this.#node = node
    this.#waiting = new TimedWaits(clock, () => void this.#countTick())
    this.unapplied = new UnappliedWrites(clock, this.#waiting)
  }

  /** Whether a new write must take a turn, because it might otherwise overtake an earlier call. */
  get mustWait(): boolean {
    const isIdle = this.#queue.first === undefined && this.#finishing.isEmpty && this.#aside.isEmpty
    return !isIdle && !this.#isInTurn
  }

  /** An empty order with the same limits, for another caller. */
  another(): CallOrder {
    return new CallOrder(this.#clock, this.#limitBytes, this.#node)
  }

  /** Creates the turn of a call, and adds it to the queue unless the call is a dry run. `end` must follow. */
  take(rules: TurnRules, touches: Touches, operation?: string): Turn {
    const turn = new Turn(rules, touches, operation, this.#ticks)
    if (rules.readsFirst) {
      this.#lastWrite = this.unapplied.holdDirect() ?? this.#lastWrite
      turn.unappliedWait = this.unapplied.wait(touches, () => this.#advance(turn))
    }
    if (rules.isDryRun) {
      turn.state = 'proposed'
      turn.isNearFront = true
      return turn
    }
    if (rules !== OPTIMISTIC) turn.unappliedHold = this.unapplied.hold(touches)
    this.#queue.push(turn)
    turn.isNearFront = this.#nearFront < READ_AHEAD
    if (turn.isNearFront) this.#nearFront++
    else this.#firstBehind ??= turn
    if (turn.earlier === undefined) this.#becomeFirst(turn)
    return turn
  }

  /**
   * Makes a call unordered if `#giveUpOrder` ran for its operation during the `waitedMs` that the call spent in its
   * client. A client sends a burst in batches. Without this, each batch would form a new backlog, and delay the rest of
   * the burst for another second.
   */
  joinBacklog(turn: Turn, waitedMs: number): void {
    const gaveUpAtMs = this.#gaveUpAtMs.get(turn.operation) ?? -Infinity
    if (turn.rules.isUndeclared && this.#clock.monotonicMs() - waitedMs <= gaveUpAtMs)
      this.#makeUnordered(turn)
  }

  /**
   * Waits until the call may take the step, which is to start or to write. Returns undefined if it may do so now. A
   * turn has one wait at a time.
   *
   * @throws `TIMEOUT`, `AbortError` - with the outcome `not-applied`.
   */
  wait(turn: Turn, step: Step, deadline: Deadline): Promise<void> | undefined {
    assert(turn.waiting === undefined, 'a turn has one wait at a time')
    if (turn.may(step)) return this.#start(turn)
    turn.waitsTo = step
    turn.waiting = this.#waiting.add(deadline)
    return turn.waiting.outcome.promise
  }

  /** Waits for the calls that are aside and overlap these touches. Returns and rejects like `wait`. */
  waitForAside(touches: Touches, deadline: Deadline): Promise<void> | undefined {
    return this.#waiting.forHolds(this.#aside, touches, deadline)
  }

  /** Records that a call has proposed a write with this result. */
  wrote(result: Promise<unknown>): void {
    this.#lastWrite = result
  }

  /**
   * Records that a call has proposed the writes that it has begun, and may begin more. An overdue call may go aside.
   */
  continues(turn: Turn): void {
    if (this.#isOverdue(turn)) this.#leaveQueueAs(turn, 'aside')
  }

  /** Records that a call has proposed its last write, which it may repeat after a conflict. */
  finishes(turn: Turn): void {
    this.#leaveQueueAs(turn, 'finishing')
  }

  /** Awaits `work`, which needs an answer from every member. After `MEMBERS_TICKS` the call may be set aside. */
  async askMembers<R>(turn: Turn, work: Promise<R>): Promise<R> {
    if (turn.asksSinceTick !== undefined) return work
    // Another call is already waiting for the members, so this call will probably be slow too. Set it aside at once.
    if (this.#asking++ > 0) this.#leaveQueueAs(turn, 'aside')
    turn.asksSinceTick = this.#ticks
    try {
      return await work
    } finally {
      this.#asking--
      turn.asksSinceTick = undefined
    }
  }

  /** Records that later writes need not wait for a call. May be called again. */
  proposed(turn: Turn): void {
    const { state } = turn
    if (turn.rules.hasTimeLimit) this.#limited.delete(turn)
    if (state === 'proposed') return
    turn.state = 'proposed'
    if (state === 'queued') this.#leaveQueue(turn)
    else (state === 'aside' ? this.#aside : this.#finishing).release(turn.unproposedHold)
  }

  /** Ends a turn, so that no call waits for it any more. May be called again. */
  end(turn: Turn): void {
    this.unapplied.release(turn.unappliedWait)
    this.#finishing.release(turn.finishingWait)
    this.#aside.release(turn.asideWait)
    this.#resume(turn)
    this.proposed(turn)
    this.unapplied.release(turn.unappliedHold)
  }

  /**
   * Queues a call, and runs `start` when its turn has come. Unless the call is optimistic, the writes that `start`
   * makes before it returns do not queue again.
   *
   * @param heldArgs the arguments that the call keeps in memory while it waits.
   * @throws `OVERLOADED` - the waiting calls take too much memory already. Also the errors of `wait`.
   */
  async inTurn<R>(
    deadline: Deadline,
    heldArgs: unknown,
    start: () => R,
    { prepared, touches, isOptimistic = false }: QueuedCall = {},
  ): Promise<Awaited<R>> {
    if (this.#heldBytes > this.#limitBytes) throw tooManyWait()
    const bytes = WAITING_BYTES + heldBytes(heldArgs)
    const turn = this.take(isOptimistic ? OPTIMISTIC : WRITE, touches)
    this.#heldBytes += bytes
    try {
      let result: R
      try {
        if (prepared !== undefined) await prepared
        await this.wait(turn, 'start', deadline)
        this.#isInTurn = !isOptimistic
        result = start()
      } finally {
        this.#isInTurn = false
        this.#heldBytes -= bytes
      }
      if (touches !== undefined && !isOptimistic) this.#lastWrite = result
      this.proposed(turn)
      return await result
    } finally {
      this.end(turn)
    }
  }

  // ------------------------------------------------------------------------------------ moving through the queue

  #waitIn(holds: Overlaps, turn: Turn): ReturnType<Overlaps['wait']> {
    return holds.isEmpty ? undefined : holds.wait(turn.touches, () => this.#advance(turn))
  }

  /**
   * Handles a turn that has reached the front of the queue. Unless it has started, it must still wait for overlapping
   * calls that are `finishing` or `aside`. All of those were made earlier, because only the first turn can enter these
   * states.
   */
  #becomeFirst(turn: Turn): void {
    turn.hasBeenFirst = true
    if (turn.isRunning) this.continues(turn)
    if (turn.hasStarted) return
    const isOptimistic = turn.rules === OPTIMISTIC
    turn.finishingWait = this.#waitIn(this.#finishing, turn)
    // The keys of a transaction function are unknown here, so it would overlap every call that is aside. Instead it
    // waits before each read and before its commit, when the keys are known.
    if (!isOptimistic || turn.touches !== undefined) turn.asideWait = this.#waitIn(this.#aside, turn)
    if (turn.may('start')) return
    if (isOptimistic) this.proposed(turn)
    else if (this.#isOverdue(turn)) this.#unblockQueue(turn)
    else if (turn.asideWait !== undefined) this.#leaveQueueAs(turn, 'aside')
  }

  /**
   * Keeps a slow first call from blocking the queue, normally by setting it aside. That cannot help with an undeclared
   * call, which overlaps everything. If such a call waits for a call that is aside, or may be waiting for a tap, it
   * goes on waiting, but later calls no longer wait for it.
   */
  #unblockQueue(first: Turn): void {
    const waitsForSlow = !isFree(first.asideWait) || (!first.hasStarted && this.#mayWaitForTap)
    if (!first.rules.isUndeclared || !waitsForSlow) return this.#leaveQueueAs(first, 'aside')
    this.proposed(first)
    this.unapplied.release(first.unappliedHold)
  }

  /**
   * Moves a turn out of the queue into `state`, so that calls that do not overlap it can pass. Does nothing if the turn
   * is not first, or if it overlaps everything, because then no write could pass it.
   */
  #leaveQueueAs(turn: Turn, state: 'finishing' | 'aside'): void {
    if (turn !== this.#queue.first || turn.touches === undefined) return
    turn.state = state
    turn.unproposedHold = (state === 'aside' ? this.#aside : this.#finishing).hold(turn.touches)
    this.#leaveQueue(turn)
  }

  /** Removes a turn from the queue, and lets one more turn into the `READ_AHEAD` window if a place has become free. */
  #leaveQueue(turn: Turn): void {
    const { later } = turn
    const movesUp = turn.isNearFront ? this.#firstBehind : undefined
    if (movesUp !== undefined) {
      movesUp.isNearFront = true
      this.#firstBehind = movesUp.later
    } else if (turn.isNearFront) this.#nearFront--
    else if (turn === this.#firstBehind) this.#firstBehind = later
    this.#queue.remove(turn)
    assert(this.#queue.first !== undefined || this.#nearFront === 0, 'an empty queue counts no call')
    assert(this.#queue.first?.isNearFront !== false, 'the first call of the queue is near its front')
    this.#advance(later)
    this.#advance(movesUp)
  }

  /** Lets a call go on if it can. It uses a work list instead of recursion, because one call may free thousands. */
  #advance(next: Turn | undefined): void {
    if (next === undefined || this.#toAdvance.push(next) > 1) return
    for (const turn of this.#toAdvance) {
      if (turn === this.#queue.first && !turn.hasBeenFirst) this.#becomeFirst(turn)
      if (turn.waiting === undefined || !turn.may(turn.waitsTo)) continue
      this.#resume(turn)
      this.#start(turn)
    }
    this.#toAdvance.length = 0
  }

  #resume(turn: Turn): void {
    if (turn.waiting !== undefined) this.#waiting.end(turn.waiting)
    turn.waiting = undefined
  }

  #start(turn: Turn): undefined {
    if (turn.hasStarted) return
    turn.hasStarted = true
    if (turn.rules.hasTimeLimit) this.#limited.add(turn)
    if (turn.rules.isGrouped) this.#advance(turn.later)
  }

  // ------------------------------------------------------------------------------------ time limits

  /** Whether the call was made at least `PATIENCE_TICKS` ago. */
  #isOverdue({ takenAtTick }: Turn): boolean {
    return this.#ticks - takenAtTick >= PATIENCE_TICKS
  }

  /**
   * Whether a write of this caller is postponed, for example by a slow tap. A tick must then not wait for `#lastWrite`.
   * Otherwise the ticks would stop, and a call that waits for the tap would never let other writes pass.
   */
  get #mayWaitForTap(): boolean {
    return this.#node?.hasPostponedWrites(this) === true
  }

  /**
   * Counts a tick, and enforces the time limits. It first waits for the log to answer. While the log is silent no write
   * could proceed anyway, so that time must not count against a call.
   */
  async #countTick(): Promise<void> {
    if (this.#isCounting) return
    this.#isCounting = true
    const running = [...this.#limited].filter(({ isRunning }) => isRunning)
    await Promise.allSettled([this.#mayWaitForTap ? undefined : this.#lastWrite, this.#node?.reachLog()])
    this.#isCounting = false
    this.#ticks++
    const { first } = this.#queue
    if (first?.rules.isUndeclared && first.later !== undefined && this.#isOverdue(first.later)) {
      this.#giveUpOrder(first)
      if (running.includes(first) && first.isRunning) this.end(first)
    }
    for (const turn of running) {
      const isTooLong = ++turn.runTicks >= PATIENCE_TICKS && this.#limited.has(turn)
      if (isTooLong && turn.earlier === undefined) this.end(turn)
    }
    // A call that has only just become first has had no chance to write.
    if (first !== undefined && first === this.#queue.first) this.#setAsideIfSlow(first)
  }

  /**
   * Lets the later queued calls of this turn's operation run side by side. Calls of an undeclared operation normally
   * run one at a time, so a long backlog of them would make the writes behind it time out.
   */
  #giveUpOrder({ operation, later }: Turn): void {
    this.#gaveUpAtMs.set(operation, this.#clock.monotonicMs())
    for (let turn = later; turn !== undefined; turn = turn.later)
      if (turn.operation === operation) this.#makeUnordered(turn)
  }

  #makeUnordered(turn: Turn): void {
    turn.isUnordered = true
    this.unapplied.release(turn.unappliedWait)
  }

  #setAsideIfSlow(first: Turn): void {
    const lacksMembers = this.#ticks - (first.asksSinceTick ?? Infinity) >= MEMBERS_TICKS
    if (lacksMembers || this.#isOverdue(first)) this.#unblockQueue(first)
  }
}

const tooManyWait = (): ConcordError =>
  new ConcordError('OVERLOADED', 'too many writes wait for an earlier operation; slow down and try again')
