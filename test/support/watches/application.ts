/**
 * An application that watches keys and keeps a copy of them. It knows only the manual and the texts of
 * errors: it continues after the last batch, on any node, and starts again when an error says so.
 */
import type { SeenBatch } from './change-history.ts'
import { selectsEverything, lastingOptions, type WatchPlan } from './watch-plan.ts'

export class Application {
  readonly plan: WatchPlan
  readonly copy = new Map<string, string>()
  /** Whether the copy has everything that the watch delivered. */
  isWhole: boolean
  /** The revision of the last processed batch, outside snapshots. */
  position: number | undefined
  #mustBeginAnew = false
  /** The keys of the current snapshot so far. */
  #shown: Map<string, string> | undefined

  constructor(plan: WatchPlan) {
    this.plan = plan
    this.position = plan.from === 'first change' ? 0 : undefined
    this.isWhole = this.position === 0
  }

  /** Begins another watch, and returns its options. */
  begin() {
    this.#shown = undefined
    const after = this.#mustBeginAnew ? undefined : this.position
    const snapshot = this.plan.from === 'snapshot' || this.#mustBeginAnew
    return { ...lastingOptions(this.plan), after, snapshot }
  }

  receive({ revision, changes, snapshot }: SeenBatch): void {
    if (snapshot === 'begin') this.#shown = new Map()
    const keys = this.#shown ?? this.copy
    for (const { key, value } of changes) {
      if (value === undefined) keys.delete(key)
      else keys.set(key, value)
    }
    if (snapshot === 'end') this.#replace(keys)
    if (this.#shown === undefined) this.position = revision
  }

  #replace(shown: ReadonlyMap<string, string>): void {
    this.copy.clear()
    for (const [key, value] of shown) this.copy.set(key, value)
    this.#shown = undefined
    this.#mustBeginAnew = false
    this.isWhole = true
  }

  /** Follows the text of an error. Returns false if it does not say how to continue. */
  followAdvice(text: string): boolean {
    if (!/Watch with snapshot: true|lost in a failover: read the current state/.test(text)) return false
    this.#mustBeginAnew = true
    return true
  }

  /** Whether its copy must equal the watched keys of the store. */
  get isCopy(): boolean {
    return this.isWhole && selectsEverything(this.plan)
  }
}
