/**
 * The guard of a write, before it is proposed; `apply` decides whether it holds. Members of earlier versions cannot decode
 * a guard, so the first guarded write of a cluster raises its apply version.
 */
import type { Access } from '../../api/hook-events.ts'
import type { Guard } from '../../api/types.ts'
import { invalidArgument } from '../../base/arguments.ts'
import { checkKey } from '../../codec/index.ts'
import { ConcordError } from '../../errors.ts'
import { GUARD_VERSION } from '../../machine/index.ts'
import type { CallDeadline, ReplicatedLog } from '../../node/replicated-log.ts'
import { requireApplyVersion } from './apply-version.ts'

const AS_OPTION = { code: 'INVALID_OPTION' } as const

/** Returns a copy. Other fields are ignored, so that an `Entry` is a guard. */
export function checkGuard(given: unknown): Guard {
  if (typeof given !== 'object' || given === null)
    throw invalidArgument('guard', given, '{ key, createRevision }', AS_OPTION)
  const { key, createRevision } = given as Guard
  try {
    checkKey(key)
  } catch {
    throw invalidArgument('guard.key', key, 'a key: 1 to 1024 bytes of UTF-8', AS_OPTION)
  }
  if (!Number.isSafeInteger(createRevision) || createRevision < 1)
    throw invalidArgument('guard.createRevision', createRevision, 'a revision above 0', AS_OPTION)
  return Object.freeze({ key, createRevision })
}

/**
 * Reads a guard from its text form in URLs and on the command line, `CREATE_REVISION:KEY`. Undefined for undefined.
 *
 * @throws `INVALID_OPTION` - the text has another form.
 */
export function parseGuard(text: string | undefined): Guard | undefined {
  if (text === undefined) return undefined
  const [, createRevision, key] = /^(\d+):(.+)$/s.exec(text) ?? []
  if (key === undefined)
    throw invalidArgument('guard', text, 'CREATE_REVISION:KEY, such as 1041:locks/report', AS_OPTION)
  return checkGuard({ key, createRevision: Number(createRevision) })
}

/** The result of a guarded write reveals whether the guard's key exists. */
export const withGuardAccess = (access: readonly Access[], guard: Guard | undefined): readonly Access[] =>
  guard === undefined ? access : [...access, { permission: 'read', key: guard.key }]

/** For a change that `apply` does not decide: it must not run as if it were guarded. */
export const cannotBeGuarded = (operation: string): ConcordError =>
  new ConcordError('INVALID_OPTION', `${operation} cannot have a guard; call it on a store without one`, {
    details: { option: 'guard' },
  })

/** Whether a write with this guard has to wait for `enableGuards`. */
export const mustEnableGuards = (log: ReplicatedLog, guard: Guard | undefined): boolean =>
  guard !== undefined && log.machine.settings.applyVersion < GUARD_VERSION

/** Raises the apply version for guards. Throws like `requireApplyVersion`. */
export const enableGuards = (log: ReplicatedLog, deadline: CallDeadline): Promise<void> =>
  requireApplyVersion(log, GUARD_VERSION, 'guards', deadline)
