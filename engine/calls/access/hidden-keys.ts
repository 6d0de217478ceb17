/** Removes from errors and from the status what they would reveal about keys that the caller may not read. */
import { PrefixSet } from '../../helpers/prefix-set.ts'
import { ConcordError, type ErrorCode } from '../../../core/errors.ts'
import type { CallRequest } from '../../../core/api/hook-events.ts'
import { type Keyspace, countKeys } from '../../../core/machine/index.ts'
import type { Admission } from './admission.ts'
import type { Key } from '../../../core/api/types.ts'
import type { MemberStatus, Status } from '../../../core/api/status.ts'

/** The error for a unique violation whose other key the caller may not read; undefined for every other refusal. */
export function hiddenViolation(
  admission: Admission,
  request: CallRequest,
  refused: ErrorCode,
  { index, key, other }: Readonly<Record<string, unknown>>,
): ConcordError | undefined {
  if (refused !== 'NOT_UNIQUE' || admission.mayRead(request, { key: other as Key })) return undefined
  const text = `${JSON.stringify(key)} would have the same value as another key, and the index ${JSON.stringify(index)} is unique`
  return new ConcordError('NOT_UNIQUE', text, { details: { index, key } })
}

/**
 * Replaces the cursor of `SNAPSHOT_TOO_OLD`: that of the view may be a key that the reader has skipped.
 *
 * @param cursor the last key that the reader may see.
 */
export function withCursor(error: unknown, cursor: Key | undefined): unknown {
  if (!ConcordError.is(error) || error.code !== 'SNAPSHOT_TOO_OLD') return error
  return new ConcordError(error.code, error.message, { details: { ...error.details, cursor } })
}

/** The status for a caller that may read only the keys with these prefixes. */
export function restrictedStatus(status: Status, users: Keyspace, prefixes: readonly string[]): Status {
  const { outermost } = new PrefixSet(prefixes)
  const keys = outermost.reduce((sum, prefix) => sum + countKeys(users, prefix), 0)
  return { ...withoutHash(status), keys }
}

export const restrictedMember = (member: MemberStatus): MemberStatus => ({
  ...member,
  state: member.state && withoutHash(member.state),
})

/** The hash of the state would confirm a guess of a value. */
const withoutHash = <S extends Pick<Status, 'stateHash'>>(state: S): S => ({
  ...state,
  stateHash: { hash: '', index: state.stateHash.index },
})
