/** Raises the cluster's apply version for a write that needs one above `BASE_APPLY_VERSION`. */
import { ConcordError } from '../../../core/errors.ts'
import { type PermissionsRevision, SEVERAL_PERMISSION_KEYS_VERSION } from '../../../core/machine/index.ts'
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
async function requireApplyVersion(
  log: ReplicatedLog,
  version: number,
  feature: string,
  { deadlineMs }: CallDeadline,
): Promise<void> {
  const byVersion = attempts.getOrInsertComputed(log, () => new Map<number, Attempt>())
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

/** Whether a command with these permissions has to wait for `enablePermissionKeys`. */
export const mustEnablePermissionKeys = (
  log: ReplicatedLog,
  permissions: PermissionsRevision | undefined,
): boolean =>
  permissions?.otherKeys !== undefined && log.machine.settings.applyVersion < SEVERAL_PERMISSION_KEYS_VERSION

/** Lets the permissions of a command depend on several keys. Throws like `requireApplyVersion`. */
export const enablePermissionKeys = (log: ReplicatedLog, deadline: CallDeadline): Promise<void> =>
  requireApplyVersion(log, SEVERAL_PERMISSION_KEYS_VERSION, 'several hooks that set decidedBy', deadline)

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
