/**
 * Implements `db.schedule(name, cron, job, options)`, which runs a job at the times that a cron expression names. Many
 * processes may open the same schedule, and they agree through the store which of them runs the job each time.
 *
 * This file checks the arguments, fills in the defaults, and parses the expression into a `Timetable`, which computes
 * the planned times. It then starts a `Runner` (runner.ts), which waits for those times and calls the job. The caller
 * gets a small handle, with which it can see the next time and close the schedule.
 */
import {
  ConcordError,
  invalidArgument,
  type MethodContext,
  optionsCheck,
  Timetable,
} from '../../../engine/plugin.ts'
import { checkName, checkTtl } from '../input.ts'
import { MAX_RETRY_DELAY_MS } from './attempts.ts'
import type { Job } from './own-runs.ts'
import { Runner } from './runner.ts'
import { type OpenSchedule, openSchedulesOf } from './same-name.ts'
import type { CloseScheduleOptions, Schedule, ScheduleOptions } from './types.ts'

const checkOptions = optionsCheck({
  rules: {
    catchUp: 'boolean',
    backlog: { minimum: 1, maximum: 1000 },
    retries: { minimum: 0, maximum: 100 },
    retryDelayMs: { minimum: 0, maximum: MAX_RETRY_DELAY_MS },
    onError: 'function',
    signal: 'signal',
  },
  others: ['timeZone', 'ttl', 'timeoutMs', 'token'],
})

const checkCloseOptions = optionsCheck({
  rules: { interrupt: 'boolean', timeoutMs: { minimum: 0, maximum: 86_400_000 } },
})

const REPLACED =
  'a schedule of this name was open already, and the new job replaces its job. In production this is refused: give each job its own name, or close the earlier schedule first'

const isPlain = (value: unknown): boolean =>
  typeof value === 'object' && value !== null && value.constructor?.name === 'Object'

export async function schedule(
  ctx: MethodContext,
  name: string,
  cron: string,
  job: Job,
  options: ScheduleOptions = {},
): Promise<Schedule> {
  checkName('schedule: name', name)
  if (typeof job !== 'function') {
    const expected = 'a function, as in schedule(name, cron, job, options)'
    throw invalidArgument('job', job, expected, { prefix: 'schedule' })
  }
  checkOptions(options, 'schedule')
  const { timeZone = 'UTC', catchUp = false, backlog = 100, retries = 0, retryDelayMs = 1000 } = options
  const ttl = checkTtl('schedule: ttl', options.ttl)
  const timetable = await Timetable.of(cron, timeZone, (field, problem) => {
    const [code, details] =
      field === 'cron'
        ? (['INVALID_ARGUMENT', { field }] as const)
        : (['INVALID_OPTION', { option: field }] as const)
    return new ConcordError(code, `schedule: ${field}: ${problem}`, { details })
  })
  // If no planned time is left, only warn. A process that restarts after a one-time date must still be able to start.
  if (timetable.next(ctx.clock.wallMs()) === undefined)
    ctx.log.warn({ schedule: name, cron, timeZone }, 'all planned times of the schedule are in the past')
  const plan = { cron, timeZone, timetable, catchUp, backlog, retries, retryDelayMs }
  // A schedule notices only at its next write that its guard has ended, as when an elected leader has lost its lock.
  for (const earlier of openSchedulesOf(ctx, name)) await earlier.checkGuard()
  const replaced = openSchedulesOf(ctx, name)
  for (const earlier of replaced) checkReplacement(ctx, name, earlier, timetable)
  const runner = new Runner(ctx, { name, plan, job, ttl, options })
  await runner.started
  for (const earlier of replaced) earlier.retire()
  if (replaced.length > 0) ctx.log.warn({ schedule: name }, REPLACED)
  const close = async (given: CloseScheduleOptions = {}): Promise<void> => {
    // Ignore an argument that is not a plain object. If `close` is used as a listener, as in
    // `process.on('SIGTERM', schedule.close)`, it gets the name of a signal or an event instead of options.
    const closing = isPlain(given) ? given : {}
    checkCloseOptions(closing, 'schedule.close')
    await runner.close(closing)
  }
  return {
    name,
    get nextAt() {
      return runner.nextAt
    },
    close,
    [Symbol.asyncDispose]: close,
  }
}

/**
 * Throws unless a second schedule of one name on one `db` may come from a hot reload. Otherwise two different jobs have
 * the name, and only one of them would ever run.
 */
function checkReplacement(
  ctx: MethodContext,
  name: string,
  { plan }: OpenSchedule,
  timetable: Timetable,
): void {
  if (!ctx.isProduction() && timetable.hasTimesOf(plan.timetable)) return
  const times = `${JSON.stringify(plan.cron)} in ${plan.timeZone}`
  const expected = `a name that no open schedule of this db has, but one has it for ${times}. Give each job its own name, or close that schedule first`
  throw invalidArgument('name', name, expected, { prefix: 'schedule' })
}
