/**
 * Sends revalidated tags to the store until it has them. A route handler of Next.js answers before its revalidation is
 * applied, and only logs a failure, so the application cannot repeat it.
 */
import type { Store } from '../../../core/api/store.ts'
import { OneAtATime } from '../../../core/base/one-at-a-time.ts'
import { withDeadline } from '../../../core/base/time.ts'
import { systemPorts } from '../../system/system-ports.ts'

export type Cache = ReturnType<Store['cache']>

/** The most tags in one call of the cache. */
const MAX_TAGS = 256
/** With more unsent tags than this, the whole cache is cleared instead. */
const MAX_UNSENT_TAGS = 10_000
const RETRY_MS = 1000
/** How long a read waits for the invalidations before it. */
const READ_WAIT_MS = 1000
/** Part of every invalidation. */
const ANY_TAG = '_concord/any'

/** The tags for an item. One with too many for the cache expires with every revalidation. */
export const withinTagLimit = (tags: readonly string[]): readonly string[] =>
  tags.length > MAX_TAGS ? [ANY_TAG] : tags

export class Invalidations {
  readonly #open: () => Promise<Cache>
  readonly #rounds = new OneAtATime()
  readonly #unsent = new Set<string>()
  #applied = Promise.resolve(true)
  #isRetryScheduled = false

  constructor(open: () => Promise<Cache>) {
    this.#open = open
  }

  /** Whether the store has all tags that were added before this call. If not, what it has cached may be stale. */
  areApplied(): Promise<boolean> {
    return this.#applied
  }

  /** Settles with the first attempt. Next.js gives the same tags to each handler, and those calls share one write. */
  async add(tags: readonly string[]): Promise<void> {
    this.#keep(tags)
    const round = this.#rounds.share('', () => this.#send())
    const outcome = round.then(
      () => true,
      () => false,
    )
    const applied = withDeadline(
      systemPorts.clock,
      tags.length > 0 ? READ_WAIT_MS : 0,
      outcome,
      () => false,
      { keepAlive: false },
    )
    this.#applied = applied
    await round
    if (this.#applied === applied) this.#applied = outcome
  }

  #keep(tags: readonly string[]): void {
    for (const tag of tags) if (this.#unsent.size <= MAX_UNSENT_TAGS) this.#unsent.add(tag)
  }

  async #send(): Promise<void> {
    const tags = [...this.#unsent]
    this.#unsent.clear()
    try {
      const cache = await this.#open()
      if (tags.length > MAX_UNSENT_TAGS) return await cache.clear()
      for (let at = 0; at < tags.length; at += MAX_TAGS - 1) {
        await cache.invalidate({ tags: [ANY_TAG, ...tags.slice(at, at + MAX_TAGS - 1)] })
      }
    } catch (error) {
      this.#keep(tags)
      this.#scheduleRetry()
      throw error
    }
  }

  /** A retry adds no tags, and reads do not wait for it. */
  #scheduleRetry(): void {
    if (this.#isRetryScheduled) return
    this.#isRetryScheduled = true
    systemPorts.clock.after(RETRY_MS, () => {
      this.#isRetryScheduled = false
      if (this.#unsent.size > 0) this.add([]).catch(() => undefined)
    })
  }
}
