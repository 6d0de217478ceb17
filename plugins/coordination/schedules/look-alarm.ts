/**
 * Lets a schedule's runner (runner.ts) sleep until it has to look at the record again. Apart from a planned time, there
 * are two reasons to wake up: a time that the runner has set, and new work that a watch on the record reports.
 */
import { waitAtMost } from '../../../core/base/time.ts'
import type { Key, MethodContext, Revision } from '../../../engine/plugin.ts'
import { startable, waitOf } from './attempts.ts'
import { watchRecord } from './record-watch.ts'
import { isRecord, type ScheduleRecord } from './record.ts'
import type { StoredStep } from './write-step.ts'

/**
 * The longest interval between looks while work waits for another process's run to end. That process may close after
 * its run, and this one then has to start the work.
 */
const WAITING_POLL_MS = 1000
/** Added to the remaining TTL of another process's run key, so that the key is gone at the next look if not renewed. */
const EXPIRY_MARGIN_MS = 20
/** The delay of a look for which there is no reason yet. */
export const NEVER = Infinity

export class LookAlarm {
  readonly #ctx: MethodContext
  readonly #recordKey: Key
  /** When the next look is due, on the monotonic clock. The first one is due at once. */
  #dueAtMs = 0
  #woken = Promise.withResolvers<void>()
  #stopWatching: (() => void) | undefined
  /** The revision of the record after the last look. */
  #seenRevision: Revision = 0
  /** The revision at which the watch has last reported work, unless a look has been planned since. */
  #workRevision: Revision | undefined

  constructor(ctx: MethodContext, recordKey: Key) {
    this.#ctx = ctx
    this.#recordKey = recordKey
  }

  get remainingMs(): number {
    return this.#dueAtMs - this.#ctx.clock.monotonicMs()
  }

  /** Sleeps for `delayMs`, or until `ring` is called. */
  async sleep(delayMs: number): Promise<void> {
    this.#woken = Promise.withResolvers()
    if (delayMs === NEVER) await this.#woken.promise
    else await waitAtMost(this.#ctx.clock, delayMs, this.#woken.promise)
  }

  /** Makes a look due at once, and ends the sleep. */
  ring(): void {
    this.#dueAtMs = 0
    this.#woken.resolve()
  }

  setAt(monotonicMs: number): void {
    this.#dueAtMs = monotonicMs
  }

  /** Like `setAt`, but makes the look due at once if the watch has reported work that the last look did not see. */
  setAtOrForNewWork(monotonicMs: number): void {
    const hasUnseenWork = this.#workRevision !== undefined && this.#workRevision > this.#seenRevision
    this.#workRevision = undefined
    this.#dueAtMs = hasUnseenWork ? 0 : monotonicMs
  }

  noteStep({ revision }: StoredStep): void {
    this.#seenRevision = revision
  }

  /** Watches the record for work, unless it is being watched already. */
  startWatching(): void {
    this.#stopWatching ??= watchRecord(this.#ctx, this.#recordKey, (change) => {
      // Without `change`, the watch has failed and may have missed something.
      if (change === undefined) return this.ring()
      const { value, revision } = change
      if (revision <= this.#seenRevision || !isRecord(value) || !hasWork(value)) return
      this.#workRevision = revision
      this.ring()
    })
  }

  stopWatching(): void {
    this.#stopWatching?.()
    this.#stopWatching = undefined
  }
}

/** The time until waiting work may start, or `NEVER` if there is none. */
export function msUntilWork(record: ScheduleRecord, nowMs: number): number {
  if (hasWaitingTimes(record)) return 0
  return Math.min(NEVER, ...startable(record).map((attempt) => waitOf(attempt, nowMs)))
}

/** The time until a runner should check whether another process's run is over, or that process has died. */
export function msUntilRunCheck(record: ScheduleRecord, runKeyTtl: number): number {
  const untilExpiryMs = runKeyTtl * 1000 + EXPIRY_MARGIN_MS
  const isWorkWaiting = hasWaitingTimes(record) || startable(record).length > 0
  return isWorkWaiting ? Math.min(untilExpiryMs, WAITING_POLL_MS) : untilExpiryMs
}

const hasWaitingTimes = ({ waiting, isPaused }: ScheduleRecord): boolean =>
  waiting.length > 0 && isPaused !== true

/** Whether a changed record is worth a look. Even a running attempt counts, because its process may die. */
const hasWork = (record: ScheduleRecord): boolean =>
  hasWaitingTimes(record) || (record.attempts ?? []).length > 0
