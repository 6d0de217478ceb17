/**
 * A write that was admitted by rights that may change before it is applied. If they do, it is refused, authorized
 * again by the state that this node has applied by then, and proposed again, with the caller's original input.
 */
import { lateRejection } from '../../base/late-rejection.ts'
import type { Writer } from '../../codec/bytes.ts'
import type { Call } from '../call-options.ts'
import type { Admitted, Admission } from '../admission.ts'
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

export class RevocableWrite<R> implements Observer {
  readonly #log: ReplicatedLog
  readonly #admission: Admission
  readonly #encode: EncodeUnder
  readonly #call: Call
  readonly #map: MapResult<R> | undefined
  #admitted: Admitted
  #isInProgress = false

  constructor(
    log: ReplicatedLog,
    admission: Admission,
    admitted: Admitted,
    encode: EncodeUnder,
    call: Call,
    map: MapResult<R> | undefined,
  ) {
    this.#log = log
    this.#admission = admission
    this.#admitted = admitted
    this.#encode = encode
    this.#call = call
    this.#map = map
  }

  /** Called once. The write counts as in progress until it completes. */
  propose(): Promise<R> {
    this.#admission.rightsOrder.begin(this.#admitted.rights)
    this.#isInProgress = true
    return this.#propose()
  }

  #propose(): Promise<R> {
    const { request, rights } = this.#admitted
    const trace = this.#admission.traceOf(request.operation, this.#call)
    const header =
      trace === undefined && this.#call.requestId === undefined && this.#call.guard === undefined
        ? this.#admission.headerOf(request.actor, rights!)
        : headerOf(this.#call, trace, request.actor, rights)
    const map = this.#map
    return this.#log.propose<R>(
      (writer) => this.#encode(writer, header),
      this.#call,
      map && ((done) => map(done, request)),
      this,
    )
  }

  done(): void {
    this.#end()
  }

  failed(): void {
    this.#end()
  }

  /** Asynchronous: first the results of all commands that were applied together are delivered. */
  instead(refused: ErrorCode, details: Details): Promise<R> | undefined {
    if (refused === 'RIGHTS_CHANGED') return Promise.resolve().then(() => this.#again())
    const error = hiddenViolation(this.#admission, this.#admitted.request, refused, details)
    if (error === undefined) return undefined
    this.#end()
    return Promise.resolve(lateRejection(error)) as Promise<R>
  }

  #again(): Promise<R> {
    try {
      this.#admitted = this.#admission.recheck(this.#admitted)
    } catch (error) {
      this.#end()
      throw error
    }
    return this.#propose()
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
