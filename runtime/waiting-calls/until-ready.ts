/**
 * Lets `db.ready()` wait as long as it takes, on every kind of store. The first member of a new cluster cannot know when
 * the others will start, so no default deadline would be right.
 *
 * Every wait inside Concord has a deadline. So a long wait is a series of attempts, whose errors tell the log what the
 * store is waiting for.
 */
import { type Clock, type Deadline, sleep } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Call } from '../../engine/calls/options/call-options.ts'
import { codesOf } from '../../engine/helpers/temporary-errors.ts'
import type { Log } from '../../engine/plugin.ts'

/** The time until the first line in the log. It doubles after each line, up to `LONGEST_PERIOD_MS`. */
const FIRST_PERIOD_MS = 5000
const LONGEST_PERIOD_MS = 60_000
/** The pause after an attempt that has failed before its deadline. */
const PAUSE_MS = 100

const TEMPORARY = codesOf(['connectionLost', 'timedOut'])

interface ReadyPorts {
  readonly clock: Clock
  /** Called at most once, and only if there is something to log. */
  readonly log: (() => Log | Promise<Log>) | undefined
}

/**
 * Makes one attempt if the call has a `timeoutMs`. Otherwise repeats the attempt until it succeeds, the call's signal
 * aborts, or an error shows that waiting is of no use, such as `STOPPED`.
 */
export async function untilReady(
  call: Call,
  ports: ReadyPorts,
  attempt: (deadline: Deadline) => Promise<unknown>,
): Promise<void> {
  if (call.options.timeoutMs !== undefined) return void (await attempt(call))
  const { clock } = ports
  const { signal } = call
  const startedMs = clock.monotonicMs()
  let log: Log | undefined
  for (let periodMs = FIRST_PERIOD_MS; ; periodMs = Math.min(2 * periodMs, LONGEST_PERIOD_MS)) {
    const deadlineMs = clock.monotonicMs() + periodMs
    let obstacle: ConcordError
    do {
      try {
        return void (await attempt({ deadlineMs, signal }))
      } catch (error) {
        if (!mayPass(error)) throw error
        obstacle = error
      }
      await sleep(clock, PAUSE_MS, { signal, keepAlive: true })
    } while (clock.monotonicMs() < deadlineMs)
    log ??= await ports.log?.()
    const waitedMs = Math.round(clock.monotonicMs() - startedMs)
    log?.warn({ waitedMs, code: obstacle.code }, `db.ready() is still waiting: ${obstacle.message}`)
  }
}

/** A node that is leaving its cluster never becomes ready again. */
const mayPass = (error: unknown): error is ConcordError =>
  ConcordError.is(error) &&
  (error.retryable || TEMPORARY.has(error.code)) &&
  error.details?.['readiness'] !== 'leaving'
