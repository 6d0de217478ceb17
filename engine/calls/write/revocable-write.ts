/**
 * Makes sure that a write cannot slip through after its caller's permissions were revoked. A node admits (authorizes) a
 * write by the permissions that it has applied so far. But a revocation may already be in the replicated log, ahead of
 * the write.
 *
 * So if stored permissions have admitted a write, the header of its command carries a permissions revision. This is the
 * revision of a key that the authorizing plugin, such as `auth`, changes when permissions change. If the key has
 * another revision when the command is applied, the state machine refuses the command with `RIGHTS_CHANGED`. This file
 * then authorizes the write again, by the state that the node has applied by then. If the write is still allowed, it is
 * proposed again with the caller's original input.
 *
 * For example, a put is admitted at permissions revision 40, and another user's token is revoked at revision 41. The put is
 * refused, admitted again at revision 41, and applied. Its caller notices only a delay.
 *
 * The callers are propose-write.ts and, for the writes of a plugin to its own space (its private keys),
 * engine/plugin-host/state/space-proposals.ts. access/permissions-order.ts keeps later writes from overtaking a refused
 * write.
 */
import { lateRejection } from '../../helpers/late-rejection.ts'
import type { Writer } from '../../../core/codec/bytes.ts'
import type { Call } from '../options/call-options.ts'
import type { Admitted, Admission } from '../access/admission.ts'
import { deferredCheckIn } from '../access/deferred-check.ts'
import type { Backend } from '../backend.ts'
import type { ErrorCode } from '../../../core/errors.ts'
import type { CallRequest } from '../../../core/api/hook-events.ts'
import { hiddenViolation } from '../access/hidden-keys.ts'
import {
  type CommandResult,
  type PermissionsRevision,
  type Header,
  USERS,
} from '../../../core/machine/index.ts'
import type { Observer } from '../../node/waiters.ts'
import { enablePermissionKeys, mustEnablePermissionKeys } from './apply-version.ts'

/** Encodes the command with the given header. It is called again for each new proposal, whose header may differ. */
export type EncodeUnder = (writer: Writer, header: Header) => void

/** Converts the state machine's result to the result that the caller gets. */
export type MapResult<R> = (done: CommandResult, request: CallRequest) => R

type Details = Readonly<Record<string, unknown>>

/** A command that may be proposed several times. */
export interface RevocableCommand<R> {
  readonly encode: EncodeUnder
  readonly call: Call
  readonly map?: MapResult<R> | undefined
  /** Set if the command writes to the space of a plugin, whose commands store no trace. */
  readonly isOfPlugin?: true
}

/**
 * Proposes a command, and proposes it again whenever it is refused because permissions have changed. The command first waits
 * if it could overtake an earlier write, such as one that was admitted by older permissions and is still in progress.
 *
 * @param bytes returns the memory that the command holds while it waits.
 */
export function proposeRevocably<R>(
  backend: Backend,
  admitted: Admitted,
  command: RevocableCommand<R>,
  bytes: () => number,
): Promise<R> {
  const { log, admission, writeState } = backend
  if (writeState.permissionsOrder.mayPropose(admitted.permissions))
    return new RevocableWrite(backend, admitted, command).propose()
  return writeState.permissionsOrder.enqueue(
    bytes(),
    (started) => log.within(started, command.call),
    () => new RevocableWrite(backend, admission.recheck(admitted), command).propose(),
  )
}

/**
 * One write, through all its proposals. As the `Observer` of each proposal, it learns the outcome before the caller
 * does. If the command was refused, `instead` can give the caller another answer.
 */
export class RevocableWrite<R> implements Observer {
  readonly #backend: Backend
  readonly #command: RevocableCommand<R>
  #admitted: Admitted
  /** True exactly while `PermissionsOrder` counts this write as in progress, between its `begin` and its `end`. */
  #isInProgress = false

  constructor(backend: Backend, admitted: Admitted, command: RevocableCommand<R>) {
    this.#backend = backend
    this.#admitted = admitted
    this.#command = command
  }

  /**
   * Proposes the command with the permissions revision that admitted it last. `PermissionsOrder` counts the write as in progress
   * until it completes or is refused.
   */
  propose(): Promise<R> {
    const { request, permissions } = this.#admitted
    if (mustEnablePermissionKeys(this.#backend.log, permissions)) return this.#proposeWhenEnabled()
    const { encode, call, map, isOfPlugin } = this.#command
    const trace = isOfPlugin ? undefined : this.#backend.admission.values.traceOf(request.operation, call)
    const header =
      trace === undefined && call.requestId === undefined && call.guard === undefined
        ? this.#backend.writeState.sharedHeaders.headerOf(request.actor, permissions!)
        : headerOf(call, trace, request.actor, permissions)
    this.#backend.writeState.permissionsOrder.begin(permissions)
    this.#isInProgress = true
    return this.#backend.log.propose<R>(
      (writer) => encode(writer, header),
      call,
      map && ((done) => map(done, request)),
      this,
    )
  }

  done(): void {
    // If a plugin's operation made this write, the write has also confirmed the permissions of that operation.
    deferredCheckIn(this.#command.call.options)?.markWritten()
    this.#end()
  }

  failed(): void {
    this.#end()
  }

  instead(refused: ErrorCode, details: Details): Promise<R> | undefined {
    if (refused === 'RIGHTS_CHANGED') return this.#proposeAgain()
    // The error of a unique index names the other key with that value. Hide that key if the caller may not read it.
    const error = hiddenViolation(this.#backend.admission, this.#admitted.request, refused, details)
    if (error === undefined) return undefined
    this.#end()
    return Promise.resolve(lateRejection(error)) as Promise<R>
  }

  /**
   * Raises the apply version for the cluster's first write whose permissions depend on several keys. Meanwhile the write
   * waits like a refused one, so that no later write overtakes it.
   */
  #proposeWhenEnabled(): Promise<R> {
    const { log, admission, writeState } = this.#backend
    const { permissionsOrder } = writeState
    const { call } = this.#command
    let failure: unknown
    permissionsOrder.begin(this.#admitted.permissions)
    void enablePermissionKeys(log, call)
      .catch((error: unknown) => (failure = error))
      .finally(() => permissionsOrder.end())
    return permissionsOrder.retry(
      (started) => log.within(started, call),
      () => {
        if (failure !== undefined) throw failure
        this.#admitted = admission.recheck(this.#admitted)
        return this.propose()
      },
    )
  }

  /** Waits for the other writes in progress, authorizes this write again, and proposes it if it is still allowed. */
  #proposeAgain(): Promise<R> {
    const result = this.#backend.writeState.permissionsOrder.retry(
      (started) => this.#backend.log.within(started, this.#command.call),
      () => {
        this.#admitted = this.#backend.admission.recheck(this.#admitted)
        return this.propose()
      },
    )
    this.#end()
    return result
  }

  /**
   * Tells `PermissionsOrder` that the write is no longer in progress. A second call does nothing. That matters because
   * `failed` follows `done` if the result cannot be delivered.
   */
  #end(): void {
    if (!this.#isInProgress) return
    this.#isInProgress = false
    this.#backend.writeState.permissionsOrder.end()
  }
}

/**
 * Observes a write that a plugin has authorized without a permissions revision. Such a write is not authorized again. The
 * only job here is to keep the error of a unique index from naming a key that the caller may not read.
 */
export class AuthorizedWrite implements Observer {
  readonly #admission: Admission
  readonly #request: CallRequest

  constructor(admission: Admission, request: CallRequest) {
    this.#admission = admission
    this.#request = request
  }

  done(): void {}

  failed(): void {}

  instead(refused: ErrorCode, details: Details): Promise<unknown> | undefined {
    const error = hiddenViolation(this.#admission, this.#request, refused, details)
    return error && Promise.resolve(lateRejection(error))
  }
}

/** The header of a command on the application's keys that has none of the optional fields. */
export const PLAIN_HEADER: Header = { space: USERS }

export function headerOf(
  call: Call,
  trace: string | undefined,
  actor?: string,
  permissions?: PermissionsRevision,
): Header {
  const { requestId, fingerprint, guard } = call
  return requestId === undefined &&
    trace === undefined &&
    actor === undefined &&
    permissions === undefined &&
    guard === undefined
    ? PLAIN_HEADER
    : { space: USERS, actor, requestId, trace, permissions, fingerprint, guard }
}
