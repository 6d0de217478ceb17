/**
 * Tells the waiters of one process of their turn. Each stream costs the node memory and heartbeats, so waiters share them, and of each lock
 * only those that can be next are on a stream at all.
 */
import { Backoff, sleep, untraced, type Clock, type Key, type Store } from '../../../core/plugin.ts'
import { nameOf, type Queue, queueFor, type Ticket, type TicketState } from './queue.ts'

export const TICKETS_PER_STREAM = 256
export const HEARTBEAT_MS = 5000

export interface Waiter extends Ticket {
  readonly store: Store
  /** Equal for stores with the same rights. A stream has its own signal and timeout, so any of them can open it. */
  readonly caller: string
  /** The caller's token for auth, if it is not that of `store`. */
  readonly authToken: string | undefined
  readonly wake: (state: TicketState) => void
}

/** One stream, for waiters with the same rights. */
class Stream {
  readonly waiters = new Map<Key, Waiter>()
  readonly #clock: Clock
  readonly #caller: Pick<Waiter, 'store' | 'caller' | 'authToken'>
  #reading = new AbortController()
  #isScheduled = false

  constructor(clock: Clock, { store, caller, authToken }: Waiter) {
    this.#clock = clock
    this.#caller = { store, caller, authToken }
  }

  accepts({ caller, authToken }: Waiter): boolean {
    const isSameCaller = caller === this.#caller.caller && authToken === this.#caller.authToken
    return isSameCaller && this.waiters.size < TICKETS_PER_STREAM
  }

  /** Opens the stream again, once for all waiters that are added together. */
  add(waiter: Waiter): void {
    this.waiters.set(waiter.key, waiter)
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#clock.soon(() => {
      this.#isScheduled = false
      this.stop()
      this.#reading = new AbortController()
      untraced(() => void this.#read(this.#reading.signal))
    })
  }

  stop(): void {
    this.#reading.abort()
  }

  async #read(signal: AbortSignal): Promise<void> {
    const { store, authToken: token } = this.#caller
    const backoff = new Backoff(25, 400)
    while (!signal.aborted && this.waiters.size > 0) {
      const keys = [...this.waiters.keys()]
      const fencingTokens = keys.map((key) => this.waiters.get(key)!.token)
      try {
        const stream = store.locks.wait({ keys, fencingTokens, token, signal, timeoutMs: 2 * HEARTBEAT_MS })
        for await (const turns of stream) {
          backoff.reset()
          for (const { key, state } of turns) this.waiters.get(key)?.wake(state)
        }
      } catch {
        // A failure that lasts also fails the renewals, which report it to each waiter.
      }
      await sleep(this.#clock, backoff.next(), { signal, keepAlive: false }).catch(() => undefined)
    }
  }
}

export class Wakeups {
  readonly #clock: Clock
  readonly #queues = new Map<string, Queue<Waiter>>()
  readonly #streams = new Set<Stream>()
  readonly #streamOf = new Map<Key, Stream>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns the function that removes the waiter; call it after `wake`, too. */
  add(waiter: Waiter): () => void {
    const { key } = waiter
    const queue = queueFor(this.#queues, key)
    queue.set(waiter)
    if (queue.placeOf(waiter) < queue.holding) this.#subscribe(waiter)
    return () => {
      if (queue.get(key) !== waiter) return
      queue.delete(key)
      if (queue.tickets.length === 0) this.#queues.delete(nameOf(key))
      this.#unsubscribe(key)
      for (const next of queue.tickets.slice(0, queue.holding)) this.#subscribe(next)
    }
  }

  #subscribe(waiter: Waiter): void {
    if (this.#streamOf.has(waiter.key)) return
    const stream = [...this.#streams].find((one) => one.accepts(waiter)) ?? new Stream(this.#clock, waiter)
    this.#streams.add(stream)
    this.#streamOf.set(waiter.key, stream)
    stream.add(waiter)
  }

  #unsubscribe(key: Key): void {
    const stream = this.#streamOf.get(key)
    if (stream === undefined) return
    this.#streamOf.delete(key)
    stream.waiters.delete(key)
    if (stream.waiters.size > 0) return
    stream.stop()
    this.#streams.delete(stream)
  }
}
