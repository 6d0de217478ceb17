/**
 * Scheduled backups. Every node waits for the same times. The first one to get the lock creates the backup; if it
 * fails, another node tries, and later the same one again. So each scheduled time has one backup, whichever nodes are
 * running.
 */
import { ConcordError, type Context, Timetable, untraced } from '../../engine/plugin.ts'
import { type BackupConfig, invalidOption } from './options.ts'
import type { Backups } from './service.ts'
import { withBackupLock } from './lock.ts'

/** The last scheduled time that has been handled, in ms since 1970 UTC. */
const DONE = 'done'
/** Has a `Counted`, so that only one member counts a skipped time. */
const COUNTED = 'counted'
/** Interval between checks of a run on another node. */
const POLL_MS = 5000
/** After the first failure a node waits for this long before it tries again, then for twice as long each time. */
const RETRY_MS = 60_000
/** Number of attempts after the first one: the last is half an hour later. */
const MAX_RETRIES = 5
/** A handled time that is further in the future was stored by a node whose wall clock was wrong, and does not count. */
const AHEAD_MS = 3_600_000
/** Maximum number of scheduled times that are counted at once: after a long sleep of the machine there may be very many. */
const MAX_SKIPPED = 1000

interface Counted {
  /** With its time zone. The times of a new schedule were not due before it was configured. */
  readonly schedule: string
  /** The skipped times until then have been counted; in ms since 1970 UTC. */
  readonly untilMs: number
}

export class Schedule {
  readonly #ctx: Context
  readonly #backups: Backups
  readonly #timetable: Timetable
  readonly #schedule: string
  #timer: unknown
  #isOver = false
  /** Number of attempts for the current scheduled time that have failed on this node. */
  #failures = 0
  /** Like `Counted.untilMs`, in case that could not be stored. */
  #countedMs = 0
  /** Number of scheduled times without a backup that this node has counted; no other node counts the same. */
  skipped = 0

  private constructor(ctx: Context, backups: Backups, timetable: Timetable, schedule: string) {
    this.#ctx = ctx
    this.#backups = backups
    this.#timetable = timetable
    this.#schedule = schedule
  }

  /** @throws `CONFIG_INVALID` */
  static async of(ctx: Context, backups: Backups, { schedule, timeZone }: BackupConfig): Promise<Schedule> {
    const timetable = await Timetable.of(schedule, timeZone, (field, problem) =>
      invalidOption(field === 'cron' ? 'schedule' : field, problem),
    )
    return new Schedule(ctx, backups, timetable, `${schedule} ${timeZone}`)
  }

  /** Makes up for the last scheduled time if no node was running then. */
  async begin(): Promise<void> {
    const { clock } = this.#ctx
    const missed = await this.#missed().catch(() => 'unknown' as const)
    if (this.#isOver) return
    const isNextSooner = (this.nextMs ?? Infinity) <= clock.wallMs() + RETRY_MS
    if (missed === undefined || isNextSooner) this.#waitAfter(clock.wallMs())
    // Without a leader no backup is possible either.
    else if (missed === 'unknown') this.#timer = clock.after(RETRY_MS, () => void this.begin())
    else this.#timer = clock.after(RETRY_MS, () => this.#run(missed))
  }

  close(): void {
    this.#isOver = true
    this.#ctx.clock.cancel(this.#timer)
  }

  /** In ms since 1970 UTC; undefined: there is no further time. */
  get nextMs(): number | undefined {
    return this.#next(this.#ctx.clock.wallMs())
  }

  #next(afterMs: number): number | undefined {
    return this.#timetable.next(afterMs)
  }

  /** The last scheduled time that has passed without a backup; undefined also if there has never been one. */
  async #missed(): Promise<number | undefined> {
    const done = await this.#ctx.space.get<number>(DONE)
    if (done === undefined) return undefined
    return this.#timetable.last(done, this.#ctx.clock.wallMs())
  }

  /** The last scheduled time until now, from `fromMs` on. */
  #lastFrom(fromMs: number): number {
    return this.#timetable.last(fromMs, this.#ctx.clock.wallMs()) ?? fromMs
  }

  /** Waits for the first scheduled time after `fromMs`; for an earlier one if the wall clock is set back meanwhile. */
  #waitAfter(fromMs: number): void {
    const plannedMs = this.#next(fromMs)
    if (plannedMs === undefined || this.#isOver) return
    const { clock } = this.#ctx
    const waitMs = Timetable.waitMs(plannedMs, clock.wallMs())
    const again = (): void => this.#waitAfter(Math.min(fromMs, clock.wallMs()))
    const then = waitMs > 0 ? again : () => this.#run(plannedMs)
    this.#timer = clock.after(waitMs, then)
  }

  #run(plannedMs: number): void {
    void untraced(() => this.#attempt(plannedMs))
      .catch((error: unknown) => this.#failed(error))
      .then((next) => {
        if (this.#isOver) return
        const fromMs = Math.max(plannedMs, this.#ctx.clock.wallMs())
        const nextMs = this.#next(fromMs)
        const againMs = next === 'busy' ? POLL_MS : RETRY_MS * 2 ** (this.#failures - 1)
        // The backup of the next scheduled time is as good as another attempt.
        const isPast =
          next === 'failed' && nextMs !== undefined && this.#ctx.clock.wallMs() + againMs >= nextMs
        if (next !== 'over' && !isPast) {
          this.#timer = this.#ctx.clock.after(againMs, () => this.#run(plannedMs))
          return
        }
        this.#failures = 0
        this.#waitAfter(fromMs)
      })
  }

  #failed(error: unknown): 'failed' | 'over' {
    const isLast = ++this.#failures > MAX_RETRIES
    const again = isLast ? 'it is not tried again before the next scheduled time' : 'it is tried again'
    this.#ctx.log.error({ err: error, failures: this.#failures }, `the scheduled backup has failed; ${again}`)
    return isLast ? 'over' : 'failed'
  }

  async #attempt(plannedMs: number): Promise<'over' | 'busy'> {
    const { space, signal, clock } = this.#ctx
    const isDone = async (): Promise<boolean> => {
      const done = (await space.get<number>(DONE)) ?? 0
      return done >= plannedMs && done <= clock.wallMs() + AHEAD_MS
    }
    if (await isDone()) return 'over'
    try {
      await withBackupLock(this.#ctx, signal, async (locked) => {
        // Another node may have finished a run in the meantime.
        if (await isDone()) return
        const dueMs = this.#lastFrom(plannedMs)
        await this.#countBefore(dueMs, plannedMs)
        await this.#backups.createLocked({ signal: locked })
        const lastMs = this.#lastFrom(dueMs)
        await space.put(DONE, lastMs)
        this.#count(dueMs, lastMs, 'the backup took longer than the time until the next one')
      })
    } catch (error) {
      if (ConcordError.is(error) && error.code === 'CONFLICT') return (await isDone()) ? 'over' : 'busy'
      throw error
    }
    const intervalMs = (this.nextMs ?? Infinity) - this.#lastFrom(plannedMs)
    void this.#backups.applyRetention(intervalMs).catch((error: unknown) => {
      if (signal.aborted) return
      this.#ctx.log.error({ err: error }, 'the scheduled backup is stored, but old ones could not be deleted')
    })
    return 'over'
  }

  /** Counts the earlier times that have no backup. Only with the lock: until then, another node may be serving one. */
  async #countBefore(dueMs: number, plannedMs: number): Promise<void> {
    const { space, clock } = this.#ctx
    const [done, counted] = await Promise.all([space.get<number>(DONE), space.get<Counted>(COUNTED)])
    const schedule = this.#schedule
    const isChanged = counted !== undefined && counted.schedule !== schedule
    const known = (isChanged ? [] : [done, counted?.untilMs]).filter(
      (atMs): atMs is number => atMs !== undefined && atMs <= clock.wallMs() + AHEAD_MS,
    )
    const ownMs = this.#countedMs < dueMs ? this.#countedMs : 0
    const fromMs = Math.max(ownMs, ...(known.length > 0 ? known : [plannedMs - 1]))
    const untilMs = (this.#countedMs = dueMs - 1)
    const skipped = this.#count(fromMs, untilMs, 'scheduled times have passed without a backup')
    if (skipped === 0 && counted !== undefined && known.length > 0) return
    // The backup matters more than its bookkeeping.
    await space.put(COUNTED, { schedule, untilMs } satisfies Counted).catch(() => undefined)
  }

  #count(afterMs: number, untilMs: number, why: string): number {
    const skipped = this.#timetable.between(afterMs, untilMs, MAX_SKIPPED).length
    this.skipped += skipped
    if (skipped > 0) this.#ctx.log.warn({ skipped }, why)
    return skipped
  }
}
