/**
 * Makes the backups of the option `schedule`, a cron expression. Each scheduled time should get one backup, whichever
 * nodes are running.
 *
 * So every node waits for the same times, and then tries to take the cluster-wide backup lock. The node that gets the
 * lock makes the backup, and stores the scheduled time under the key `DONE`. The other nodes try again every few
 * seconds, until they see that time in `DONE`. If the backup fails, the lock becomes free and another node tries. The
 * node that failed also tries again later.
 *
 * A scheduled time is "skipped" if it gets no backup of its own. For example, if an hourly backup begins at 1:00 and
 * takes until 2:30, then 2:00 is skipped. Skipped times are logged, and counted for the node's status.
 *
 * `DONE` and `COUNTED` are keys in `ctx.space`, the plugin's private part of the store, which all nodes share.
 */
import { ConcordError, type Context, Timetable, untraced } from '../../engine/plugin.ts'
import { type BackupConfig, invalidOption } from './options.ts'
import type { Backups } from './backups.ts'
import { withBackupLock } from './lock.ts'

/** The key that holds the last scheduled time that has been handled, in ms since 1970 UTC. */
const DONE = 'done'
/** The key that holds a `Counted`. It keeps several nodes from counting the same skipped time. */
const COUNTED = 'counted'
/** How long a node waits before it tries again while the backup lock is taken. */
const POLL_MS = 5000
/** After the first failure a node waits for this long before it tries again, then for twice as long each time. */
const RETRY_MS = 60_000
/** Maximum number of attempts after the first one. Their waits add up to about half an hour. */
const MAX_RETRIES = 5
/**
 * A time in `DONE` or `COUNTED` is ignored if it lies more than this far in the future. Such a time comes from a node
 * whose wall clock was wrong.
 */
const AHEAD_MS = 3_600_000
/**
 * Maximum number of skipped times that are counted at once. After a long sleep of the machine, there may be very many.
 */
const MAX_SKIPPED = 1000

interface Counted {
  /**
   * The cron expression and its time zone, stored so that a change of the schedule is noticed. After such a change, the
   * new schedule's past times must not be counted as skipped, because they were never due.
   */
  readonly schedule: string
  /** All skipped times up to this time have been counted. In ms since 1970 UTC. */
  readonly untilMs: number
}

/** @throws `CONFIG_INVALID` */
export const timetableOf = (cron: string | undefined, timeZone: string): Promise<Timetable> =>
  Timetable.of(cron, timeZone, (field, problem) =>
    invalidOption(field === 'cron' ? 'schedule' : field, problem),
  )

export class Schedule {
  readonly #ctx: Context
  readonly #backups: Backups
  readonly #timetable: Timetable
  readonly #schedule: string
  #timer: unknown
  #isOver = false
  /** Number of attempts for the current scheduled time that have failed on this node. */
  #failures = 0
  /** This node's own copy of `Counted.untilMs`, in case the write to the store has failed. */
  #countedMs = 0
  /** The number of skipped times that this node has counted. Each skipped time is counted by only one node. */
  skipped = 0

  private constructor(ctx: Context, backups: Backups, timetable: Timetable, schedule: string) {
    this.#ctx = ctx
    this.#backups = backups
    this.#timetable = timetable
    this.#schedule = schedule
  }

  /** @throws `CONFIG_INVALID` */
  static async of(ctx: Context, backups: Backups, { schedule, timeZone }: BackupConfig): Promise<Schedule> {
    const timetable = await timetableOf(schedule, timeZone)
    if (timetable.next(ctx.clock.wallMs()) === undefined)
      ctx.log.warn(
        { cron: schedule, timeZone },
        'all planned times of plugins.backup.schedule are in the past',
      )
    return new Schedule(ctx, backups, timetable, `${schedule} ${timeZone}`)
  }

  /**
   * Starts the schedule. The last scheduled time may have passed without a backup, for example because no node was
   * running. The missed backup is then made after `RETRY_MS`, unless the next scheduled backup is due by that time.
   */
  async begin(): Promise<void> {
    const { clock } = this.#ctx
    const missed = await this.#missed().catch(() => 'unknown' as const)
    if (this.#isOver) return
    const isNextSooner = (this.nextMs ?? Infinity) <= clock.wallMs() + RETRY_MS
    if (missed === undefined || isNextSooner) this.#waitAfter(clock.wallMs())
    // `DONE` could not be read, for example for lack of a leader. No backup is possible then either, so ask again
    // later.
    else if (missed === 'unknown') this.#timer = clock.after(RETRY_MS, () => void this.begin())
    else this.#timer = clock.after(RETRY_MS, () => this.#run(missed))
  }

  close(): void {
    this.#isOver = true
    this.#ctx.clock.cancel(this.#timer)
  }

  /** The next scheduled time, in ms since 1970 UTC; undefined if there is none. */
  get nextMs(): number | undefined {
    return this.#next(this.#ctx.clock.wallMs())
  }

  #next(afterMs: number): number | undefined {
    return this.#timetable.next(afterMs)
  }

  /**
   * Returns the latest scheduled time that was missed, which means that it lies between the time in `DONE` and now.
   * Returns undefined if none was missed, or if no scheduled backup has ever been made.
   */
  async #missed(): Promise<number | undefined> {
    const done = await this.#ctx.space.get<number>(DONE)
    if (done === undefined) return undefined
    const nowMs = this.#ctx.clock.wallMs()
    // A time in the future comes from a wrong clock, and does not show that any scheduled time has had its backup.
    return this.#timetable.last(done > nowMs + AHEAD_MS ? 0 : done, nowMs)
  }

  /** The latest scheduled time between `fromMs` and now, or `fromMs` itself if there is none. */
  #lastFrom(fromMs: number): number {
    return this.#timetable.last(fromMs, this.#ctx.clock.wallMs()) ?? fromMs
  }

  /**
   * Waits for the first scheduled time after `fromMs`, and then runs the backup. It sleeps in limited steps, and reads
   * the wall clock after each step. If the clock was set back to before `fromMs`, it plans again from the clock's new
   * time.
   */
  #waitAfter(fromMs: number): void {
    const plannedMs = this.#next(fromMs)
    if (plannedMs === undefined || this.#isOver) return
    const { clock } = this.#ctx
    const waitMs = Timetable.waitMs(plannedMs, clock.wallMs())
    const again = (): void => this.#waitAfter(Math.min(fromMs, clock.wallMs()))
    const then = waitMs > 0 ? again : () => this.#run(plannedMs)
    this.#timer = clock.after(waitMs, then)
  }

  /**
   * Makes one attempt at the backup for `plannedMs`, and then sets the timer according to the result:
   * - `busy`: the lock is taken. Try again after `POLL_MS`.
   * - `failed`: try again, after a delay that doubles with each failure.
   * - `over`: the backup exists, or no attempts are left. Wait for the next scheduled time.
   */
  #run(plannedMs: number): void {
    void untraced(() => this.#attempt(plannedMs))
      .catch((error: unknown) => this.#failed(error))
      .then((next) => {
        if (this.#isOver) return
        const fromMs = Math.max(plannedMs, this.#ctx.clock.wallMs())
        const nextMs = this.#next(fromMs)
        const againMs = next === 'busy' ? POLL_MS : RETRY_MS * 2 ** (this.#failures - 1)
        // Do not retry if the next scheduled time comes first, because its backup is as good as another attempt.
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
        // Another node may have made this backup in the meantime.
        if (await isDone()) return
        // Further scheduled times may have passed while this node waited. The backup is made for the latest of them.
        const dueMs = this.#lastFrom(plannedMs)
        await this.#countBefore(dueMs, plannedMs)
        await this.#backups.createLocked({ signal: locked })
        // The times that have passed during the backup are skipped, and count as handled.
        const lastMs = this.#lastFrom(dueMs)
        await space.put(DONE, lastMs)
        this.#count(dueMs, lastMs, 'the backup took longer than the time until the next one')
      })
    } catch (error) {
      if (ConcordError.is(error) && error.code === 'CONFLICT') return (await isDone()) ? 'over' : 'busy'
      throw error
    }
    // Delete old backups in the background. The cleanup first verifies the backups that stay. It gets the interval of
    // the schedule so that it can leave some of that work to the next cleanup, if that comes soon.
    const intervalMs = (this.nextMs ?? Infinity) - this.#lastFrom(plannedMs)
    void this.#backups.applyRetention(intervalMs).catch((error: unknown) => {
      if (signal.aborted) return
      this.#ctx.log.error({ err: error }, 'the scheduled backup is stored, but old ones could not be deleted')
    })
    return 'over'
  }

  /**
   * Counts the skipped times before `dueMs` that no node has counted yet. The caller must hold the backup lock, because
   * otherwise another node might still be making the backup for one of these times.
   */
  async #countBefore(dueMs: number, plannedMs: number): Promise<void> {
    const { space, clock } = this.#ctx
    const [done, counted] = await Promise.all([space.get<number>(DONE), space.get<Counted>(COUNTED)])
    const schedule = this.#schedule
    const isChanged = counted !== undefined && counted.schedule !== schedule
    const storedTimesMs = (isChanged ? [] : [done, counted?.untilMs]).filter(
      (atMs): atMs is number => atMs !== undefined && atMs <= clock.wallMs() + AHEAD_MS,
    )
    // Count from the latest time that is already handled or counted. If the store has no usable time, go back no
    // further than `plannedMs`. The 1 ms is subtracted because `#count` leaves out the start of its range.
    const ownMs = this.#countedMs < dueMs ? this.#countedMs : 0
    const fromMs = Math.max(ownMs, ...(storedTimesMs.length > 0 ? storedTimesMs : [plannedMs - 1]))
    const untilMs = (this.#countedMs = dueMs - 1)
    const skipped = this.#count(fromMs, untilMs, 'scheduled times have passed without a backup')
    if (skipped === 0 && counted !== undefined && storedTimesMs.length > 0) return
    // Ignore a failure of this write, so that it does not prevent the backup.
    await space.put(COUNTED, { schedule, untilMs } satisfies Counted).catch(() => undefined)
  }

  /** Counts the scheduled times after `afterMs`, up to and including `untilMs`, as skipped. Returns their number. */
  #count(afterMs: number, untilMs: number, message: string): number {
    const skipped = this.#timetable.between(afterMs, untilMs, MAX_SKIPPED).length
    this.skipped += skipped
    if (skipped > 0) this.#ctx.log.warn({ skipped }, message)
    return skipped
  }
}
