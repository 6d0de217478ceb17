/** Raises the cluster's apply version for a write that needs a newer one: the first with a guard, or with a `Buffer`. */
import { ConcordError } from '../../../core/errors.ts'
import type { CallDeadline, ReplicatedLog } from '../../node/replicated-log.ts'

interface Attempt {
  readonly deadlineMs: number
  readonly done: Promise<void>
}

/** The attempts in progress on each node, by version. Concurrent writes share one. */
const attempts = new WeakMap<ReplicatedLog, Map<number, Attempt>>()

/**
 * @param feature what needs the version, in the plural, for the error.
 * @throws `UNSUPPORTED`, `NOT_READY` - the member that the error names is too old, or does not answer. Also the errors
 *   of a read; the outcome is always `not-applied`.
 */
export async function requireApplyVersion(
  log: ReplicatedLog,
  version: number,
  feature: string,
  { deadlineMs }: CallDeadline,
): Promise<void> {
  const byVersion = attempts.get(log) ?? new Map<number, Attempt>()
  attempts.set(log, byVersion)
  while (log.machine.settings.applyVersion < version) {
    const attempt = byVersion.get(version) ?? {
      deadlineMs,
      done: log.raiseApplyVersion(version, { deadlineMs }).finally(() => byVersion.delete(version)),
    }
    byVersion.set(version, attempt)
    try {
      return await attempt.done
    } catch (error) {
      // The attempt may have ended at the earlier deadline of another write.
      const nowMs = log.nowMs()
      if (nowMs < attempt.deadlineMs || nowMs >= deadlineMs) throw asErrorOfWrite(error, feature)
    }
  }
}

/** An unknown outcome is that of the change of the version: the write itself was not proposed. */
function asErrorOfWrite(error: unknown, feature: string): unknown {
  if (!ConcordError.is(error)) return error
  const { code, message, outcome, retryable, details } = error
  return new ConcordError(code, `${feature} cannot be used in this cluster yet: ${message}`, {
    outcome: 'not-applied',
    retryable: retryable || outcome === 'unknown',
    details,
    cause: error,
  })
}
