/**
 * Makes sure that a retry gets the result of its first attempt, even if the retry itself is refused.
 *
 * A caller can give a write a request id, so that the write is safe to retry. The state machine records the result
 * under that id in the table of requests. It also records a fingerprint, a hash that tells a retry from another call
 * with the same id. Normally, the state machine finds the id when it applies the retry, and returns the recorded
 * result.
 *
 * But a retry may be refused before it gets that far: by a quota, by a limit that was lowered, or by a plugin. For
 * example, a put fills the memory quota, and its answer is lost. The retry is refused by the quota, and the caller
 * would conclude that nothing was written. A retry can also be mistaken for a different call: its fingerprint changes
 * if a plugin that rewrites values was turned on or off in between.
 *
 * So a refused call with a request id reads the table of requests before it reports its error. This file has the shared
 * parts of that look-up. retried-write.ts uses them for ordinary writes.
 */
import type { ConditionalResult, Revision } from '../../../core/api/types.ts'
import { ConcordError, type ErrorCode } from '../../../core/errors.ts'
import { type CommandResult, USERS, findRequest } from '../../../core/machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Call } from '../options/call-options.ts'
import { readPointOf } from '../access/deferred-check.ts'

/**
 * After these errors, the table is not read. Either the caller has no right to the result, or the node could not serve
 * the read.
 */
const FINAL: ReadonlySet<ErrorCode> = new Set([
  'UNAUTHORIZED',
  'FORBIDDEN',
  'OVERLOADED',
  'NO_LEADER',
  'TIMEOUT',
  'STOPPED',
])

/** Whether to look for the result of an earlier attempt after this attempt has failed with `error`. */
export const mayHideFirstResult = (error: unknown): boolean =>
  ConcordError.is(error) && error.outcome === 'not-applied' && !FINAL.has(error.code)

/** What an operation (a method that a plugin adds to the store) learns about the write of its earlier attempt. */
export interface FirstResult {
  /** The revision of the store after that write. */
  readonly revision: Revision
  /** If the write was a command to the plugin's own replicated state: what the plugin's `apply` returned for it. */
  readonly answer?: unknown
}

/**
 * Returns the result that is recorded under the call's request id, if it has one of these fingerprints. First waits
 * until this node has caught up with the leader, so that its table has all attempts that have completed.
 *
 * @param authorize is called after that wait. It returns the actor, which is the caller's identity, or throws if the
 *   call is refused.
 */
export async function recordedResult(
  log: ReplicatedLog,
  call: Call,
  authorize: () => string | undefined | Promise<string | undefined>,
  fingerprints: readonly (string | undefined)[],
): Promise<CommandResult | undefined> {
  await readPointOf(log, call, 'leader')
  // `findRequest` ignores the field `call`, which holds a fingerprint, so leave it empty. The fingerprints are compared
  // below.
  const header = { space: USERS, actor: await authorize(), requestId: call.requestId, call: '' }
  const earlierRequest = findRequest(log.machine, header)
  return earlierRequest !== undefined && fingerprints.includes(earlierRequest.call)
    ? earlierRequest.result
    : undefined
}

/**
 * Runs `attempt`, a `putIf` or `deleteIf` with a condition on the value. If an earlier attempt with the same request id
 * has taken effect, reports that attempt's success instead.
 *
 * The earlier attempt may still be under way at the first look-up. It may then change the value, and so make this
 * attempt's condition fail. That is why the table is read again after a failure.
 *
 * @param recall looks the request id up in the table.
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

/**
 * Identifies one call of a plugin's operation, so that a retry of the call can find the write of the first attempt.
 */
export interface OperationRequest {
  readonly requestId: string
  /**
   * A hash of the operation's name and input. It is set when the operation asks for the result of an earlier attempt.
   * The operation's write is then recorded with this fingerprint, so a retry can find the result without building the
   * same write again.
   */
  fingerprint: string | undefined
}

const REQUEST = Symbol('operationRequest')

/**
 * Returns the call options `defaults` with `request` attached. An operation writes through a store with these defaults,
 * so each of its writes carries `request` to `operationFingerprint`.
 */
export const forRequest = <O extends object>(defaults: O, request: OperationRequest | undefined): O =>
  request === undefined ? defaults : { ...defaults, [REQUEST]: request }

/** Returns the fingerprint of the operation that makes this write, if the write has the operation's request id. */
export function operationFingerprint({ options, requestId }: Call): string | undefined {
  const request = (options as { readonly [REQUEST]?: OperationRequest })[REQUEST]
  return request?.requestId === requestId ? request?.fingerprint : undefined
}
