/**
 * Admits calls: runs the taps of plugins that authorize calls, and that rewrite the values of writes and reads.
 * The fast paths skip it when `hasNoWriteTaps` or `hasNoReadTaps` is set.
 */
import { PostponedWrites } from './write/postponed-writes.ts'
import { Writer } from '../codec/bytes.ts'
import type { Call } from './call-options.ts'
import { deferredCheckIn } from './deferred-check.ts'
import { MEMORY, memoryIn } from './read-memory.ts'
import { copyArgument } from '../codec/copy-argument.ts'
import { openStored } from '../codec/index.ts'
import { ConcordError } from '../errors.ts'
import type { PackingCompressor } from '../hooks/compressor.ts'
import { type Hooks, callWrite } from '../hooks/hooks.ts'
import type { ReadTaps } from '../hooks/read-taps.ts'
import { valueToRewrite } from './write/rewritten-value.ts'
import { TransformedWrites } from './write/transformed-writes.ts'
import { RightsOrder } from './write/rights-order.ts'
import type { Access, CallRequest, Write } from '../api/hook-events.ts'
import type { ReplicatedLog } from '../node/replicated-log.ts'
import {
  type RightsRevision,
  type Header,
  type Keyspace,
  type Machine,
  type RecordView,
  USERS,
  find,
  openAt,
  pluginSpace,
  revisionAt,
  sharedHeader,
} from '../machine/index.ts'
import type { Key } from '../api/types.ts'

/** The default of `limitBytes`, equal to that of `limits.queueBytes`. */
const HELD_BYTES = 64 * 1024 * 1024

/** At most this many headers are cached, one for each actor. */
const MAX_HEADERS = 1000

/** Operators need these calls on a node that cannot replay its log, because it finds no leader. They reveal no keys or values. */
const NODE_STATUS_CALLS: ReadonlySet<string> = new Set(['status', 'members'])

/** An admitted call, and the rights revision that admitted it, for the command that results. */
export interface Admitted {
  readonly request: CallRequest
  readonly rights: RightsRevision | undefined
}

export class Admission {
  readonly #hooks: Hooks
  readonly #machine: () => Machine
  /** See `ReplicatedLog.replay`. */
  readonly replay: ReplicatedLog['replay']
  /** Refusals that are based on the applied state: a more recent state may lead to another decision. */
  readonly #stateRefusals = new WeakSet<object>()
  /** A plugin taps `authorize`. */
  readonly authorizes: boolean
  /** No plugin taps `authorize` or `write`. Known once the hooks are sealed. */
  readonly hasNoWriteTaps: boolean
  /** The order of writes that are not ready yet. */
  readonly postponedWrites: PostponedWrites
  /** The order of writes that were admitted by rights that may change. */
  readonly rightsOrder: RightsOrder
  /** Reused to encode commands without a header. */
  readonly scratch = new Writer()
  /** A plugin taps `write`. */
  readonly hasWriteHooks: boolean
  /** Undefined unless a plugin taps `read`. */
  readonly #transformed: TransformedWrites | undefined
  /** A plugin taps `trace`. */
  readonly #traces: boolean
  /** A plugin taps `compress`. */
  readonly compresses: boolean
  /** A plugin taps `read`. */
  readonly hasReadHooks: boolean
  /** Says which keys the `read` taps concern. */
  readonly readTaps: ReadTaps
  /** No plugin taps `authorize` or `read`. */
  readonly hasNoReadTaps: boolean
  /** No plugin taps `authorize`, `write` or `read`. */
  readonly hasNoTaps: boolean
  /** The latest rights revision, and the revision of the store for which it was made: most calls between two changes share it. */
  #latest: Latest | undefined
  /** Headers by actor, for one rights revision. */
  readonly #headers = new Map<string | undefined, Header>()
  #headersUnder: RightsRevision | undefined

  /**
   * @param machine this node's applied state, as it is now.
   * @param limitBytes bound of the memory of writes that wait here, and, separately, of those that wait for their turn.
   */
  constructor(
    hooks: Hooks,
    machine: () => Machine,
    limitBytes = HELD_BYTES,
    replay?: ReplicatedLog['replay'],
  ) {
    this.#hooks = hooks
    this.#machine = machine
    this.replay = replay
    this.postponedWrites = new PostponedWrites(limitBytes)
    this.rightsOrder = new RightsOrder(limitBytes)
    this.authorizes = hooks.authorize.isUsed()
    this.hasNoWriteTaps = !hooks.authorize.isUsed() && !hooks.write.isUsed()
    this.hasWriteHooks = hooks.write.isUsed()
    this.#traces = hooks.trace.isUsed()
    this.compresses = hooks.compress.isUsed()
    this.hasReadHooks = hooks.read.isUsed()
    this.readTaps = hooks.read
    if (this.hasReadHooks) this.#transformed = new TransformedWrites(hooks, machine)
    this.hasNoReadTaps = !hooks.authorize.isUsed() && !hooks.read.isUsed()
    this.hasNoTaps = this.hasNoWriteTaps && this.hasNoReadTaps
  }

  /** See `touchesNonRecord` of `call.finished`. */
  touchesNonRecord(writes: readonly Write[]): boolean {
    return writes.some(this.#hooks.records.touchesNonRecord)
  }

  /** Authorizes a call. Throws the error that refuses it. */
  admit(
    operation: string,
    access: readonly Access[],
    call: Pick<Call, 'options' | 'caller' | 'isDryRun' | 'record'>,
  ): Admitted {
    const request = requestOf(operation, access, call)
    if (call.record === undefined) return this.#authorize(request)
    try {
      return this.#authorize(request)
    } finally {
      call.record.actor = request.actor // of a call that is refused, too
    }
  }

  /**
   * Like `admit`, for a read that completes within this tick and therefore needs no rights revision. False: this node's state refuses
   * it, and `admitOrRefresh` has to check whether that state is current.
   */
  admitsNow(
    operation: string,
    access: Access,
    call: Pick<Call, 'options' | 'caller' | 'isDryRun' | 'record'>,
  ): boolean {
    const request = requestOf(operation, [access], call)
    try {
      this.#runAuthorizeTaps(request)
      return true
    } catch (error) {
      if (request.decidedBy === undefined) throw error
      return false
    } finally {
      if (call.record !== undefined) call.record.actor = request.actor
    }
  }

  /**
   * Like `admit`, but if this node's state refuses the call, it is authorized again on a current one: a token may just have
   * been created on another node. For calls whose result waits for such a state anyway.
   *
   * @param isEventual the call does not: it waits only if a stall of this process is all that refuses it.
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
      if (!this.#stateRefusals.has(error as object) || (isEventual && !isAfterStall(error))) throw error
      const late = log.readPoint('leader', 0, call).then(() => this.#admitRefreshed(operation, access, call))
      // The caller may fail for another reason before it awaits this promise.
      late.catch(() => undefined)
      return late
    }
  }

  /** The state is at least as new as the call, so a further stall does not matter. */
  #admitRefreshed(operation: string, access: readonly Access[], call: Call): Admitted {
    try {
      return this.admit(operation, access, call)
    } catch (error) {
      if (!isAfterStall(error)) throw error
      return this.#authorize(requestOf(operation, access, call, true))
    }
  }

  /**
   * Authorizes a call again if its rights revision has changed on this node since: for a call that has waited for the
   * moment at which the answer is decided. Throws if it is refused now.
   */
  recheck(admitted: Admitted): Admitted {
    const { request, rights } = admitted
    if (rights === undefined || this.#rightsNow(request.decidedBy!)?.revision === rights.revision)
      return admitted
    return this.reauthorize(request)
  }

  /** Authorizes an admitted call again, as if it were new. Throws if it is refused now. */
  reauthorize(
    request: Pick<CallRequest, 'operation' | 'access' | 'options' | 'caller' | 'isDryRun'>,
  ): Admitted {
    return this.#authorize(requestOf(request.operation, request.access, request, true))
  }

  /** Authorizes the caller of a running call without any permission; undefined if even that is refused. */
  identify(operation: string, call: Pick<Call, 'options' | 'caller'>): Admitted | undefined {
    try {
      return this.#authorize(requestOf(operation, [], call, true))
    } catch {
      return undefined
    }
  }

  /** Whether the caller of a running call may read this key, or all keys with this prefix, by this node's state. */
  mayRead(call: Pick<Call | CallRequest, 'options' | 'caller'>, keys: Omit<Access, 'permission'>): boolean {
    if (!this.authorizes) return true
    const operation = keys.key === undefined ? 'entries' : 'get'
    const request = requestOf(operation, [{ permission: 'read', ...keys }], call, true)
    try {
      this.#runAuthorizeTaps(request)
      return request.visible === undefined
    } catch {
      return false
    }
  }

  /** Calls the `authorize` taps. Throws the error that refuses the call. */
  #runAuthorizeTaps(request: CallRequest): void {
    try {
      this.#hooks.authorize.call(request)
    } catch (error) {
      if (!this.#isDecidedByOlderState(request)) throw error
    }
    if (this.#isDecidedByOlderState(request)) throw notReplayed()
  }

  /** The state may still have a token whose revocation this node had applied before it stopped, or lack a new one. */
  #isDecidedByOlderState({ decidedBy, operation }: CallRequest): boolean {
    return decidedBy !== undefined && this.replay?.mayBeOlder === true && !NODE_STATUS_CALLS.has(operation)
  }

  #authorize(request: CallRequest): Admitted {
    try {
      this.#runAuthorizeTaps(request)
    } catch (error) {
      if (request.decidedBy !== undefined) this.#stateRefusals.add(error as object)
      throw error
    }
    const { decidedBy } = request
    if (decidedBy === undefined) return { request, rights: undefined }
    // Check the operation too: it may need more permissions than its step, and the step's rights revision stands for both.
    deferredCheckIn(request.options)?.recheck()
    return { request, rights: this.#rightsNow(decidedBy) }
  }

  /** The current rights revision for a key of a plugin's space; undefined if the space has not been written to yet. */
  #rightsNow(decidedBy: DecidedBy): RightsRevision | undefined {
    const machine = this.#machine()
    const latest = this.#latest
    if (latest?.decidedBy === decidedBy && latest.storeRevision === machine.revision) return latest.rights
    const space = pluginSpace(machine, decidedBy.plugin)
    if (space === undefined) return undefined
    const { key } = decidedBy
    const revision = revisionOf(space, key)
    const isSame = latest?.decidedBy === decidedBy && latest.rights.revision === revision
    const rights = isSame ? latest.rights : { space: space.id, key, revision }
    this.#latest = { decidedBy, storeRevision: machine.revision, rights }
    return rights
  }

  /**
   * The header of a command without request id and trace: one object for all writes of an actor between two changes
   * of rights.
   */
  headerOf(actor: string | undefined, rights: RightsRevision): Header {
    if (this.#headersUnder !== rights) this.#headers.clear()
    this.#headersUnder = rights
    const known = this.#headers.get(actor)
    if (known !== undefined) return known
    if (this.#headers.size >= MAX_HEADERS) this.#headers.clear()
    const header = sharedHeader({ space: USERS, actor, rights })
    this.#headers.set(actor, header)
    return header
  }

  /** The trace that is stored with a write in the log: that of its call, unless a plugin returns another one. */
  traceOf(operation: string, { caller, options, record }: Call): string | undefined {
    const given = this.#traces
      ? this.#hooks.trace.call({ call: record?.call, operation, options, caller })
      : undefined
    return given ?? record?.trace
  }

  /** How the values of a write are compressed; undefined: they are not. */
  compressorOf({ options }: Call): PackingCompressor | undefined {
    return this.compresses ? this.#hooks.compress.call(options) : undefined
  }

  /** Whether `runWriteHooks` has to see these writes. A `read` tap alone can rule an increment out. */
  needsWriteHooks(writes: readonly Write[]): boolean {
    if (this.hasWriteHooks) return true
    return this.hasReadHooks && writes.some(({ op, key }) => op === 'increment' && this.tapsKey(key))
  }

  /** The writes after the taps of plugins, in the same order; a promise only if a tap is asynchronous. */
  runWriteHooks(
    request: CallRequest,
    writes: readonly Write[],
  ): readonly Write[] | Promise<readonly Write[]> {
    const given = { ...request, writes }
    const rewritten = this.#transformed?.callWrite(given) ?? callWrite(this.#hooks, given)
    return rewritten instanceof Promise ? rewritten.then((late) => late.writes) : rewritten.writes
  }

  /** See `OperationCall.beforeWriteHooks`. */
  async beforeWriteHooks(
    {
      key,
      revision,
      value = this.#storedAt(key, revision),
    }: Pick<RecordView, 'key' | 'revision'> & { readonly value?: unknown },
    request: CallRequest,
  ): Promise<unknown> {
    if (value === undefined || !this.tapsKey(key)) return value
    // A tap may change its argument.
    const seen = this.afterReadHooks(copyArgument(value), { key, revision }, request)
    return valueToRewrite(this.#hooks, { key, revision, value }, seen, request)
  }

  #storedAt(key: Key, revision: number): unknown {
    const { users } = this.#machine()
    const slot = find(users, key)
    return slot !== -1 && revisionAt(users, slot) === revision ? openAt(users, slot) : undefined
  }

  /** Whether a `read` tap concerns this key. */
  tapsKey(key: Key): boolean {
    return this.hasReadHooks && this.readTaps.concernsKey(key)
  }

  /** The value of a record, after the `read` taps. */
  runReadHooks(record: Pick<RecordView, 'key' | 'revision' | 'value'>, request: CallRequest): unknown {
    const value = openStored(record.value)
    return this.afterReadHooks(value, record, request)
  }

  /** The same for a value that has been decoded. */
  afterReadHooks(
    value: unknown,
    { key, revision }: Pick<RecordView, 'key' | 'revision'>,
    request: CallRequest,
  ): unknown {
    if (!this.tapsKey(key)) return value
    return this.readTaps.call(value, { ...request, key, revision })
  }
}

/** Checks a call against a linearizable read of the permissions: for calls that cannot be refused when they are applied. */
export function admitLinearizably(
  log: Pick<ReplicatedLog, 'readPoint'>,
  admission: Admission,
  operation: string,
  access: readonly Access[],
  call: Call,
): Admitted | Promise<Admitted> {
  const admitting = admission.admitOrRefresh(log, operation, access, call)
  return !(admitting instanceof Promise) && admitting.rights === undefined
    ? admitting
    : recheckAtReadPoint(log, admission, admitting, call)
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

/** Whether a tap has refused a call only because this process has stalled, and has yet to hear from its leader. */
const isAfterStall = (error: unknown): boolean =>
  ConcordError.is(error) && error.code === 'NOT_READY' && error.details?.['reason'] === 'stalled'

const notReplayed = (): ConcordError =>
  new ConcordError(
    'NOT_READY',
    'this node has restarted, and cannot authorize calls until it has found a leader and applied its log again',
  )

type DecidedBy = NonNullable<CallRequest['decidedBy']>

interface Latest {
  readonly decidedBy: DecidedBy
  readonly storeRevision: number
  readonly rights: RightsRevision
}

function requestOf(
  operation: string,
  access: readonly Access[],
  call: Pick<Call | CallRequest, 'options' | 'caller' | 'isDryRun'>,
  isRecheck = false,
): CallRequest {
  const { options, caller, isDryRun } = call
  const request: CallRequest = {
    operation,
    access,
    options,
    isDryRun,
    isRecheck,
    caller,
    actor: undefined,
    credential: undefined,
    decidedBy: undefined,
    visible: undefined,
  }
  const memory = memoryIn(options) ?? memoryIn(call)
  if (memory === undefined) return request
  // Beside the options: a hook may pass those to a read of its own, and must get decoded values from it.
  return Object.assign(request, { options: { ...options, [MEMORY]: undefined }, [MEMORY]: memory })
}

function revisionOf(space: Keyspace, key: Key): number {
  const slot = find(space, key)
  return slot === -1 ? 0 : revisionAt(space, slot)
}
