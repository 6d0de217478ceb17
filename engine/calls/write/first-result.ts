/**
 * Gives a retry the result of its first attempt when `apply` cannot. `apply` looks up the request id of every command, but
 * a retry may be refused before it is proposed: by a quota, by limits that were lowered, or by a plugin. Its fingerprint may
 * differ, too, if a plugin that rewrites values was turned on or off. So a refused call with a request id reads the table of
 * requests before its error is reported.
 */
import type { ConditionalResult, Revision } from '../../../core/api/types.ts'
import { ConcordError, type ErrorCode } from '../../../core/errors.ts'
import { type CommandResult, USERS, findRequest } from '../../../core/machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Call } from '../call-options.ts'
import { readPointOf } from '../deferred-check.ts'

/** After these errors the table is not read: the caller has no right to the result, or the node could not serve the read. */
const FINAL: ReadonlySet<ErrorCode> = new Set([
  'UNAUTHORIZED',
  'FORBIDDEN',
  'OVERLOADED',
  'NO_LEADER',
  'TIMEOUT',
  'STOPPED',
])

/** Whether an earlier attempt may have taken effect although this one was refused with `error`. */
export const mayHideFirstResult = (error: unknown): boolean =>
  ConcordError.is(error) && error.outcome === 'not-applied' && !FINAL.has(error.code)

/** The recorded write of an earlier attempt, for the operation of a plugin. */
export interface FirstResult {
  /** The revision of the store after that write. */
  readonly revision: Revision
  /** What the slice's `apply` returned, if the write was a command to it. */
  readonly answer?: unknown
}

/**
 * The result that is recorded under the call's request id with one of these fingerprints, by a linearizable read.
 *
 * @param authorize returns the actor of the call, by the state that is read. Throws if the call is refused.
 */
export async function recordedResult(
  log: ReplicatedLog,
  call: Call,
  authorize: () => string | undefined | Promise<string | undefined>,
  fingerprints: readonly (string | undefined)[],
): Promise<CommandResult | undefined> {
  await readPointOf(log, call, 'leader')
  const header = { space: USERS, actor: await authorize(), requestId: call.requestId, call: '' }
  const known = findRequest(log.machine, header)
  return known !== undefined && fingerprints.includes(known.call) ? known.result : undefined
}

/**
 * Runs a write with a condition on the value, unless an earlier attempt with its request id has taken effect. That attempt
 * may still be in progress, and then be the reason why the condition fails: so `recall` is called again after a failure.
 */
export async function unlessApplied(
  recall: () => Promise<{ readonly revision: Revision } | undefined>,
  attempt: () => Promise<ConditionalResult>,
): Promise<ConditionalResult> {
  const before = await recall()
  if (before !== undefined) return { ok: true, revision: before.revision }
  const result = await attempt()
  const meanwhile = result.ok ? undefined : await recall()
  return meanwhile === undefined ? result : { ok: true, revision: meanwhile.revision }
}

/** The request of a plugin's operation. Once it has a fingerprint, that one identifies the operation's write. */
export interface OperationRequest {
  readonly requestId: string
  fingerprint: string | undefined
}

const REQUEST = Symbol('operationRequest')

/** Defaults of a store whose write with the id of `request` belongs to an operation. */
export const forRequest = <O extends object>(defaults: O, request: OperationRequest | undefined): O =>
  request === undefined ? defaults : { ...defaults, [REQUEST]: request }

/** The fingerprint of the operation to which this write belongs, if that has one. */
export function operationFingerprint({ options, requestId }: Call): string | undefined {
  const request = (options as { readonly [REQUEST]?: OperationRequest })[REQUEST]
  return request?.requestId === requestId ? request?.fingerprint : undefined
}
