/**
 * The counters of `rateLimit`, as a store for `@fastify/rate-limit`. Its own store measures windows by the wall clock.
 * If that clock is set back by an hour, a window lasts an hour longer, and its client is locked out.
 */
import type { FastifyRateLimitStoreCtor } from '@fastify/rate-limit'
import type { Clock } from '../../../engine/plugin.ts'

/** Beyond this many clients, the one whose window began first is forgotten. */
const MAX_CLIENTS = 5000

type Counted = (error: null, result: { current: number; ttl: number }) => void

/** Returns a class, because the package creates the store itself. */
export const rateCountsOn = (clock: Clock, windowMs: number): FastifyRateLimitStoreCtor =>
  class RateCounts {
    readonly #windows = new Map<string, { count: number; readonly endsAtMs: number }>()

    /** Counts a request, and reports the count and the ms that are left of the client's window. */
    incr(client: string, counted: Counted): void {
      const nowMs = clock.monotonicMs()
      let window = this.#windows.get(client)
      if (window === undefined || window.endsAtMs <= nowMs) {
        window = { count: 0, endsAtMs: nowMs + windowMs }
        this.#windows.delete(client)
        this.#windows.set(client, window)
        if (this.#windows.size > MAX_CLIENTS) this.#windows.delete(this.#windows.keys().next().value!)
      }
      window.count++
      counted(null, { current: window.count, ttl: Math.round(window.endsAtMs - nowMs) })
    }

    /** Creates the separate counters of an urgent route. */
    child(): RateCounts {
      return new RateCounts()
    }
  }
