/** Limits how long a caller waits for code that runs on its behalf: its own functions, and hooks of plugins. */
import { ConcordError } from '../../core/errors.ts'
import { withDeadline, type Clock, type Deadline } from '../../core/base/time.ts'

/**
 * The outcome of `work`. If the caller's deadline passes or its signal aborts first: `TIMEOUT` (or the error that
 * `late` returns) or `AbortError`, both with the outcome `not-applied`. The work itself continues, and its outcome is
 * ignored.
 */
export function within<R>(
  clock: Clock,
  { deadlineMs, signal }: Deadline,
  work: PromiseLike<R>,
  late: () => Error = tooLate,
): Promise<R> {
  const leftMs = deadlineMs - clock.monotonicMs()
  const onTimeout = (): never => {
    throw late()
  }
  if (leftMs > 0) return withDeadline(clock, leftMs, work, onTimeout, { signal, keepAlive: true })
  work.then(undefined, () => undefined)
  return Promise.reject(late())
}

/**
 * Keeps the process alive while a caller waits for `work`, which must end by itself. Connections to peers do not keep
 * it alive.
 */
export function keepAliveDuring<R>(clock: Clock, { deadlineMs }: Deadline, work: Promise<R>): Promise<R> {
  const leftMs = Math.max(0, deadlineMs - clock.monotonicMs())
  const timer = clock.after(leftMs, () => undefined, { keepAlive: true })
  return work.finally(() => clock.cancel(timer))
}

function tooLate(): ConcordError {
  return new ConcordError(
    'TIMEOUT',
    'a function of the caller, or a hook of a plugin, took too long; nothing was written',
    {
      outcome: 'not-applied',
      retryable: true,
    },
  )
}
