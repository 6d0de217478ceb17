/**
 * Lets a process go on serving built pages, the output of `next build`, for a short time while the store does not answer.
 * That is better than a new render, which would lack the variables that were set during the build.
 */
import { systemPorts } from '../../system/system-ports.ts'
import type { Freshness } from './freshness.ts'

/** For how long a page may be served after the store has last found it fresh. */
const GRACE_MS = 60_000

/** Resolves with undefined in an outage. */
type AskStore = () => Promise<Freshness | undefined>

export class OutagePages {
  /** By item key, so at most one entry for each built page. `untilMs` is on the monotonic clock. */
  readonly #pages = new Map<string, { readonly tags: readonly string[]; untilMs: number }>()

  /** Returns the freshness that `askStore` finds. If it finds none, tells whether the page may be served anyway. */
  async check(key: string, tags: readonly string[], askStore: AskStore): Promise<Freshness | 'in-grace'> {
    // Add the page before asking, so that a revalidation in the meantime can remove it.
    const page = this.#pages.getOrInsertComputed(key, () => ({ tags, untilMs: 0 }))
    const nowMs = systemPorts.clock.monotonicMs()
    const freshness = await askStore()
    const wasRemoved = this.#pages.get(key) !== page
    if (freshness === undefined) return !wasRemoved && nowMs < page.untilMs ? 'in-grace' : 'expired'
    if (freshness === 'fresh') page.untilMs = nowMs + GRACE_MS
    else this.delete(key)
    return freshness
  }

  delete(key: string): void {
    this.#pages.delete(key)
  }

  deleteTagged(tags: ReadonlySet<string>): void {
    for (const [key, page] of this.#pages) if (page.tags.some((tag) => tags.has(tag))) this.delete(key)
  }

  clear(): void {
    this.#pages.clear()
  }
}
