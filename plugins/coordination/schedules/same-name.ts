/**
 * The open schedules of one process, in the order of their calls. A hot reload calls `db.schedule` again without closing the
 * earlier schedule, whose job is the code from before the edit. If both calls use one `db`, the earlier schedule is
 * replaced (see schedule.ts). If the reload has opened the store again, the earlier schedule only stands back.
 */
import type { Clock, MethodContext } from '../../../engine/plugin.ts'
import type { Plan } from './step-input.ts'

export interface OpenSchedule {
  /** The `id` of its record, which tells stores apart; undefined until it has read the record. */
  readonly recordId: string | undefined
  /** The signal of its store's handle. */
  readonly handle: AbortSignal
  /** Called when a later schedule of its name has been closed. */
  wake(): void
  readonly plan: Plan
  /** Closes the schedule if the guard of its store no longer holds. Never rejects. */
  checkGuard(): Promise<void>
  /** Closes the schedule, and lets a running job finish. */
  retire(): void
}

/** By the clock, because each simulated process has its own; then by name. */
const byProcess = new WeakMap<Clock, Map<string, OpenSchedule[]>>()

/** The open schedules of this name on the caller's `db`, or on a store that `with` has derived from it. */
export const openSchedulesOf = ({ clock, signal }: MethodContext, name: string): OpenSchedule[] =>
  (byProcess.get(clock)?.get(name) ?? []).filter(({ handle }) => handle === signal)

export class SameName {
  readonly #byName: Map<string, OpenSchedule[]>
  readonly #name: string
  readonly #own: OpenSchedule

  /** Adds `schedule` as the newest schedule of its name. */
  constructor(clock: Clock, name: string, schedule: OpenSchedule) {
    this.#byName = byProcess.get(clock) ?? new Map<string, OpenSchedule[]>()
    this.#name = name
    this.#own = schedule
    byProcess.set(clock, this.#byName.set(name, [...this.#all, schedule]))
  }

  get #all(): readonly OpenSchedule[] {
    return this.#byName.get(this.#name) ?? []
  }

  /** The newest open schedule with the same record, unless that is this one. */
  get successor(): OpenSchedule | undefined {
    const { recordId } = this.#own
    if (recordId === undefined || !this.#all.includes(this.#own)) return undefined
    const newest = this.#all.findLast((schedule) => schedule.recordId === recordId)
    return newest === this.#own ? undefined : newest
  }

  leave(): void {
    if (!this.#all.includes(this.#own)) return
    const others = this.#all.filter((schedule) => schedule !== this.#own)
    if (others.length === 0) this.#byName.delete(this.#name)
    else this.#byName.set(this.#name, others)
    others.findLast(({ recordId }) => recordId === this.#own.recordId)?.wake()
  }
}
