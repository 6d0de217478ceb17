/**
 * A write that was admitted by rights that may change before it is applied. If they do, it is refused, authorized
 * again by the state that this node has applied by then, and proposed again, with the caller's original input.
 */
import { lateRejection } from '../../base/late-rejection.ts'
import type { Writer } from '../../codec/bytes.ts'
import type { Call } from '../call-options.ts'
import type { Admitted, Admission } from '../admission.ts'
import { deferredCheckIn } from '../deferred-check.ts'
import type { Backend } from '../operation.ts'
import type { ErrorCode } from '../../errors.ts'
import type { CallRequest } from '../../api/hook-events.ts'
import { hiddenViolation } from '../hidden-keys.ts'
import { type CommandResult, type RightsRevision, type Header, USERS } from '../../machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Observer } from '../../node/waiters.ts'

/** Encodes the command; may be called several times. */
export type EncodeUnder = (writer: Writer, header: Header) => void

/** Converts the result of the machine to that of the caller. */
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
 * Proposes a command after the writes that older rights have admitted.
 *
 * @param bytes returns the memory that the command holds while it waits.
 */
export function proposeRevocably<R>(
  { log, admission }: Pick<Backend, 'log' | 'admission'>,
  admitted: Admitted,
  command: RevocableCommand<R>,
  bytes: () => number,
): Promise<R> {
  if (admission.rightsOrder.isTurnOf(admitted.rights))
    return new RevocableWrite(log, admission, admitted, command).propose()
  return admission.rightsOrder.inTurn(
    bytes(),
    (turn) => log.within(turn, command.call),
    () => new RevocableWrite(log, admission, admission.recheck(admitted), command).propose(),
  )
}

export class RevocableWrite<R> implements Observer {
  readonly #log: ReplicatedLog
  readonly #admission: Admission
  readonly #command: RevocableCommand<R>
  #admitted: Admitted
  #isInProgress = false

  constructor(log: ReplicatedLog, admission: Admission, admitted: Admitted, command: RevocableCommand<R>) {
    this.#log = log
    this.#admission = admission
    this.#admitted = admitted
    this.#command = command
  }

  /** The write counts as in progress until it completes or is refused. */
  propose(): Promise<R> {
    const { request, rights } = this.#admitted
    const { encode, call, map, isOfPlugin } = this.#command
    const trace = isOfPlugin ? undefined : this.#admission.traceOf(request.operation, call)
    const header =
      trace === undefined && call.requestId === undefined && call.guard === undefined
        ? this.#admission.headerOf(request.actor, rights!)
        : headerOf(call, trace, request.actor, rights)
    this.#admission.rightsOrder.begin(rights)
    this.#isInProgress = true
    return this.#log.propose<R>(
      (writer) => encode(writer, header),
      call,
      map && ((done) => map(done, request)),
      this,
    )
  }

  done(): void {
    deferredCheckIn(this.#command.call.options)?.markWritten()
    this.#end()
  }

  failed(): void {
    this.#end()
  }

  instead(refused: ErrorCode, details: Details): Promise<R> | undefined {
    if (refused === 'RIGHTS_CHANGED') return this.#proposeAgain()
    const error = hiddenViolation(this.#admission, this.#admitted.request, refused, details)
    if (error === undefined) return undefined
    this.#end()
    return Promise.resolve(lateRejection(error)) as Promise<R>
  }

  #proposeAgain(): Promise<R> {
    const result = this.#admission.rightsOrder.retry(
      (turn) => this.#log.within(turn, this.#command.call),
      () => {
        this.#admitted = this.#admission.recheck(this.#admitted)
        return this.propose()
      },
    )
    this.#end()
    return result
  }

  /** Called twice if the result cannot be delivered. */
  #end(): void {
    if (!this.#isInProgress) return
    this.#isInProgress = false
    this.#admission.rightsOrder.end()
  }
}

/** Observes a write that a plugin has authorized without a rights revision: its refusal must not name unreadable keys either. */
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

export const PLAIN_HEADER: Header = { space: USERS }

export function headerOf(
  call: Call,
  trace: string | undefined,
  actor?: string,
  rights?: RightsRevision,
): Header {
  const { requestId, fingerprint, guard } = call
  return requestId === undefined &&
    trace === undefined &&
    actor === undefined &&
    rights === undefined &&
    guard === undefined
    ? PLAIN_HEADER
    : { space: USERS, actor, requestId, trace, rights, fingerprint, guard }
}
