/**
 * One budget for the memory that the reads of a node hold at a time: answers until they have left the socket, pages,
 * sorted matches, batches of watches. Each call that reads has a `ReadMemory`, which asks for room before it reads and then
 * counts what it has read. So the budget is exceeded by one answer at most, and no answer is too large for it.
 *
 * While it is used up, calls wait: those of one client in their order, and the clients in turn. Three rules keep them moving.
 * No holder counts for more than half of the budget. If holders wait for more room, the largest continues alone. Holders
 * whose readers do not read are evicted.
 */
import type { Clock, Deadline, Timer } from '../base/time.ts'
import { AbortError, ConcordError } from '../errors.ts'

/** A holder of at most this much is not counted, and never waits: the limits on requests bound such holders. */
export const SMALL_BYTES = 4096
/** Calls for this much are woken in one pass of the event loop. They have counted their bytes before the next. */
const PASS_BYTES = 1024 * 1024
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
  /** Its part of `heldBytes`. Written by the budget. */
  countedBytes: number
  /** The tick since which it waits for its reader; undefined while the node works on it. */
  parkedAtTick: number | undefined
  /** Ends what it holds memory for. */
  evict(error: ConcordError): void
}

interface Waiter {
  readonly holder: Holder
  readonly bytes: number
  /** Removes it from its queue, and ends the wait. */
  readonly end: (error?: Error) => void
}

export class ReadBudget {
  readonly #clock: Clock
  readonly #limitBytes: () => number
  #heldBytes = 0
  readonly #holders = new Set<Holder>()
  /** By client, in the order of their turns. None is empty. */
  readonly #queues = new Map<unknown, Set<Waiter>>()
  /** The holder that continues beyond the budget, and the tick at which it last asked for room. */
  #lead: { readonly holder: Holder; tick: number } | undefined
  #isWaking = false
  #timer: Timer | undefined
  /** Advances only while memory is wanted. */
  #tick = 0
  #grantedAtTick = 0

  /** @param limitBytes may change with the memory that the data leaves. */
  constructor(clock: Clock, limitBytes: () => number) {
    this.#clock = clock
    this.#limitBytes = limitBytes
  }

  get limitBytes(): number {
    return this.#limitBytes()
  }

  get heldBytes(): number {
    return this.#heldBytes
  }

  get tick(): number {
    return this.#tick
  }

  get isFull(): boolean {
    return this.#heldBytes > 0 && this.#heldBytes >= this.limitBytes
  }

  /** Sets what a holder holds. */
  count(holder: Holder, bytes: number): void {
    const counted = bytes <= SMALL_BYTES ? 0 : Math.min(bytes, Math.ceil(this.limitBytes / 2))
    const growth = counted - holder.countedBytes
    if (growth === 0) return
    holder.countedBytes = counted
    this.#heldBytes += growth
    if (counted === 0) this.#holders.delete(holder)
    else this.#holders.add(holder)
    if (growth < 0) this.yieldLead(holder)
    else if (this.#isOverdrawn) this.#watch()
  }

  /** The holder has stopped growing. */
  yieldLead(holder: Holder): void {
    if (this.#lead?.holder === holder) this.#lead = undefined
    this.#wakeSoon()
  }

  /** Whether the holder may read now. */
  hasRoomFor(holder: Holder): boolean {
    if (this.#lead?.holder !== holder) return this.#queues.size === 0 && !this.isFull
    this.#lead.tick = this.#tick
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
    const queue = this.#queues.get(client) ?? new Set()
    const abort = (): void => end(new AbortError(signal?.reason, 'not-applied'))
    const end = (error?: Error): void => {
      if (!queue.delete(waiter)) return
      if (queue.size === 0) this.#queues.delete(client)
      this.#clock.cancel(timer)
      signal?.removeEventListener('abort', abort)
      if (error === undefined) resolve()
      else reject(error)
    }
    const waiter = { holder, bytes, end }
    const leftMs = Math.max(0, deadlineMs - this.#clock.monotonicMs())
    const late = (): void => end(this.#overloaded('this call has found no room in time'))
    const timer = leftMs === Infinity ? undefined : this.#clock.after(leftMs, late)
    signal?.addEventListener('abort', abort)
    this.#queues.set(client, queue.add(waiter))
    this.#wakeSoon()
    this.#watch()
    return promise
  }

  throwIfOverdrawn(): void {
    if (this.#isOverdrawn) throw this.#overloaded('this write would return more')
  }

  /** Ends all waits of a client with this error. */
  refuse(client: unknown, error: Error): void {
    for (const { end } of this.#queues.get(client) ?? []) end(error)
  }

  /** Aborts the waits of a holder whose call is over. */
  forget(over: Holder, reason: Error): void {
    if (this.#queues.size === 0) return
    for (const { holder, end } of this.#queues.get(over.client) ?? [])
      if (holder === over) end(new AbortError(reason, 'not-applied'))
  }

  #wakeSoon(): void {
    if (this.#isWaking || this.#queues.size === 0) return
    this.#isWaking = true
    this.#clock.soon(() => {
      this.#isWaking = false
      this.#wake()
    })
  }

  #wake(): void {
    const roomBytes = Math.min(PASS_BYTES, this.limitBytes - this.#heldBytes)
    if (roomBytes <= 0) return this.#chooseLead()
    for (let bytes = 0; bytes < roomBytes && this.#queues.size > 0;) {
      const [client, queue] = this.#queues.entries().next().value!
      const waiter = queue.values().next().value!
      waiter.end()
      if (this.#queues.delete(client)) this.#queues.set(client, queue)
      bytes += Math.max(waiter.bytes, SMALL_BYTES)
    }
    this.#grantedAtTick = this.#tick
    this.#wakeSoon()
  }

  /** Holders that wait for more release nothing until one of them has finished. */
  #chooseLead(): void {
    if (this.#lead !== undefined) return
    let largest: Waiter | undefined
    let waitingBytes = 0
    for (const queue of this.#queues.values()) {
      for (const waiter of queue) {
        const { countedBytes, parkedAtTick } = waiter.holder
        if (parkedAtTick !== undefined) continue
        waitingBytes += countedBytes
        if (countedBytes > (largest?.holder.countedBytes ?? 0)) largest = waiter
      }
    }
    if (largest === undefined || this.#heldBytes - waitingBytes >= this.limitBytes) return
    this.#lead = { holder: largest.holder, tick: this.#tick }
    largest.end()
  }

  /** Small answers and those of writes never wait, but add up for clients that do not read them. */
  get #isOverdrawn(): boolean {
    return this.#heldBytes > 2 * this.limitBytes
  }

  #watch(): void {
    if (this.#timer !== undefined) return
    const tick = (): void => {
      this.#timer = undefined
      if (this.#queues.size === 0) this.#grantedAtTick = this.#tick
      if (this.#queues.size === 0 && !this.#isOverdrawn) return
      this.#tick++
      // A watch asks again only when a key changes.
      if (this.#lead !== undefined && this.#tick - this.#lead.tick > 1) this.#lead = undefined
      this.#evict()
      this.#wakeSoon()
      this.#watch()
    }
    this.#timer = this.#clock.after(TICK_MS, tick, { keepAlive: true })
  }

  /** The largest first, until readers that pause hold half of the budget at most. */
  #evict(): void {
    const isStalled = this.#tick - this.#grantedAtTick >= STALLED_TICKS
    const parked = [...this.#holders].filter(({ parkedAtTick }) => parkedAtTick !== undefined)
    const parkedBytes = parked.reduce((sum, { countedBytes }) => sum + countedBytes, 0)
    const targetBytes = this.#heldBytes - parkedBytes + Math.ceil(this.limitBytes / 2)
    for (const holder of parked.sort((a, b) => b.countedBytes - a.countedBytes)) {
      if (this.#heldBytes <= targetBytes) return
      const isIdle = this.#tick - (holder.parkedAtTick ?? this.#tick) >= IDLE_TICKS
      if (holder.countedBytes > 0 && (isIdle || isStalled))
        holder.evict(this.#overloaded('this result was not read while other calls waited'))
    }
  }

  #overloaded(what: string): ConcordError {
    const { limitBytes } = this
    const text = `the reads of this node hold all of their ${limitBytes} bytes (limits.readBytes), and ${what}: try again, or read less at a time`
    return new ConcordError('OVERLOADED', text, { details: { limitBytes } })
  }
}
