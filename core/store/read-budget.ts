/**
 * One budget for the memory that the reads of a node hold at a time: answers until they have left the socket, pages,
 * sorted matches, batches of watches. Each call that reads has a `ReadMemory`, which asks for room before it reads and then
 * counts what it has read. So the budget is exceeded by one answer at most, and no answer is too large for it.
 *
 * While it is used up, calls wait: those of one client in their order, and the clients in turn. Four rules keep them moving.
 * No holder counts for more than half of the budget. Streams and single answers wait apart, and each kind counts for a third
 * at most against the other: the reader of a stream often needs an answer before it reads on. If holders wait for more room,
 * the largest continues alone. Holders whose readers do not read are evicted.
 */
import { assert } from '../base/assert.ts'
import type { Clock, Deadline, Timer } from '../base/time.ts'
import { AbortError, ConcordError } from '../errors.ts'
import { addAbortListener, removeAbortListener } from '../base/abort-listeners.ts'

/** A holder of at most this much is not counted, and never waits: the limits on requests bound such holders. */
export const SMALL_BYTES = 4096
/** Calls for this much are woken in one pass of the event loop. They have counted their bytes before the next. */
const PASS_BYTES = 1024 * 1024
/** Less than half, so that room is left beside readers that pause, which may keep half of the budget. */
const OTHER_KIND_SHARE = 1 / 3
/** Time is counted in ticks: after the node's own event loop was blocked, its readers have had no chance to read. */
const TICK_MS = 250
/** While others wait, a reader that reads nothing for 3 s is evicted. */
const IDLE_TICKS = 12
/** If no call has got room for 30 s, readers that do read are evicted, too. */
const STALLED_TICKS = 120

/** What the budget knows of a call or a connection. */
export interface Holder {
  /** Holders with the same client share one place in the order. */
  readonly client: unknown
  /** It holds memory from one page to the next. Must not change while it is counted, or waits. */
  readonly isStream: boolean
  /** Its part of `heldBytes`. Written by the budget. */
  countedBytes: number
  /** The tick since which it waits for its reader; undefined while the node works on it. */
  parkedAtTick: number | undefined
  /** Its client reads nothing else before it, so evicting it helps only other clients. */
  readonly blocksClient: boolean
  /** Ends what it holds memory for. */
  evict(error: ConcordError): void
}

interface Waiter {
  readonly holder: Holder
  readonly bytes: number
  /** Removes it from its queue, and ends the wait. */
  readonly end: (error?: Error) => void
}

/** The holders of one kind: streams, or single answers. */
class Share {
  heldBytes = 0
  readonly holders = new Set<Holder>()
  /** By client, in the order of their turns. None is empty. */
  readonly queues = new Map<unknown, Set<Waiter>>()
  /** The holder that continues beyond the budget, and the tick at which it last asked for room. */
  lead: { readonly holder: Holder; tick: number } | undefined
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
  /** Advances only while memory is wanted. */
  #tick = 0

  /** @param limitBytes may change with the memory that the data leaves. */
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

  /** Sets what a holder holds. */
  count(holder: Holder, bytes: number): void {
    const counted = bytes <= SMALL_BYTES ? 0 : Math.min(bytes, Math.ceil(this.limitBytes / 2))
    const growth = counted - holder.countedBytes
    if (growth === 0) return
    holder.countedBytes = counted
    const share = this.#shareOf(holder)
    share.heldBytes += growth
    if (counted === 0) share.holders.delete(holder)
    else share.holders.add(holder)
    if (growth < 0) this.yieldLead(holder)
    else if (this.#isOverdrawn(share)) this.#startTicking()
  }

  /** The holder has stopped growing. */
  yieldLead(holder: Holder): void {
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
   * Resolves when it is the holder's turn.
   *
   * @param bytes about what it will read.
   * @throws `OVERLOADED` - at the deadline. `AbortError`.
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

  /** Negative beyond the budget. */
  #roomBytes({ heldBytes }: Share): number {
    const { limitBytes } = this
    return limitBytes - heldBytes - Math.min(this.heldBytes - heldBytes, limitBytes * OTHER_KIND_SHARE)
  }

  #isFull(share: Share): boolean {
    return share.heldBytes > 0 && this.#roomBytes(share) <= 0
  }

  /** Small answers and those of writes never wait, but add up for clients that do not read them. */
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

  /** Holders that wait for more release nothing until one of them has finished. */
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

  #startTicking(): void {
    if (this.#timer !== undefined) return
    const tick = (): void => {
      this.#timer = undefined
      for (const share of this.#shares) if (share.queues.size === 0) share.grantedAtTick = this.#tick
      const wanted = this.#shares.filter((share) => share.queues.size > 0 || this.#isOverdrawn(share))
      if (wanted.length === 0) return
      this.#tick++
      for (const share of wanted) {
        // A watch asks again only when a key changes.
        if (share.lead !== undefined && this.#tick - share.lead.tick > 1) share.lead = undefined
        this.#evict(share)
      }
      this.#wakeSoon()
      this.#startTicking()
    }
    this.#timer = this.#clock.after(TICK_MS, tick, { keepAlive: true })
  }

  /** The largest first, until readers that pause hold half of the budget at most. */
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

  #overloaded(what: string): ConcordError {
    const { limitBytes } = this
    const text = `the reads of this node hold all of their ${limitBytes} bytes (limits.readBytes), and ${what}: try again, or read less at a time`
    return new ConcordError('OVERLOADED', text, { details: { limitBytes } })
  }
}
