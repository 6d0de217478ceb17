/** The planned times of a cron expression, for all plugins that do something by a schedule. Times are in ms since 1970 UTC. */
import type { Cron } from 'croner'
import { describe } from './arguments.ts'

/** The longest wait between two looks at the wall clock, which may be set, and goes on while the machine sleeps. */
const MAX_WAIT_MS = 60_000
const MAX_CRON_LENGTH = 256

/** The parser takes any text with a colon for one date. A date has a year, and no wildcard. */
const hasTimeOfDay = (cron: string): boolean =>
  cron.includes(':') && (/[*?]/.test(cron) || !/\d{4}/.test(cron))

/** Makes the error for a bad input. `problem` says what was found and what was expected. */
export type TimetableRefusal = (field: 'cron' | 'timeZone', problem: string) => Error

let CronClass: typeof Cron | undefined

/** Loads the parser of cron expressions, which a program that schedules nothing does without. */
export async function loadCronParser(): Promise<typeof Cron> {
  return (CronClass ??= (await import('croner')).Cron)
}

/** The planned times of a cron expression in a time zone, in ms since 1970 UTC. */
export class Timetable {
  readonly #cron: Cron

  private constructor(cron: Cron) {
    this.#cron = cron
  }

  /** @throws the error from `refusal` for an unknown time zone, and for an expression that is invalid or never matches. */
  static async of(cron: unknown, timeZone: unknown, refusal: TimetableRefusal): Promise<Timetable> {
    if (!isTimeZone(timeZone))
      throw refusal('timeZone', `found ${describe(timeZone)}, expected one such as "Europe/Berlin"`)
    const found = `found ${describe(cron)}, expected a cron expression such as "0 3 * * *"`
    if (typeof cron !== 'string' || cron.length > MAX_CRON_LENGTH) throw refusal('cron', found)
    if (hasTimeOfDay(cron))
      throw refusal('cron', `${found}: the minute and the hour are two fields, so 9:30 is "30 9"`)
    const Parser = await loadCronParser()
    let why = 'no such time exists in the calendar'
    try {
      // Accept `0/15`, and treat lists and ranges of hours like a single hour at a change of the clocks.
      const rules = { sloppyRanges: true, fixedTimeRule: 'no-wildcard' } as const
      const timetable = new Timetable(new Parser(cron, { paused: true, timezone: timeZone, ...rules }))
      if (timetable.next(0) !== undefined) return timetable
    } catch (error) {
      why = (error as Error).message
    }
    throw refusal('cron', `${found}: ${why}`)
  }

  /** The first planned time after `afterMs`; undefined if there is none. */
  next(afterMs: number): number | undefined {
    return this.#cron.nextRun(new Date(afterMs))?.getTime()
  }

  /** The planned times after `afterMs` and until `untilMs`, oldest first; at most `limit`. */
  between(afterMs: number, untilMs: number, limit: number): number[] {
    const times: number[] = []
    for (let at = this.next(afterMs); at !== undefined && at <= untilMs; at = this.next(at)) {
      if (times.push(at) === limit) break
    }
    return times
  }

  /** The last planned time after `afterMs` and until `untilMs`. It bisects: years of planned times may lie between them. */
  last(afterMs: number, untilMs: number): number | undefined {
    let last: number | undefined
    // No planned time is after `high` and until `untilMs`.
    for (let low = afterMs, high = untilMs, probe = low; low < high; probe = Math.floor((low + high) / 2)) {
      const found = this.next(probe)
      if (found !== undefined && found <= untilMs) low = last = found
      else high = probe
    }
    return last
  }

  /** How long to sleep, in ms, before the wall clock is compared with `plannedMs` again; 0 if that time has come. */
  static waitMs(plannedMs: number, nowMs: number): number {
    return Math.min(Math.max(plannedMs - nowMs, 0), MAX_WAIT_MS)
  }
}

function isTimeZone(timeZone: unknown): timeZone is string {
  if (typeof timeZone !== 'string') return false
  try {
    return new Intl.DateTimeFormat('en', { timeZone }).resolvedOptions().timeZone !== ''
  } catch {
    return false
  }
}
