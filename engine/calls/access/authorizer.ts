/**
 * Asks the plugins whether one request is allowed. admission.ts decides when to ask, and when to ask again.
 *
 * The functions on the hook `authorize` ("taps") refuse a request by throwing. The plugin interface also lets them fill
 * in fields of the request, even if they refuse it: `actor` is the caller's name, and `decidedBy` is the stored key on
 * which the decision was based. So each decision needs a new request, from `requestOf`.
 *
 * The plugin `auth`, for example, names one key that changes whenever any token loses a permission. Such a key is in
 * the plugin's space, a set of keys that is separate from the users' keys. The key together with its revision is the
 * call's "permissions revision". If several taps name a key each, the permissions revision has all of them.
 */
import type { Access, CallRequest } from '../../../core/api/hook-events.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Hooks } from '../../../core/hooks/hooks.ts'
import { type DecidedBy, otherKeysOf } from '../../../core/hooks/taps.ts'
import {
  type Machine,
  type PermissionsRevision,
  permissionsHold,
  pluginSpace,
  revisionIn,
} from '../../../core/machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Call } from '../options/call-options.ts'
import { deferredCheckIn } from './deferred-check.ts'
import { inheritCaller } from './on-behalf.ts'
import { MEMORY, type ReadMemory, memoryIn } from '../../node/read-memory.ts'

/**
 * These calls can be authorized even before a restarted node has replayed its log. Operators need them when the replay
 * is stuck because the node finds no leader. They reveal no keys or values.
 */
const NODE_STATUS_CALLS: ReadonlySet<string> = new Set(['status', 'members'])

/**
 * An admitted call with its permissions revision. `permissions` is undefined if no tap has set `decidedBy`, or if none of
 * these plugins has written to its space yet.
 */
export interface Admitted {
  readonly request: CallRequest
  readonly permissions: PermissionsRevision | undefined
}

interface Lookup {
  readonly decidedBy: DecidedBy
  /** The revision of the whole store at the time of the look-up. */
  readonly storeRevision: number
  readonly permissions: PermissionsRevision
}

export class Authorizer {
  readonly #hook: Hooks['authorize']
  /** Tells how far the node is with applying its log again after a restart. */
  readonly #replay: ReplicatedLog['replay']
  readonly #machine: () => Machine
  /**
   * The errors that `admit` has thrown for requests that were decided by state. The request alone would not tell: `admit`
   * may also throw the refusal of another request, that of a deferred check.
   */
  readonly #refusalsByState = new WeakSet<object>()
  /** The cache of `#permissionsNow`. One entry is enough, because most calls are decided by the same key. */
  #lastLookup: Lookup | undefined

  constructor(hook: Hooks['authorize'], machine: () => Machine, replay: ReplicatedLog['replay']) {
    this.#hook = hook
    this.#replay = replay
    this.#machine = machine
  }

  /** Runs the taps. Throws the error that refuses the request. */
  check(request: CallRequest): void {
    inheritCaller(request)
    try {
      this.#hook.call(request)
    } catch (error) {
      throw this.#isDecidedByOlderState(request) ? notReplayed() : error
    }
    if (this.#isDecidedByOlderState(request)) throw notReplayed()
  }

  /** Like `check`, but returns false instead of throwing a refusal that is based on the node's state. */
  allows(request: CallRequest): boolean {
    try {
      this.check(request)
      return true
    } catch (error) {
      if (isDecidedByState(request)) return false
      throw error
    }
  }

  /** Like `check`, but also notes by which permissions the request was allowed, so that it can be checked again. */
  admit(request: CallRequest): Admitted {
    try {
      this.check(request)
    } catch (error) {
      if (isDecidedByState(request)) this.#refusalsByState.add(error as object)
      throw error
    }
    const { decidedBy } = request
    if (decidedBy === undefined) return { request, permissions: undefined }
    // If this call is made by a plugin's operation whose own check was deferred, check that operation too. It may need
    // more permissions than this call, and the permissions revision returned here has to vouch for both.
    deferredCheckIn(request.options)?.recheck()
    const otherKeys = otherKeysOf(request)
    const permissions =
      otherKeys === undefined
        ? this.#permissionsNow(decidedBy)
        : this.#permissionsOfAll([decidedBy, ...otherKeys])
    return { request, permissions }
  }

  /** Whether this error of `admit` was based on the node's state. A more recent state may lead to another decision. */
  isRefusalByState(error: unknown): boolean {
    return this.#refusalsByState.has(error as object)
  }

  /** Whether the stored permissions that admitted a call have changed on this node since. */
  isOutdated({ request, permissions }: Admitted): boolean {
    if (permissions === undefined || request.decidedBy === undefined) return false
    if (permissions.otherKeys !== undefined) return !permissionsHold(this.#machine(), permissions)
    return this.#permissionsNow(request.decidedBy)?.revision !== permissions.revision
  }

  /** Like `#permissionsNow`, for several keys. A command names its first key by the id of a space, which must exist. */
  #permissionsOfAll(keys: readonly DecidedBy[]): PermissionsRevision | undefined {
    const machine = this.#machine()
    const first = keys.find(({ plugin }) => pluginSpace(machine, plugin) !== undefined)
    if (first === undefined) return undefined
    const otherKeys = keys
      .toSpliced(keys.indexOf(first), 1)
      .map(({ plugin, key }) => ({ plugin, key, revision: revisionIn(pluginSpace(machine, plugin), key) }))
    return { ...this.#permissionsNow(first)!, otherKeys }
  }

  /** Returns the permissions revision in this node's state, or undefined if the space has not been written to yet. */
  #permissionsNow(decidedBy: DecidedBy): PermissionsRevision | undefined {
    const machine = this.#machine()
    const last = this.#lastLookup?.decidedBy === decidedBy ? this.#lastLookup : undefined
    if (last?.storeRevision === machine.revision) return last.permissions

    const space = pluginSpace(machine, decidedBy.plugin)
    if (space === undefined) return undefined
    const { key } = decidedBy
    const revision = revisionIn(space, key)
    // Most writes leave this key alone. Reusing the object then saves an allocation.
    const permissions =
      last?.permissions.revision === revision ? last.permissions : { space: space.id, key, revision }
    this.#lastLookup = { decidedBy, storeRevision: machine.revision, permissions }
    return permissions
  }

  /**
   * Whether the decision used a state that may be older than this node's state before its restart. Such a state may
   * still have a token whose revocation the node had already applied, or may lack a new token.
   */
  #isDecidedByOlderState({ decidedBy, operation }: CallRequest): boolean {
    return decidedBy !== undefined && this.#replay?.mayBeOlder === true && !NODE_STATUS_CALLS.has(operation)
  }
}

/** Whether a tap has looked at a stored key. A more recent state may then lead to another decision. */
const isDecidedByState = (request: CallRequest): boolean => request.decidedBy !== undefined

const notReplayed = (): ConcordError =>
  new ConcordError(
    'NOT_READY',
    'this node has just started, and cannot authorize calls until it has found a leader and caught up',
  )

/** @param kind tells the taps whether they see the call for the first time, or it is running already. */
export function requestOf(
  operation: string,
  access: readonly Access[],
  call: Pick<CallRequest, 'options' | 'caller' | 'plugin' | 'isDryRun'> & Pick<Call, 'origin'>,
  kind: 'first' | 'recheck',
): CallRequest {
  const { options, isDryRun } = call
  const { caller, plugin } = call.origin ?? call
  const request: CallRequest = {
    operation,
    access,
    options,
    isDryRun,
    isRecheck: kind === 'recheck',
    caller,
    plugin,
    actor: undefined,
    credential: undefined,
    decidedBy: undefined,
    visible: undefined,
  }
  const memory = memoryIn(options) ?? memoryIn(call)
  return memory === undefined ? request : withReadMemory(request, memory)
}

/**
 * A call from another process can carry a share of the node's memory for reads, in which its values stay encoded. This
 * puts the share on the request, where `memoryIn(request)` finds it, and hides it in the options that the taps see. A tap
 * may pass those options to a read of its own, and must get decoded values from that read.
 */
function withReadMemory(request: CallRequest, memory: ReadMemory): CallRequest {
  const options = { ...request.options, [MEMORY]: undefined }
  return Object.assign(request, { options, [MEMORY]: memory })
}
