/**
 * Tells the waiters of one process of their turn. Each stream costs the node memory and heartbeats, so waiters share them, and of each lock
 * only those that can be next are on a stream at all.
 */
import { type LoopPorts, StreamLoop } from '../../../core/base/stream-loop.ts'
import { ConcordError, type Key, type Store } from '../../../core/plugin.ts'
import { nameOf, type Queue, queueFor, type Ticket, type TicketState } from './queue.ts'

export const TICKETS_PER_STREAM = 256
export const HEARTBEAT_MS = 5000
/** A node of an earlier version refuses `untilLost` until it is upgraded. COMPAT(wire, a02cb9ec) */
const RETRY_REFUSED_MS = 30_000

export interface Subscriber extends Pick<Ticket, 'key' | 'token'> {
  readonly store: Store
  /** Equal for stores with the same rights. A stream has its own signal and timeout, so any of them can open it. */
  readonly caller: string
  /** The caller's token for auth, if it is not that of `store`. */
  readonly authToken: string | undefined
  readonly wake: (state: TicketState) => void
}

type Waiter = Subscriber & Ticket

/** One stream, for waiters or for holders with the same rights. */
export class TicketStream {
  readonly subscribers = new Map<Key, Subscriber>()
  readonly #caller: Pick<Subscriber, 'store' | 'caller' | 'authToken'>
  readonly #input: { readonly untilLost?: true }
  readonly #loop: StreamLoop

  constructor(
    ports: LoopPorts,
    { store, caller, authToken }: Subscriber,
    input: { readonly untilLost?: true } = {},
  ) {
    this.#input = input
    this.#caller = { store, caller, authToken }
    this.#loop = new StreamLoop(ports, {
      pausesMs: [25, 400],
      keepAlive: false,
      read: (signal) => this.#read(signal),
      // A failure that lasts also fails the renewals, which report it to each subscriber.
      onError(error) {
        const isRefused = input.untilLost && ConcordError.is(error) && error.code === 'INVALID_ARGUMENT'
        return isRefused ? { pauseMs: RETRY_REFUSED_MS } : {}
      },
    })
  }

  accepts({ key, caller, authToken }: Subscriber): boolean {
    const isSameCaller = caller === this.#caller.caller && authToken === this.#caller.authToken
    return isSameCaller && !this.subscribers.has(key) && this.subscribers.size < TICKETS_PER_STREAM
  }

  /** Opens the stream again, once for all subscribers that are added together. */
  add(subscriber: Subscriber): void {
    this.subscribers.set(subscriber.key, subscriber)
    this.#loop.restartSoon()
  }

  stop(): void {
    this.#loop.stop()
  }

  async #read(signal: AbortSignal): Promise<void> {
    const { store, authToken: token } = this.#caller
    const asked = new Map(this.subscribers)
    const keys = [...asked.keys()]
    const fencingTokens = keys.map((key) => asked.get(key)!.token)
    const stream = store.locks.wait({
      keys,
      fencingTokens,
      ...this.#input,
      token,
      signal,
      timeoutMs: 2 * HEARTBEAT_MS,
    })
    // The handle of a lock does not keep the process alive; `acquire` does that for waiters.
    ;(stream as { unref?(): void }).unref?.()
    for await (const turns of stream) {
      this.#loop.resetPause()
      for (const { key, state } of turns) {
        // The next run of a schedule has the same key, and a late report of the previous one must not end it.
        if (this.subscribers.get(key) === asked.get(key)) asked.get(key)?.wake(state)
      }
    }
  }
}

export class Wakeups {
  readonly #ports: LoopPorts
  readonly #queues = new Map<string, Queue<Waiter>>()
  readonly #streams = new Set<TicketStream>()
  readonly #streamOf = new Map<Key, TicketStream>()

  constructor(ports: LoopPorts) {
    this.#ports = ports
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
    const stream =
      [...this.#streams].find((one) => one.accepts(waiter)) ?? new TicketStream(this.#ports, waiter)
    this.#streams.add(stream)
    this.#streamOf.set(waiter.key, stream)
    stream.add(waiter)
  }

  #unsubscribe(key: Key): void {
    const stream = this.#streamOf.get(key)
    if (stream === undefined) return
    this.#streamOf.delete(key)
    stream.subscribers.delete(key)
    if (stream.subscribers.size > 0) return
    stream.stop()
    this.#streams.delete(stream)
  }
}
