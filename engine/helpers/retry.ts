/** Repeats a call, at growing intervals, while it fails with an error that may soon pass. */
import { ConcordError } from '../../core/errors.ts'
import { codesOf } from './temporary-errors.ts'
import { Backoff, sleep, type Clock, type Deadline } from '../../core/base/time.ts'

const FIRST_PAUSE_MS = 100
const MAX_PAUSE_MS = 5000

/**
 * Errors after which another leader, or a cluster with less load, may accept the same call. The caller runs on the node
 * that serves the call, so it can wait for that node to become ready, but not for it to come back.
 */
export const TRANSIENT = codesOf(
  ['noLeader', 'overloaded', 'connectionLost', 'timedOut', 'nodeUnavailable'],
  { except: ['CANNOT_CONNECT', 'STOPPED'] },
)

export const isTransient = (error: unknown): error is ConcordError =>
  ConcordError.is(error) && TRANSIENT.has(error.code)

/**
 * The result of `call`, or its last error when the next attempt would begin after the deadline.
 *
 * @param shouldRetry whether the call should be made again after this error.
 */
export async function retry<R>(
  clock: Clock,
  { deadlineMs, signal }: Deadline,
  call: () => Promise<R>,
  shouldRetry: (error: unknown) => boolean = isTransient,
): Promise<R> {
  const backoff = new Backoff(FIRST_PAUSE_MS, MAX_PAUSE_MS)
  for (;;) {
    const pauseMs = backoff.next()
    try {
      return await call()
    } catch (error) {
      if (!shouldRetry(error) || clock.monotonicMs() + pauseMs > deadlineMs) throw error
    }
    await sleep(clock, pauseMs, { signal, keepAlive: true })
  }
}
