/**
 * Keeps many large reads at once from exhausting a node's memory. A node has one budget, `limits.readBytes`. It covers
 * results such as answers that have not left the socket yet, pages of iterators, sorted matches of queries, and batches
 * of watches.
 *
 * A "holder" is a call or a connection that holds such memory, through a `ReadMemory` (read-memory.ts). It asks for
 * room before it reads, and afterwards counts what it has read. Any room at all is enough. So the last answer may
 * exceed the budget, and no answer is too large for it. The "reader" is whoever consumes a holder's result. A holder is
 * "parked" while it waits for its reader.
 *
 * While the budget is used up, calls wait. The clients are served in rotation, and the calls of each client keep their
 * order. Four rules keep the waiting calls from being stuck:
 *
 * 1. No holder counts for more than half of the budget, however much it holds.
 * 2. Streams and single answers wait in separate queues, and each kind counts for at most a third of the budget against
 *    the other kind. With a budget of 90 MB, streams that hold 80 MB still leave 60 MB for answers. This matters
 *    because the reader of a stream often needs an answer before it reads on.
 * 3. If the memory is held by holders that themselves wait for more, the largest of them becomes the "lead" of its
 *    kind. The lead continues beyond the budget, so that it can finish and release its memory.
 * 4. If the parked holders of one kind keep more than half of the budget, those whose readers do not read can be
 *    "evicted": their response or stream is ended.
 */
import { assert } from '../../core/base/assert.ts'
import type { Clock, Deadline, Timer } from '../../core/base/time.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'

/**
 * A holder is not counted, and does not wait, as long as it stays within this many bytes. The limits on the number of
 * requests bound the memory of such holders.
 */
export const SMALL_BYTES = 4096
/**
 * One pass of the event loop wakes the waiting calls of a kind until they expect to read this many bytes together. They
 * have counted what they read before the next pass decides whether there is room for more.
 */
const PASS_BYTES = 1024 * 1024
/**
 * The most that streams count against answers, and answers against streams. Parked holders may keep half of the budget
 * without being evicted. This share is less than the other half, so that some room is left even then.
 */
const OTHER_KIND_SHARE = 1 / 3
/**
 * Time is counted in ticks of a timer, not read from the clock. If the node's own event loop was blocked, readers have
 * had no chance to read, and that time must not count against them.
 */
const TICK_MS = 250
/** While others wait, a reader that reads nothing for 3 s may be evicted (see `#evict`). */
const IDLE_TICKS = 12
/** If no waiting call of a kind has got room for 30 s, readers that do read may be evicted, too. */
const STALLED_TICKS = 120

/** What the budget knows of a call or a connection. */
export interface Holder {
  /** Identifies the client. Its holders of the same kind wait in one queue, and so have one place in the rotation. */
  readonly client: unknown
  /**
   * Whether the holder is a stream, which keeps memory from one page to the next. Must not change while the holder is
   * counted or waits.
   */
  readonly isStream: boolean
  /** The holder's part of `heldBytes`. Only the budget writes it. */
  countedBytes: number
  /** The tick at which the holder was parked. Undefined while the node is working on its result. */
  parkedAtTick: number | undefined
  /**
   * Whether the client must read this result before it can read any other. Evicting the holder then helps only other
   * clients.
   */
  readonly blocksClient: boolean
  /** Ends the response or stream for which the holder keeps memory. */
  evict(error: ConcordError): void
}

interface Waiter {
  readonly holder: Holder
  readonly bytes: number
  /** Removes the waiter from its queue, and resolves its promise, or rejects it with `error`. */
  readonly end: (error?: Error) => void
}

/** The holders of one kind: streams, or single answers. */
class Share {
  /** Invariant: this is the sum of `countedBytes` over `holders`, and each of those holders counts for more than 0. */
  heldBytes = 0
  readonly holders = new Set<Holder>()
  /** The waiting calls of each client. The client to be served next comes first. Invariant: no set is empty. */
  readonly queues = new Map<unknown, Set<Waiter>>()
  /** The holder that continues beyond the budget, and the tick at which it last asked for room. */
  lead: { readonly holder: Holder; tick: number } | undefined
  /** The last tick at which `#wake` found room for waiting calls, or at which no call was waiting. */
  grantedAtTick = 0
}

export class ReadBudget {
  readonly #clock: Clock
  readonly #limitBytes: () => number
  readonly #answers = new Share()
  readonly #streams = new Share()
  readonly #shares = [this.#answers, this.#streams]
  #isWaking = false
  #timer: Timer | undefined
  /** The number of ticks so far. It advances only while a call waits, or the budget is overdrawn. */
  #tick = 0

  /**
   * @param limitBytes returns the size of the budget, which may change with the memory that the stored data leaves
   *   free.
   */
  constructor(clock: Clock, limitBytes: () => number) {
    this.#clock = clock
    this.#limitBytes = limitBytes
  }

  get limitBytes(): number {
    return this.#limitBytes()
  }

  get heldBytes(): number {
    return this.#answers.heldBytes + this.#streams.heldBytes
  }

  get tick(): number {
    return this.#tick
  }

  /** Whether the budget is used up for calls that return one answer, as opposed to streams. */
  get isFull(): boolean {
    return this.#isFull(this.#answers)
  }

  /** Records that a holder now holds `bytes` in total. */
  count(holder: Holder, bytes: number): void {
    const counted = bytes <= SMALL_BYTES ? 0 : Math.min(bytes, Math.ceil(this.limitBytes / 2))
    const growth = counted - holder.countedBytes
    if (growth === 0) return
    holder.countedBytes = counted
    const share = this.#shareOf(holder)
    share.heldBytes += growth
    if (counted === 0) share.holders.delete(holder)
    else share.holders.add(holder)
    if (growth < 0) this.stoppedGrowing(holder)
    else if (this.#isOverdrawn(share)) this.#startTicking()
  }

  /** Records that the holder has stopped growing. If it was the lead, another holder may now become the lead. */
  stoppedGrowing(holder: Holder): void {
    const share = this.#shareOf(holder)
    if (share.lead?.holder === holder) share.lead = undefined
    this.#wakeSoon()
  }

  /** Whether the holder may read now. */
  hasRoomFor(holder: Holder): boolean {
    const share = this.#shareOf(holder)
    if (share.lead?.holder !== holder) return share.queues.size === 0 && !this.#isFull(share)
    share.lead.tick = this.#tick
    return true
  }

  /**
   * Queues the holder, and resolves when it may read.
   *
   * @param bytes an estimate of how much it will read.
   * @throws `OVERLOADED` - the deadline has passed. `AbortError` - the signal has aborted.
   */
  wait(holder: Holder, bytes: number, { deadlineMs, signal }: Deadline): Promise<void> {
    if (signal?.aborted === true) return Promise.reject(new AbortError(signal.reason, 'not-applied'))
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const { client } = holder
    const { queues } = this.#shareOf(holder)
    const queue = queues.get(client) ?? new Set()
    const abort = (): void => end(new AbortError(signal?.reason, 'not-applied'))
    const end = (error?: Error): void => {
      if (!queue.delete(waiter)) return
      assert(queues.get(client) === queue, 'the waiting reads of a client share one queue')
      if (queue.size === 0) queues.delete(client)
      this.#clock.cancel(timer)
      removeAbortListener(signal, abort)
      if (error === undefined) resolve()
      else reject(error)
    }
    const waiter = { holder, bytes, end }
    const leftMs = Math.max(0, deadlineMs - this.#clock.monotonicMs())
    const late = (): void => end(this.#overloaded('this call has found no room in time'))
    const timer = leftMs === Infinity ? undefined : this.#clock.after(leftMs, late, { keepAlive: false })
    addAbortListener(signal, abort)
    queues.set(client, queue.add(waiter))
    this.#wakeSoon()
    this.#startTicking()
    return promise
  }

  /** Refuses a write that would return values, if the budget for answers is overdrawn (see `#isOverdrawn`). */
  throwIfOverdrawn(): void {
    if (this.#isOverdrawn(this.#answers)) throw this.#overloaded('this write would return more')
  }

  /** Ends all waits of a client with this error. */
  refuse(client: unknown, error: Error): void {
    for (const { queues } of this.#shares) for (const { end } of queues.get(client) ?? []) end(error)
  }

  /** Aborts the waits of a holder whose call is over. */
  forget(over: Holder, reason: Error): void {
    const { queues } = this.#shareOf(over)
    if (queues.size === 0) return
    for (const { holder, end } of queues.get(over.client) ?? [])
      if (holder === over) end(new AbortError(reason, 'not-applied'))
  }

  #shareOf({ isStream }: Holder): Share {
    return isStream ? this.#streams : this.#answers
  }

  /** The room that is left for one kind of holder. It is negative if the budget is exceeded. */
  #roomBytes({ heldBytes }: Share): number {
    const { limitBytes } = this
    return limitBytes - heldBytes - Math.min(this.heldBytes - heldBytes, limitBytes * OTHER_KIND_SHARE)
  }

  #isFull(share: Share): boolean {
    return share.heldBytes > 0 && this.#roomBytes(share) <= 0
  }

  /**
   * Whether more than twice the budget counts against this kind. Small answers and the answers of writes never wait for
   * room, so they can pile up for a client that does not read them. Eviction then begins even if no call waits.
   */
  #isOverdrawn(share: Share): boolean {
    return this.#roomBytes(share) < -this.limitBytes
  }

  #wakeSoon(): void {
    if (this.#isWaking || this.#answers.queues.size + this.#streams.queues.size === 0) return
    this.#isWaking = true
    this.#clock.soon(() => {
      this.#isWaking = false
      for (const share of this.#shares) if (share.queues.size > 0) this.#wake(share)
    })
  }

  /**
   * Wakes as many waiting calls as there is room for, up to `PASS_BYTES`, one from each client in rotation. Without
   * room, it tries to choose a lead.
   */
  #wake(share: Share): void {
    const { queues } = share
    const roomBytes = Math.min(PASS_BYTES, this.#roomBytes(share))
    if (roomBytes <= 0) return this.#chooseLead(share)
    for (let bytes = 0; bytes < roomBytes && queues.size > 0;) {
      const [client, queue] = queues.entries().next().value!
      const waiter = queue.values().next().value!
      waiter.end()
      if (queues.delete(client)) queues.set(client, queue)
      bytes += Math.max(waiter.bytes, SMALL_BYTES)
    }
    share.grantedAtTick = this.#tick
    this.#wakeSoon()
  }

  /**
   * Breaks a deadlock among holders that wait for more room, none of which releases anything before it has finished.
   * The largest of them becomes the lead, and continues. No lead is chosen if the budget would be full even without
   * these holders, because then other holders have to release memory first.
   */
  #chooseLead(share: Share): void {
    if (share.lead !== undefined) return
    let largest: Waiter | undefined
    let waitingBytes = 0
    for (const queue of share.queues.values()) {
      for (const waiter of queue) {
        const { countedBytes, parkedAtTick } = waiter.holder
        if (parkedAtTick !== undefined) continue
        waitingBytes += countedBytes
        if (countedBytes > (largest?.holder.countedBytes ?? 0)) largest = waiter
      }
    }
    if (largest === undefined || this.#roomBytes(share) + waitingBytes <= 0) return
    share.lead = { holder: largest.holder, tick: this.#tick }
    largest.end()
  }

  /** Starts the timer that counts ticks and evicts holders. It stops when no call waits and nothing is overdrawn. */
  #startTicking(): void {
    if (this.#timer !== undefined) return
    const tick = (): void => {
      this.#timer = undefined
      for (const share of this.#shares) if (share.queues.size === 0) share.grantedAtTick = this.#tick
      const wanted = this.#shares.filter((share) => share.queues.size > 0 || this.#isOverdrawn(share))
      if (wanted.length === 0) return
      this.#tick++
      for (const share of wanted) {
        // Drop a lead that has stopped asking for room. A watch, for example, asks again only when a key changes.
        if (share.lead !== undefined && this.#tick - share.lead.tick > 1) share.lead = undefined
        this.#evict(share)
      }
      this.#wakeSoon()
      this.#startTicking()
    }
    this.#timer = this.#clock.after(TICK_MS, tick, { keepAlive: true })
  }

  /**
   * Evicts parked holders, the largest first, until those of this kind keep at most half of the budget. If no call has
   * got room for `STALLED_TICKS`, any parked holder may be evicted. Otherwise its reader must have been idle for
   * `IDLE_TICKS`. Even then a holder with `blocksClient` is spared if only its own client waits, and the budget is not
   * overdrawn.
   */
  #evict(share: Share): void {
    const isStalled = this.#tick - share.grantedAtTick >= STALLED_TICKS
    const isAlone = share.queues.size === 1 && !this.#isOverdrawn(share)
    const onlyClient = isAlone ? share.queues.keys().next().value : undefined
    const parked = [...share.holders].filter(({ parkedAtTick }) => parkedAtTick !== undefined)
    const parkedBytes = parked.reduce((sum, { countedBytes }) => sum + countedBytes, 0)
    const targetBytes = share.heldBytes - parkedBytes + Math.ceil(this.limitBytes / 2)
    for (const holder of parked.sort((a, b) => b.countedBytes - a.countedBytes)) {
      if (share.heldBytes <= targetBytes) return
      const isIdle = this.#tick - (holder.parkedAtTick ?? this.#tick) >= IDLE_TICKS
      const isInVain = holder.blocksClient && holder.client === onlyClient
      if (holder.countedBytes > 0 && ((isIdle && !isInVain) || isStalled))
        holder.evict(this.#overloaded('this result was not read while other calls waited'))
    }
  }

  #overloaded(problem: string): ConcordError {
    const { limitBytes } = this
    const text = `the reads of this node hold all of their ${limitBytes} bytes (limits.readBytes), and ${problem}: try again, or read less at a time`
    return new ConcordError('OVERLOADED', text, { details: { limitBytes } })
  }
}
