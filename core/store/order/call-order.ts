/**
 * Keeps the writes of one caller in the order of their calls when a call cannot write at once: an operation that is authorized
 * or reads first, or a method whose code is loading. Such a call takes a turn, and later writes queue behind it. While there is
 * no turn, a write passes without any cost.
 *
 * A call that runs for long loses its turn: it may be waiting for one of the writes behind it. One with a
 * `SharedPatience` also loses it when the next call has waited that long in all, so that a backlog times out no write behind it.
 */
import { decodedBytes } from '../../base/to-array.ts'
import type { Clock, Deadline, Timer } from '../../base/time.ts'
import { AbortError, ConcordError } from '../../errors.ts'

/** Interval at which the deadlines and signals of all waiting calls are checked. */
const TICK_MS = 50
/** The ticks for which a running call may hold back others. Ticks, not time: a stall of the process counts as one. */
const PATIENCE_TICKS = 20
/** Memory of a waiting write, besides its arguments. */
const WAITING_BYTES = 128
const KEEP_ALIVE = { keepAlive: true } as const

/** Whether the overlapping calls of one operation may still hold back others. */
export class SharedPatience {
  isUsedUp = false
  #calls = 0

  /** A call begins. `leave` must follow, when the call has ended. */
  join(): this {
    this.#calls++
    return this
  }

  leave(): void {
    if (--this.#calls === 0) this.isUsedUp = false
  }
}

/** The place of a call in the queue. */
export interface Turn {
  earlier: Turn | undefined
  later: Turn | undefined
  /** Adjacent turns of one group run at the same time. The running turns are always the first ones. */
  readonly group: string | undefined
  state: 'preparing' | 'waiting' | 'running' | 'ended'
  /** Defined while it is `waiting`. */
  waiter: (PromiseWithResolvers<void> & { deadline?: Deadline }) | undefined
  /** The counted ticks for which it has run, and the count of the order when it took its place. */
  ticks: number
  readonly takenAtTick: number
  readonly shared: SharedPatience | undefined
}

export class CallOrder {
  /** The result of the latest write that was proposed. The earlier ones are applied before it. */
  lastWrite: Promise<unknown> | undefined
  readonly #clock: Clock
  readonly #limitBytes: number
  readonly #reachLog: (() => Promise<unknown>) | undefined
  readonly #patiences = new Map<string, SharedPatience>()
  #first: Turn | undefined
  #last: Turn | undefined
  #heldBytes = 0
  #ticks = 0
  #timer: Timer
  /** The owner of the first turn is on the stack. */
  #isInTurn = false
  #isCounting = false

  /**
   * @param limitBytes bound of the arguments of all waiting writes.
   * @param reachLog settles when the log answers. Time without a leader does not count against a running call.
   */
  constructor(clock: Clock, limitBytes: number, reachLog?: () => Promise<unknown>) {
    this.#clock = clock
    this.#limitBytes = limitBytes
    this.#reachLog = reachLog
  }

  /** Whether a write would overtake an earlier call. */
  get mustWait(): boolean {
    return this.#first !== undefined && !this.#isInTurn
  }

  /** An empty order with the same limits, for another caller. */
  another(): CallOrder {
    return new CallOrder(this.#clock, this.#limitBytes, this.#reachLog)
  }

  patienceOf(operation: string): SharedPatience {
    let patience = this.#patiences.get(operation)
    if (patience === undefined) this.#patiences.set(operation, (patience = new SharedPatience()))
    return patience
  }

  /** Gives a new call its place. `end` must follow. */
  take(group?: string, shared?: SharedPatience): Turn {
    const earlier = this.#last
    const turn: Turn = {
      earlier,
      later: undefined,
      group,
      state: 'preparing',
      waiter: undefined,
      ticks: 0,
      takenAtTick: this.#ticks,
      shared,
    }
    if (earlier === undefined) this.#first = turn
    else {
      earlier.later = turn
      this.#timer ??= this.#clock.after(TICK_MS, this.#tick, KEEP_ALIVE)
    }
    return (this.#last = turn)
  }

  /**
   * Resolves when all earlier turns have ended; undefined if they have already.
   *
   * @throws `TIMEOUT`, `AbortError` - with the outcome `not-applied`.
   */
  wait(turn: Turn, deadline: Deadline): Promise<void> | undefined {
    if (mayRun(turn)) {
      turn.state = 'running'
      return wakeFrom(turn.later)
    }
    turn.state = 'waiting'
    turn.waiter = Promise.withResolvers<void>()
    turn.waiter.deadline = deadline
    return turn.waiter.promise
  }

  /** Lets the next call begin. May be called again. */
  end(turn: Turn): void {
    if (turn.state === 'ended') return
    const { earlier, later } = turn
    turn.state = 'ended'
    turn.earlier = turn.later = turn.waiter = undefined
    if (later === undefined) this.#last = earlier
    else later.earlier = earlier
    if (earlier !== undefined) earlier.later = later
    else this.#first = later
    wakeFrom(later)
    if (this.#first !== this.#last || this.#timer === undefined) return
    this.#clock.cancel(this.#timer)
    this.#timer = undefined
  }

  /**
   * Calls `start` after all earlier calls. The writes that it makes before it returns do not wait.
   *
   * @param held the arguments that the call keeps meanwhile.
   * @param prepared awaited in the turn, before `start` is called.
   * @throws `OVERLOADED` - too much waits already. The errors of `wait`.
   */
  async inTurn<R>(
    deadline: Deadline,
    held: unknown,
    start: () => R,
    prepared?: PromiseLike<unknown>,
  ): Promise<Awaited<R>> {
    if (this.#heldBytes > this.#limitBytes) throw tooManyWait()
    const bytes = WAITING_BYTES + sizeOf(held)
    const turn = this.take()
    let result: R
    this.#heldBytes += bytes
    try {
      if (prepared !== undefined) await prepared
      await this.wait(turn, deadline)
      this.#isInTurn = true
      result = start()
    } finally {
      this.#isInTurn = false
      this.#heldBytes -= bytes
      this.end(turn)
    }
    return await result
  }

  readonly #tick = (): void => {
    const nowMs = this.#clock.monotonicMs()
    for (let turn = this.#last; turn !== undefined;) {
      const { earlier, waiter, state } = turn
      const error = state === 'waiting' ? reasonToGiveUp(waiter!.deadline!, nowMs) : undefined
      if (error !== undefined) {
        this.end(turn)
        waiter!.reject(error)
      }
      turn = earlier
    }
    this.#timer = undefined
    if (this.#first === this.#last) return
    this.#timer = this.#clock.after(TICK_MS, this.#tick, KEEP_ALIVE)
    if (this.#first!.state === 'running' && !this.#isCounting) void this.#countTick()
  }

  /** A tick counts once the log has answered: until then the writes behind the call could not proceed either. */
  async #countTick(): Promise<void> {
    const running: Turn[] = []
    for (let turn = this.#first; turn?.state === 'running'; turn = turn.later) running.push(turn)
    const next = running.at(-1)!.later
    this.#isCounting = true
    await Promise.allSettled([this.lastWrite, this.#reachLog?.()])
    this.#isCounting = false
    this.#ticks++
    const isNextOverdue = next !== undefined && this.#ticks - next.takenAtTick >= PATIENCE_TICKS
    for (const turn of running) {
      if (isNextOverdue && turn.shared !== undefined) turn.shared.isUsedUp = true
      turn.ticks++
      if (hasRunTooLong(turn) || turn.shared?.isUsedUp === true) this.end(turn)
    }
  }
}

/** Whether the call has lost its turn by its own duration. */
export const hasRunTooLong = ({ ticks }: Turn): boolean => ticks >= PATIENCE_TICKS

const mayRun = ({ earlier, group }: Turn): boolean =>
  earlier === undefined || (group !== undefined && earlier.group === group && earlier.state === 'running')

function wakeFrom(first: Turn | undefined): undefined {
  for (let turn = first; turn?.state === 'waiting' && mayRun(turn); turn = turn.later) {
    turn.state = 'running'
    turn.waiter!.resolve()
  }
}

function reasonToGiveUp({ deadlineMs, signal }: Deadline, nowMs: number): Error | undefined {
  if (signal?.aborted === true) return new AbortError(signal.reason, 'not-applied')
  if (nowMs < deadlineMs) return undefined
  const text = 'the earlier calls of this store have not ended in time; nothing was written'
  return new ConcordError('TIMEOUT', text, { outcome: 'not-applied', retryable: true })
}

/** A cycle has no size, and is refused when the write is made. */
function sizeOf(held: unknown): number {
  try {
    return decodedBytes(held)
  } catch {
    return 0
  }
}

const tooManyWait = (): ConcordError =>
  new ConcordError('OVERLOADED', 'too many writes wait for an earlier operation; slow down and try again')
