/**
 * Tells the holders of one process that their tickets were removed, and the runs of schedules that their keys were.
 * Renewals find that out too, but only a third of the TTL later, while the successor is woken at once.
 */
import type { LoopPorts } from '../../../core/base/stream-loop.ts'
import { callerKey, untraced, type MethodContext, type Timer } from '../../../core/plugin.ts'
import { type Subscriber, TicketStream } from './wakeups.ts'

/** Most locks are released sooner, and so cost no stream. Holders that are due together open a stream once. */
const WATCH_AFTER_MS = 200
/** Holders that find no room on these streams rely on their renewals meanwhile. */
const MAX_STREAMS = 64
const RETRY_WITHOUT_ROOM_MS = 5000

export type Holder = Omit<Subscriber, 'caller'>

class Removals {
  readonly #ports: LoopPorts
  /** Holders that are on no stream, with the time from which they are due for one. */
  readonly #pending = new Map<Holder, number>()
  readonly #streams = new Set<TicketStream>()
  readonly #streamOf = new Map<Holder, TicketStream>()
  /** One for all pending holders; it is not cancelled for each short lock. */
  #timer: Timer

  /** @param closed aborts when the store closes. */
  constructor(ports: LoopPorts, closed: AbortSignal) {
    this.#ports = ports
    closed.addEventListener('abort', () => ports.clock.cancel(this.#timer))
  }

  /** Returns the function that removes the holder; call it after `wake`, too. */
  add(holder: Holder): () => void {
    this.#pending.set(holder, this.#ports.clock.monotonicMs() + WATCH_AFTER_MS)
    this.#timer ??= this.#checkLater()
    return () => {
      if (!this.#pending.delete(holder)) this.#unsubscribe(holder)
    }
  }

  #checkLater(): Timer {
    return untraced(() =>
      this.#ports.clock.after(WATCH_AFTER_MS, () => this.#subscribeDue(), { keepAlive: false }),
    )
  }

  #subscribeDue(): void {
    const nowMs = this.#ports.clock.monotonicMs()
    for (const [holder, dueMs] of this.#pending) {
      if (dueMs > nowMs) continue
      if (this.#subscribe(holder)) this.#pending.delete(holder)
      else this.#pending.set(holder, nowMs + RETRY_WITHOUT_ROOM_MS)
    }
    this.#timer = this.#pending.size > 0 ? this.#checkLater() : undefined
  }

  /** Returns false if no stream accepts the holder, and the store has `MAX_STREAMS` already. */
  #subscribe(holder: Holder): boolean {
    const subscriber = { ...holder, caller: callerKey(holder.store) }
    let stream = [...this.#streams].find((one) => one.accepts(subscriber))
    if (stream === undefined && this.#streams.size === MAX_STREAMS) return false
    stream ??= new TicketStream(this.#ports, subscriber, { untilLost: true })
    this.#streams.add(stream)
    this.#streamOf.set(holder, stream)
    stream.add(subscriber)
    return true
  }

  #unsubscribe(holder: Holder): void {
    const stream = this.#streamOf.get(holder)
    if (stream === undefined) return
    this.#streamOf.delete(holder)
    stream.subscribers.delete(holder.key)
    if (stream.subscribers.size > 0) return
    stream.stop()
    this.#streams.delete(stream)
  }
}

/** By the signal of a store's handle, which all its views share. */
const removalsByHandle = new WeakMap<AbortSignal, Removals>()

export function removalsOf({ signal, clock, entropy }: LoopPorts & Pick<MethodContext, 'signal'>): Removals {
  if (!removalsByHandle.has(signal)) removalsByHandle.set(signal, new Removals({ clock, entropy }, signal))
  return removalsByHandle.get(signal)!
}
