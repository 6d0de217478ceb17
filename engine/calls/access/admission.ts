/**
 * Decides whether a call of the store may run ("admits" it). Core has no access rules of its own. It asks the
 * functions ("taps") that plugins have registered on the hook `authorize` (authorizer.ts).
 *
 * The difficulty is that a tap decides by this node's state, which may lag behind the cluster. `log.readPoint` waits
 * until the state is current, but that is too slow for every call. So a call is first admitted by the present state:
 *
 * - That state may allow too little, for example if the token was just created on another node. `admitOrRefresh` then
 *   waits for a current state, and tries again.
 * - It may also allow too much. So an admitted call remembers the revision of its permissions. A read calls `recheck`
 *   once the state is current. A write carries the revision in its command, and is refused if it has changed.
 *
 * Which method to use:
 *
 *   for a new call        admitOrRefresh      if it may wait; the normal choice
 *                         admitLinearizably   if its effect cannot be refused later
 *                         admit               if it must not wait
 *                         admitsNow           on the fast path of a read
 *   for a running call    recheck             asks the taps again only if the permissions have changed
 *                         reauthorize         always asks the taps again
 *                         mayRead             asks the taps a question, and does not refuse the call
 */
import type { Access, CallRequest } from '../../../core/api/hook-events.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Hooks } from '../../../core/hooks/hooks.ts'
import { valuePlugins } from '../../../core/hooks/value-taps.ts'
import type { Machine } from '../../../core/machine/index.ts'
import type { CallDeadline, ReplicatedLog } from '../../node/replicated-log.ts'
import { type Admitted, Authorizer, requestOf } from './authorizer.ts'
import type { Call } from '../options/call-options.ts'
import { ValueHooks } from './value-hooks.ts'

export type { Admitted }

type NewCall = Pick<Call, 'options' | 'caller' | 'isDryRun' | 'record'>

/** Lets a node refuse all callers, whatever the taps say, because its config lacks a plugin that protects the data. */
export interface NodeGate {
  /** Returns the error with which to refuse calls, by the state that the node has applied so far. */
  readonly refusal: () => Error | undefined
  /** After a start, waits until that state is recent enough, and rejects with the refusal. Later returns undefined. */
  readonly catchUp: (deadline: CallDeadline) => Promise<unknown> | undefined
  /** Like `catchUp`, but resolves if there is no leader to catch up with. For calls that work without a leader. */
  readonly tryToCatchUp: (deadline: CallDeadline) => Promise<unknown> | undefined
}

interface AdmissionParts {
  readonly hooks: Hooks
  /** Returns this node's current state machine. */
  readonly machine: () => Machine
  readonly replay?: ReplicatedLog['replay']
  /** The names of the plugins that are not built in. */
  readonly foreignPlugins?: readonly string[]
  readonly gate?: NodeGate | undefined
}

/** A node has one `Admission`. Its fields never change: all that is known about a call is in that call's `Admitted`. */
export class Admission {
  /** The hooks through which the values of an admitted call pass. */
  readonly values: ValueHooks
  /** Undefined if the node never refuses all callers. */
  readonly gate: NodeGate | undefined
  /** A plugin taps `authorize`. */
  readonly authorizes: boolean
  /** A plugin that is not built in taps `authorize`, `write` or `read`. Only such a tap may use a call's signal. */
  readonly hasForeignTaps: boolean
  readonly #authorizer: Authorizer

  constructor({ hooks, machine, replay, foreignPlugins = [], gate }: AdmissionParts) {
    this.values = new ValueHooks(hooks, machine)
    this.gate = gate
    this.authorizes = hooks.authorize.isUsed()
    const tappingPlugins = [...hooks.authorize.taps.map(({ name }) => name), ...valuePlugins(hooks)]
    this.hasForeignTaps = tappingPlugins.some((name) => foreignPlugins.includes(name))
    this.#authorizer = new Authorizer(hooks.authorize, machine, replay)
  }

  /** No plugin has a say in reads. */
  get hasNoReadTaps(): boolean {
    return !this.authorizes && !this.values.hasReadHooks
  }

  /** No plugin has a say in reads or writes. */
  get hasNoTaps(): boolean {
    return this.hasNoReadTaps && !this.values.hasWriteHooks
  }

  /** Authorizes a call by the present state. Throws the error that refuses it. */
  admit(operation: string, access: readonly Access[], call: NewCall): Admitted {
    const request = requestOf(operation, access, call, 'first')
    try {
      return this.#authorizer.admit(request)
    } finally {
      recordActor(call, request)
    }
  }

  /**
   * Like `admit`, for a read that completes synchronously and therefore needs no permissions revision. Returns false if the
   * refusal is based on this node's state. That state may be out of date, so the caller must go on to `admitOrRefresh`.
   * Any other refusal is thrown.
   */
  admitsNow(operation: string, access: Access, call: NewCall): boolean {
    const request = requestOf(operation, [access], call, 'first')
    try {
      return this.#authorizer.allows(request)
    } finally {
      recordActor(call, request)
    }
  }

  /**
   * Like `admit`, but if this node's state refuses the call, waits for a current state and authorizes it again. The
   * token may just have been created on another node. This is meant for calls that would wait for a current state
   * anyway.
   *
   * @param isEventual marks an `eventual` read, which would not wait anyway. It gets the second try only if it was
   *   refused because of a stall.
   */
  admitOrRefresh(
    log: Pick<ReplicatedLog, 'readPoint'>,
    operation: string,
    access: readonly Access[],
    call: Call,
    isEventual = false,
  ): Admitted | Promise<Admitted> {
    try {
      return this.admit(operation, access, call)
    } catch (error) {
      if (!this.#authorizer.isRefusalByState(error)) throw error
      if (isEventual && !isAfterStall(error)) throw error
      const secondTry = log
        .readPoint('leader', 0, call)
        .then(() => this.#admitRefreshed(operation, access, call))
      // The caller may fail for another reason before it awaits this promise.
      secondTry.catch(() => undefined)
      return secondTry
    }
  }

  /**
   * The second try of `admitOrRefresh`. The state is now at least as new as the call, so a further stall does not
   * matter. If a tap refuses because of one, the call is presented as a recheck, which a stall does not refuse.
   */
  #admitRefreshed(operation: string, access: readonly Access[], call: Call): Admitted {
    try {
      return this.admit(operation, access, call)
    } catch (error) {
      if (!isAfterStall(error)) throw error
      return this.#authorizer.admit(requestOf(operation, access, call, 'recheck'))
    }
  }

  /**
   * Authorizes a call again if the key that decided it has changed on this node since. This is for a call that has
   * waited, for example for a current state. Throws if the call is refused now.
   */
  recheck(admitted: Admitted): Admitted {
    this.checkGate()
    return this.#authorizer.isOutdated(admitted) ? this.reauthorize(admitted.request) : admitted
  }

  /** Throws if the node refuses all callers now. */
  checkGate(): void {
    const refusal = this.gate?.refusal()
    if (refusal !== undefined) throw refusal
  }

  /** Authorizes an admitted call again, and tells the taps that this is a recheck. Throws if it is refused now. */
  reauthorize(
    request: Pick<CallRequest, 'operation' | 'access' | 'options' | 'caller' | 'isDryRun'>,
  ): Admitted {
    return this.#authorizer.admit(requestOf(request.operation, request.access, request, 'recheck'))
  }

  /** Whether the caller of a running call may read this key, or all keys with this prefix, by this node's state. */
  mayRead(call: Pick<Call | CallRequest, 'options' | 'caller'>, keys: Omit<Access, 'permission'>): boolean {
    if (!this.authorizes) return true
    const operation = keys.key === undefined ? 'entries' : 'get'
    const request = requestOf(operation, [{ permission: 'read', ...keys }], call, 'recheck')
    try {
      this.#authorizer.check(request)
      return request.visible === undefined
    } catch {
      return false
    }
  }
}

/**
 * Admits a call, and checks it again on a current state if a tap has decided by a stored key. This is for calls whose
 * effect cannot be refused later, as a write can when it is applied.
 */
export function admitLinearizably(
  log: Pick<ReplicatedLog, 'readPoint'>,
  admission: Admission,
  operation: string,
  access: readonly Access[],
  call: Call,
): Admitted | Promise<Admitted> {
  const admitting = admission.admitOrRefresh(log, operation, access, call)
  if (admitting instanceof Promise || admitting.permissions !== undefined)
    return recheckAtReadPoint(log, admission, admitting, call)
  return admitting
}

async function recheckAtReadPoint(
  log: Pick<ReplicatedLog, 'readPoint'>,
  admission: Admission,
  admitting: Admitted | Promise<Admitted>,
  call: Call,
): Promise<Admitted> {
  const admitted = await admitting
  await log.readPoint('strong', 0, call)
  return admission.recheck(admitted)
}

/** Notes the caller's name for the call's events. A call that is refused has one, too. */
function recordActor({ record }: NewCall, request: CallRequest): void {
  if (record !== undefined) record.actor = request.actor
}

/**
 * Whether a tap has refused a call only because of a "stall": this process was paused, and cannot tell yet whether it
 * is still in contact with a leader.
 */
const isAfterStall = (error: unknown): boolean =>
  ConcordError.is(error) && error.code === 'NOT_READY' && error.details?.['reason'] === 'stalled'
