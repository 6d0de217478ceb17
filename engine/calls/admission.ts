/**
 * Decides whether a call of the store may run ("admits" it), and lets plugins rewrite the values that it writes and
 * reads. Core has no access rules of its own. It runs the functions that plugins have registered on the hooks
 * `authorize`, `write` and `read`. Such a function is called a tap. The store's reads and writes and the operations of
 * plugins come through here. Fast paths skip the taps when `hasNoWriteTaps` or `hasNoReadTaps` is set.
 *
 * The difficulty is that a tap decides by this node's state (its state machine, or "machine"), which may lag behind the
 * cluster. So an `authorize` tap names, in `decidedBy`, the key on which it based its decision. The plugin `auth` names
 * one key that changes whenever any token loses a permission. Such a key is in the plugin's space, a set of keys that
 * is separate from the users' keys. The key together with its current revision is the call's "permissions revision".
 *
 * - The state may allow too much. So a write carries its permissions revision in the header of its command. If the key had
 *   revision 7 at the admission and has 9 when the command is applied, the write is refused and authorized again. A
 *   linearizable read calls `recheck` once the state is known to be current.
 * - The state may allow too little, for example if the token was just created on another node. `admitOrRefresh` then
 *   waits for a current state, and tries again.
 *
 * `log.readPoint` is what waits until the state is current. The "actor" is the caller's name, as set by a tap. A
 * "stall" is a pause of this process, after which the node cannot tell at first whether it is still in contact with a
 * leader.
 */
import { PostponedWrites } from './write/postponed-writes.ts'
import { Writer } from '../../core/codec/bytes.ts'
import type { Call } from './call-options.ts'
import { deferredCheckIn } from './deferred-check.ts'
import { MEMORY, memoryIn } from './read-memory.ts'
import { copyArgument } from '../../core/codec/copy-argument.ts'
import { openStored } from '../../core/codec/index.ts'
import { ConcordError } from '../../core/errors.ts'
import type { PackingCompressor } from '../../core/hooks/compressor.ts'
import { type Hooks, callWrite, valuePlugins } from '../../core/hooks/hooks.ts'
import type { ReadTaps } from '../../core/hooks/read-taps.ts'
import { valueToRewrite } from './write/rewritten-value.ts'
import { TransformedWrites } from './write/transformed-writes.ts'
import { PermissionsOrder } from './write/permissions-order.ts'
import type { Access, CallRequest, Write } from '../../core/api/hook-events.ts'
import type { CallDeadline, ReplicatedLog } from '../node/replicated-log.ts'
import {
  type PermissionsRevision,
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
} from '../../core/machine/index.ts'
import type { Key } from '../../core/api/types.ts'

/** The default of `limitBytes`, equal to that of `limits.queueBytes`. */
const HELD_BYTES = 64 * 1024 * 1024

/** At most this many headers are cached, one for each actor. */
const MAX_HEADERS = 1000

/**
 * These calls can be authorized even before a restarted node has replayed its log. Operators need them when the replay
 * is stuck because the node finds no leader. They reveal no keys or values.
 */
const NODE_STATUS_CALLS: ReadonlySet<string> = new Set(['status', 'members'])

/**
 * An admitted call with its permissions revision. `permissions` is undefined if no tap has set `decidedBy`, or if the plugin's
 * space has not been written to yet.
 */
export interface Admitted {
  readonly request: CallRequest
  readonly permissions: PermissionsRevision | undefined
}

/** Lets a node refuse all callers, whatever the taps say, because its config lacks a plugin that protects the data. */
export interface NodeGate {
  /** Returns the error with which to refuse calls, by the state that the node has applied so far. */
  readonly refusal: () => Error | undefined
  /** After a start, waits until that state is recent enough, and rejects with the refusal. Later returns undefined. */
  readonly catchUp: (deadline: CallDeadline) => Promise<unknown> | undefined
  /** Like `catchUp`, but resolves if there is no leader to catch up with. For calls that work without a leader. */
  readonly tryToCatchUp: (deadline: CallDeadline) => Promise<unknown> | undefined
}

export class Admission {
  /** Undefined if the node never refuses all callers. */
  readonly gate: NodeGate | undefined
  readonly #hooks: Hooks
  readonly #machine: () => Machine
  /** Tells how far the node is with applying its log again after a restart. */
  readonly replay: ReplicatedLog['replay']
  /** The errors of refusals that were based on this node's state. A more recent state may lead to another decision. */
  readonly #stateRefusals = new WeakSet<object>()
  /** A plugin taps `authorize`. */
  readonly authorizes: boolean
  /** No plugin taps `authorize` or `write`. Known once the hooks are sealed. */
  readonly hasNoWriteTaps: boolean
  /** Keeps the order of writes that cannot be proposed at once, for example because they wait for a `write` tap. */
  readonly postponedWrites: PostponedWrites
  /** Keeps later writes from overtaking a write that has to be authorized again because its permissions have changed. */
  readonly permissionsOrder: PermissionsOrder
  /** A buffer that is reused to encode commands. */
  readonly scratch = new Writer()
  /** A plugin taps `write`. */
  readonly hasWriteHooks: boolean
  /**
   * Refuses writes, such as increments, that cannot work on a value that taps transform. Set if a plugin taps `read`.
   */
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
  /** A plugin that is not built in taps one of these three hooks. Only such a tap may use a call's signal. */
  readonly hasForeignTaps: boolean
  /** Caches the last result of `#permissionsNow`. Most calls between two changes of the store can reuse it. */
  #latest: Latest | undefined
  /** The cache of `headerOf`, by actor. All its headers have the permissions revision `#headersUnder`. */
  readonly #headers = new Map<string | undefined, Header>()
  #headersUnder: PermissionsRevision | undefined

  /**
   * @param machine returns this node's current state machine.
   * @param limitBytes bounds the memory of the writes that wait in `postponedWrites`, and separately in `permissionsOrder`.
   * @param foreign the names of the plugins that are not built in.
   */
  constructor(
    hooks: Hooks,
    machine: () => Machine,
    limitBytes = HELD_BYTES,
    replay?: ReplicatedLog['replay'],
    foreign: readonly string[] = [],
    gate?: NodeGate,
  ) {
    this.gate = gate
    this.#hooks = hooks
    this.#machine = machine
    this.replay = replay
    this.postponedWrites = new PostponedWrites(limitBytes)
    this.permissionsOrder = new PermissionsOrder(limitBytes)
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
    const tapping = [...hooks.authorize.taps.map(({ name }) => name), ...valuePlugins(hooks)]
    this.hasForeignTaps = tapping.some((name) => foreign.includes(name))
  }

  /**
   * A plugin can declare that it keeps `records` of its own under a prefix of the users' keys. Returns whether one of
   * the writes is a `touch` of a key under such a prefix that is not one of those records. The event `call.finished`
   * reports this.
   */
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
   * Like `admit`, for a read that completes synchronously and therefore needs no permissions revision. Returns false if the
   * refusal is based on this node's state. That state may be out of date, so the caller must go on to `admitOrRefresh`.
   * Any other refusal is thrown.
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
      if (!this.#stateRefusals.has(error as object) || (isEventual && !isAfterStall(error))) throw error
      const late = log.readPoint('leader', 0, call).then(() => this.#admitRefreshed(operation, access, call))
      // The caller may fail for another reason before it awaits this promise.
      late.catch(() => undefined)
      return late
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
      return this.#authorize(requestOf(operation, access, call, true))
    }
  }

  /**
   * Authorizes a call again if the key that decided it has changed on this node since. This is for a call that has
   * waited, for example for a current state. Throws if the call is refused now.
   */
  recheck(admitted: Admitted): Admitted {
    const { request, permissions } = admitted
    this.checkGate()
    if (
      permissions === undefined ||
      this.#permissionsNow(request.decidedBy!)?.revision === permissions.revision
    )
      return admitted
    return this.reauthorize(request)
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
    return this.#authorize(requestOf(request.operation, request.access, request, true))
  }

  /**
   * Finds out who the caller of a running call is, by authorizing a request that needs no permission. Returns undefined
   * if even that is refused.
   */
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

  /**
   * Whether the decision used a state that may be older than this node's state before its restart. Such a state may
   * still have a token whose revocation the node had already applied, or may lack a new token.
   */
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
    if (decidedBy === undefined) return { request, permissions: undefined }
    // If this call is made by a plugin's operation whose own check was deferred, check that operation too. It may need
    // more permissions than this call, and the permissions revision returned here has to vouch for both.
    deferredCheckIn(request.options)?.recheck()
    return { request, permissions: this.#permissionsNow(decidedBy) }
  }

  /** The current permissions revision for a key of a plugin's space; undefined if the space has not been written to yet. */
  #permissionsNow(decidedBy: DecidedBy): PermissionsRevision | undefined {
    const machine = this.#machine()
    const latest = this.#latest
    if (latest?.decidedBy === decidedBy && latest.storeRevision === machine.revision)
      return latest.permissions
    const space = pluginSpace(machine, decidedBy.plugin)
    if (space === undefined) return undefined
    const { key } = decidedBy
    const revision = revisionOf(space, key)
    const isSame = latest?.decidedBy === decidedBy && latest.permissions.revision === revision
    const permissions = isSame ? latest.permissions : { space: space.id, key, revision }
    this.#latest = { decidedBy, storeRevision: machine.revision, permissions }
    return permissions
  }

  /**
   * Returns the header for a command that has no request id, trace or guard. The writes of an actor share one header
   * object for as long as the permissions revision stays the same.
   */
  headerOf(actor: string | undefined, permissions: PermissionsRevision): Header {
    if (this.#headersUnder !== permissions) this.#headers.clear()
    this.#headersUnder = permissions
    const cachedHeader = this.#headers.get(actor)
    if (cachedHeader !== undefined) return cachedHeader
    if (this.#headers.size >= MAX_HEADERS) this.#headers.clear()
    const header = sharedHeader({ space: USERS, actor, permissions })
    this.#headers.set(actor, header)
    return header
  }

  /** Returns the trace context to store with a write in the log. A `trace` tap can override the call's own context. */
  traceOf(operation: string, call: Call): string | undefined {
    const { options, record } = call
    const { caller } = call.origin ?? call
    const hookTrace = this.#traces
      ? this.#hooks.trace.call({ call: record?.call, operation, options, caller })
      : undefined
    return hookTrace ?? record?.trace
  }

  /** Returns the compressor for the values of a write, or undefined if they are not to be compressed. */
  compressorOf({ options }: Call): PackingCompressor | undefined {
    return this.compresses ? this.#hooks.compress.call(options) : undefined
  }

  /**
   * Whether these writes must pass through `runWriteHooks`. Even without a `write` tap, an increment must do so if a
   * `read` tap concerns its key. The increment may have to be refused, because it would work on the stored value and
   * not on the value that callers read.
   */
  needsWriteHooks(writes: readonly Write[]): boolean {
    if (this.hasWriteHooks) return true
    return this.hasReadHooks && writes.some(({ op, key }) => op === 'increment' && this.hasReadHookFor(key))
  }

  /** Passes writes through the `write` taps, keeping their order. Returns a promise only if a tap is asynchronous. */
  runWriteHooks(
    request: CallRequest,
    writes: readonly Write[],
  ): readonly Write[] | Promise<readonly Write[]> {
    const writeRequest = { ...request, writes }
    const rewritten = this.#transformed?.callWrite(writeRequest) ?? callWrite(this.#hooks, writeRequest)
    return rewritten instanceof Promise ? rewritten.then((late) => late.writes) : rewritten.writes
  }

  /**
   * Turns a stored value back into the value that must be written to store it again. That can differ from what a caller
   * reads, because a `read` tap may mask a part. See `OperationCall.beforeWriteHooks`.
   */
  async beforeWriteHooks(
    {
      key,
      revision,
      value = this.#storedAt(key, revision),
    }: Pick<RecordView, 'key' | 'revision'> & { readonly value?: unknown },
    request: CallRequest,
  ): Promise<unknown> {
    if (value === undefined || !this.hasReadHookFor(key)) return value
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
  hasReadHookFor(key: Key): boolean {
    return this.hasReadHooks && this.readTaps.concernsKey(key)
  }

  /** Decodes the value of a record, and passes it through the `read` taps. */
  runReadHooks(record: Pick<RecordView, 'key' | 'revision' | 'value'>, request: CallRequest): unknown {
    const value = openStored(record.value)
    return this.afterReadHooks(value, record, request)
  }

  /** Passes a decoded value through the `read` taps. */
  afterReadHooks(
    value: unknown,
    { key, revision }: Pick<RecordView, 'key' | 'revision'>,
    request: CallRequest,
  ): unknown {
    if (!this.hasReadHookFor(key)) return value
    return this.readTaps.call(value, { ...request, key, revision })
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
  return !(admitting instanceof Promise) && admitting.permissions === undefined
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
  readonly permissions: PermissionsRevision
}

function requestOf(
  operation: string,
  access: readonly Access[],
  call: Pick<CallRequest, 'options' | 'caller' | 'plugin' | 'isDryRun'> & Pick<Call, 'origin'>,
  isRecheck = false,
): CallRequest {
  const { options, isDryRun } = call
  const { caller, plugin } = call.origin ?? call
  const request: CallRequest = {
    operation,
    access,
    options,
    isDryRun,
    isRecheck,
    caller,
    plugin,
    actor: undefined,
    credential: undefined,
    decidedBy: undefined,
    visible: undefined,
  }
  const memory = memoryIn(options) ?? memoryIn(call)
  if (memory === undefined) return request
  // A call from another process can carry a share of the node's memory for reads, in which its values stay encoded.
  // Move that share from the options to the request. A hook may pass the options to a read of its own, and must get
  // decoded values from that read.
  return Object.assign(request, { options: { ...options, [MEMORY]: undefined }, [MEMORY]: memory })
}

function revisionOf(space: Keyspace, key: Key): number {
  const slot = find(space, key)
  return slot === -1 ? 0 : revisionAt(space, slot)
}
