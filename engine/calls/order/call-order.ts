/**
 * Makes the writes of one caller take effect in the order of its calls, even if the caller does not await them. A
 * caller is the application or one client, and each has its own `CallOrder`. Suppose that it calls a plugin's operation
 * (a function that the plugin adds to `db`) that reads and then writes key k, and calls `put` on k right away. Without
 * an order, the `put` would propose (hand its write to the log) while the operation is still reading.
 *
 * So a call that cannot propose at once takes a turn, which is a place in a queue (turn-queue.ts). This applies to most
 * operations that write, to a method whose code is loading, and to every write behind one of these. Plain reads take no
 * turn. A write that waits for compression or a hook counts as proposed, because write/postponed-writes.ts keeps its
 * order from then on. slow-calls.ts lists the cases in which a later write may pass a slow call.
 *
 * This class puts the parts together. Each uses only those below it:
 *
 *   SlowCalls   decides every 50 ms, while a call waits, which calls have delayed others for too long
 *   TurnQueue   moves the turns, and wakes their calls
 *   Ticks       measures the delays
 *
 * The store's own writes enter through `inTurn` if they have to wait. A plugin's operation uses the queue directly.
 */
import type { Clock, Deadline } from '../../../core/base/time.ts'
import { ConcordError } from '../../../core/errors.ts'
import { heldBytes } from '../../helpers/to-array.ts'
import type { Touches } from './overlaps.ts'
import { SlowCalls } from './slow-calls.ts'
import { Ticks } from './ticks.ts'
import { TimedWaits } from './timed-waits.ts'
import type { TurnRules } from './turn.ts'
import { TurnQueue } from './turn-queue.ts'
import { UnappliedWrites } from './unapplied-writes.ts'

/** Memory of a waiting write, besides its arguments. */
const WAITING_BYTES = 128
const TOO_MANY_WAIT = 'too many writes wait for an earlier operation; slow down and try again'

const PLAIN: TurnRules = { kind: 'plain', readsFirst: false, hasTimeLimit: false }
const OPTIMISTIC: TurnRules = { kind: 'optimistic', readsFirst: false, hasTimeLimit: false }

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
  readonly queue: TurnQueue
  readonly slowCalls: SlowCalls
  readonly ticks: Ticks
  /** Returns an empty order with the same limits, for another caller. */
  readonly another: () => CallOrder
  readonly #limitBytes: number
  /** Memory of the calls of `inTurn` that have not started. It exceeds `#limitBytes` by at most one call. */
  #heldBytes = 0
  /** True only while `#runWithoutQueue` is on the stack. */
  #isQueueSkipped = false

  /**
   * @param limitBytes how much memory the arguments of all waiting writes may take.
   * @param node undefined if calls only ever wait for the code of a method to load.
   */
  constructor(clock: Clock, limitBytes: number, node?: NodeProbes) {
    this.#limitBytes = limitBytes
    this.another = () => new CallOrder(clock, limitBytes, node)
    const waits = new TimedWaits(clock, () => void this.slowCalls.tick())
    const hasPostponedWrites = (): boolean => node?.hasPostponedWrites(this) === true
    this.ticks = new Ticks(() => node?.reachLog(), hasPostponedWrites)
    this.unapplied = new UnappliedWrites(clock, waits)
    this.queue = new TurnQueue(this.ticks, waits, this.unapplied)
    this.slowCalls = new SlowCalls(clock, this.ticks, this.queue)
  }

  /** Whether a new write must take a turn, because it might otherwise overtake an earlier call. */
  get mustWait(): boolean {
    return !this.queue.isIdle && !this.#isQueueSkipped
  }

  /**
   * Queues a call, and runs `start` when its turn has come. Unless the call is optimistic, the writes that `start`
   * makes before it returns do not queue again.
   *
   * @param heldArgs the arguments that the call keeps in memory while it waits.
   * @throws `OVERLOADED` - the waiting calls take too much memory already. Also the errors of `TurnQueue.wait`.
   */
  async inTurn<R>(
    deadline: Deadline,
    heldArgs: unknown,
    start: () => R,
    { prepared, touches, isOptimistic = false }: QueuedCall = {},
  ): Promise<Awaited<R>> {
    if (this.#heldBytes > this.#limitBytes) throw new ConcordError('OVERLOADED', TOO_MANY_WAIT)
    const bytes = WAITING_BYTES + heldBytes(heldArgs)
    const turn = this.queue.take(isOptimistic ? OPTIMISTIC : PLAIN, touches)
    this.#heldBytes += bytes
    try {
      let result: R
      try {
        if (prepared !== undefined) await prepared
        await this.queue.wait(turn, 'start', deadline)
        result = isOptimistic ? start() : this.#runWithoutQueue(start)
      } finally {
        this.#heldBytes -= bytes
      }
      // Only the result of a plain write shows whether the log answers. Other calls may wait for anything.
      const isPlainWrite = touches !== undefined && !isOptimistic
      if (isPlainWrite) this.ticks.noteWrite(result)
      this.queue.markProposed(turn)
      return await result
    } finally {
      this.queue.end(turn)
    }
  }

  /**
   * Runs a call whose turn has come. `start` may be a plugin's method, which writes through the public store and so
   * cannot pass its turn along. If `mustWait` were true meanwhile, its writes would queue again, behind later calls.
   */
  #runWithoutQueue<R>(start: () => R): R {
    this.#isQueueSkipped = true
    try {
      return start()
    } finally {
      this.#isQueueSkipped = false
    }
  }
}
