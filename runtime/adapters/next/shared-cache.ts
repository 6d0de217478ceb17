/** The cache as both handlers of Next.js use it: opened on demand, and without errors in reads and writes. */
import { LogThrottle } from '../../../core/base/log-throttle.ts'
import { MAX_TTL_SECONDS, withDeadline } from '../../../core/base/time.ts'
import { outside, systemPorts, timestamp } from '../../system/system-ports.ts'
import type { StoreSource } from '../arguments.ts'
import { type Cache, backlogFor } from '../cache-backlog.ts'

/** How long after the first attempt to open the store requests wait for it. Later ones render without the cache. */
const OPEN_WAIT_MS = 5000
/** The pause after a failed attempt to open the store. */
const REOPEN_MS = 1000
/** A result is not stored if more tickets than this have arrived during its render. */
const MAX_TICKETS = 10_000
/** How long a read waits for the revalidations before it. */
const READ_WAIT_MS = 1000
/** COMPAT(wire, 610fec7c): handlers of that build give an item with more than 256 tags only this one, so every revalidation has it. */
const ANY_TAG = '_concord/any'

interface Found<Value> {
  readonly value?: Value | undefined
  /** Undefined if the store was not asked. */
  readonly ticket?: string | undefined
}

interface Storing {
  readonly tags: readonly string[]
  /** Seconds. Next.js says "never" by `undefined`, `Infinity` or a very large number. */
  readonly expire: number | undefined
  /** From before the render. Without one, nothing is stored. */
  readonly ticket: string | undefined
}

export const isBuilding = (): boolean => process.env['NEXT_PHASE'] === 'phase-production-build'

/**
 * The store is called outside of the request's async context, in which Next.js takes `Date.now()` or `Math.random()` as a
 * sign that a page cannot be prerendered.
 */
export class SharedCache {
  readonly #store: () => StoreSource
  readonly #name: string
  /** Next.js gives the same tags to each handler, and those calls share one round. */
  readonly #revalidations = backlogFor(
    () => this.#open(),
    () => false,
  )
  /** Whether the latest revalidation has ended in time for a read. A route handler answers without waiting for it. */
  #hasEnded = Promise.resolve(true)
  readonly #warnings = new LogThrottle(systemPorts.clock)
  /** In the order of their arrival. */
  readonly #tickets: { readonly arrivedAt: number; readonly ticket: string }[] = []
  #opening: Promise<Cache> | undefined
  #firstWait: Promise<unknown> | undefined
  #cache: Cache | undefined

  constructor(store: () => StoreSource, name: string) {
    this.#store = store
    this.#name = name
  }

  async lookup<Value>(key: string, softTags: readonly string[]): Promise<Found<Value>> {
    const found = await this.#try(async (cache) => {
      if (this.#revalidations.hasFailed || !(await this.#hasEnded) || this.#revalidations.hasFailed)
        return undefined
      return cache.lookup<Value>(key, { tags: softTags })
    })
    if (found === undefined) return {}
    if (found.ticket !== this.#tickets.at(-1)?.ticket) {
      this.#tickets.push({ arrivedAt: timestamp(), ticket: found.ticket })
      if (this.#tickets.length > MAX_TICKETS) this.#tickets.shift()
    }
    return found
  }

  /** The last ticket that this process had at a time. It is older than every revalidation after that time. */
  ticketAt(time: number): string | undefined {
    return this.#tickets.findLast(({ arrivedAt }) => arrivedAt <= time)?.ticket
  }

  async set(key: string, value: object, { tags, expire = Infinity, ticket }: Storing): Promise<void> {
    if (ticket === undefined || expire <= 0) return
    const ttl = expire <= MAX_TTL_SECONDS ? expire : undefined
    await this.#try((cache) => cache.set(key, value, { tags, ttl, ticket }))
  }

  async invalidate(tags: readonly string[]): Promise<void> {
    if (tags.length > 0 && !isBuilding()) await outside(() => this.#revalidate(tags))
  }

  /** Settles with the first attempt. */
  async #revalidate(tags: readonly string[]): Promise<void> {
    const round = this.#revalidations.add({ op: 'invalidate', tags: [ANY_TAG, ...tags] })
    const ended = Promise.allSettled([round]).then(() => true)
    const inTime = withDeadline(systemPorts.clock, READ_WAIT_MS, ended, () => false, { keepAlive: true })
    this.#hasEnded = inTime
    await ended
    if (this.#hasEnded === inTime) this.#hasEnded = ended
    await round
  }

  /** The result of `call`, or undefined if it fails or the store is not open. */
  async #try<R>(call: (cache: Cache) => Promise<R>): Promise<R | undefined> {
    if (isBuilding()) return undefined
    return outside(async () => {
      if (this.#cache === undefined) await this.#waitForOpen()
      return this.#cache && call(this.#cache).catch((error: unknown) => this.#warn(error))
    })
  }

  #waitForOpen(): Promise<unknown> {
    const opening = this.#open()
    this.#firstWait ??= withDeadline(
      systemPorts.clock,
      OPEN_WAIT_MS,
      Promise.allSettled([opening]),
      () => undefined,
      { keepAlive: true },
    )
    return this.#firstWait
  }

  #open(): Promise<Cache> {
    if (this.#opening !== undefined) return this.#opening
    this.#opening = (async () => (this.#cache = (await this.#store()).cache(this.#name)))()
    this.#opening.catch((error: unknown) => {
      this.#warn(error)
      systemPorts.clock.after(REOPEN_MS, () => (this.#opening = undefined))
    })
    return this.#opening
  }

  #warn(error: unknown): undefined {
    if (this.#warnings.add() === 0) return
    process.emitWarning(`Next.js cannot use the cache "${this.#name}": ${String(error)}`, 'ConcordWarning')
  }
}
