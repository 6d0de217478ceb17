/**
 * `Kv` is the store (the `db` object) of a node that runs in this process. It serves the application, plugins and
 * connected clients. It checks a call's options, starts the call in the right order, and reports its start and end to
 * event listeners and tracing. Most calls are declared in key-operations.ts and cluster-operations.ts.
 *
 * A node has many `Kv` objects over the same log: for the application, for plugins, for each client, and for each
 * result of `with`. When an operation of a plugin runs (a function that the plugin adds to `db`), it gets a "scoped"
 * store. The calls that it makes through that store are its "steps".
 *
 * Most calls take the general path, which begins at `INVOKE`. `put`, `get` and `getEntry` also have a fast path, which
 * does the same work without an extra promise. If call events have listeners, the fast path also creates a
 * `ReportedCall`. A traced call always takes the general path.
 *
 *   admission   Runs the hook functions ("taps") of plugins that authorize a call, or rewrite its values.
 *   order       Makes the writes of one caller take effect in the order of its calls, even if it does not await them.
 *   backend     The parts of the node that reads and writes use, such as the log and the clock.
 *   machine     The state machine, which holds this node's copy of the data. A slot is a key's position in it.
 *   actor       The name of whoever makes a call, as an `authorize` hook has determined it.
 */
import type { Access, Caller } from '../../core/api/hook-events.ts'
import type { LocalReads, StoreDefaults } from '../api/store.ts'
import type {
  CallOptions,
  Consistency,
  Entries,
  EntriesOptions,
  Entry,
  Key,
  PutOptions,
  PutResult,
  ReadOptions,
  Value,
} from '../../core/api/types.ts'
import { nameKeyIn } from '../../core/base/arguments.ts'
import { IS_FIRST_IN_ORDER } from '../private-interfaces/first-in-order.ts'
import { copyOptions } from '../../core/codec/copy-argument.ts'
import { checkKey } from '../../core/codec/index.ts'
import type { ConcordError } from '../../core/errors.ts'
import { openAt, recordAt } from '../../core/machine/index.ts'
import type { ReplicatedLog } from '../node/replicated-log.ts'
import { type Observer, observe } from '../node/waiters.ts'
import type { CoreEvent } from '../../core/telemetry.ts'
import type { FollowedCall } from '../../core/tracing.ts'
import { type Admission, type Admitted, admitLinearizably } from './admission.ts'
import { type BegunCall, type CallEvents, type CalledVerb, callRecord } from './call-events.ts'
import {
  type Call,
  type CallOrigin,
  type CallRules,
  NO_DEFAULTS,
  OPTIONS,
  type ReportedStart,
  checkCall,
  mergeOptions,
} from './call-options.ts'
import { checkDefaults } from './store-defaults.ts'
import { wantsEntries } from './entry-reads.ts'
import { get, getEntry, put } from './key-operations.ts'
import type { Backend, StoreOperation } from './operation.ts'
import type { CalledStore, MethodCalls, PluginCalls } from './plugin-calls.ts'
import { ABSENT, entryAt, readAccess, slotFor, slotNow } from './read.ts'
import { localReads } from './local-reads.ts'
import { readEntries } from './read-range.ts'
import { memoryIn } from './read-memory.ts'
import { type CalledOn, ReportedCall, isInvalidCall } from './reported-call.ts'
import { KeyScan } from './scan/key-scan.ts'
import { ViewEntries, type ViewRevision, noteRevision } from './scan/view-revision.ts'
import { type PluginMethod, StoreMethods } from './store-methods.ts'
import type { KeyLocks } from './txn/key-locks.ts'
import { linearizable } from './txn/txn.ts'
import { BufferRules } from './write/buffer-rules.ts'
import type { CallOrder } from './order/call-order.ts'
import { OperationStep } from './order/operation-step.ts'
import { type CallScope, runInOrder } from './order/store-calls.ts'
import type { Steps, WriteStep } from './order/steps.ts'
import { UnappliedWrites } from './order/unapplied-writes.ts'
import type { UnfinishedCalls } from './unfinished-calls.ts'
import type { HoldAnswer } from './write/held-answers.ts'
import { put as runPut } from './write/write.ts'
import { callerKeyOf } from './caller-key.ts'
import {
  AUTHORIZE_CALL,
  BEGIN_OTHER,
  CALLER_KEY,
  FOR_ANOTHER_CALLER,
  INVOKE,
  INVOKE_METHOD,
  INVOKE_PLUGIN,
  IS_BUILTIN_METHOD,
  KEY_LOCKS,
  READ_HOOKS,
  WITH_ORIGIN,
} from './internal.ts'
import type { ReadHooks } from './read-hooks-of.ts'

const ENTRIES = { name: 'entries', effect: 'read' } as const

/** What a store needs from its node. All stores that are derived from one store share its parts. */
export interface KvParts extends Omit<Backend, 'buffers' | 'lane'> {
  readonly rules: CallRules
  readonly events: CallEvents
  /** Runs the operations of this node's plugins. */
  readonly operations: PluginCalls
  /** Runs the plugins' `methods`, which execute in the caller's process. By default there are none. */
  readonly methods?: MethodCalls | undefined
  /**
   * Returns the error with which to refuse a new call, for example because the node is closing. Returns undefined while
   * calls are accepted. Calls that are already in progress are still finished.
   */
  readonly refusal: () => Error | undefined
  /** Replaces `refusal` for the steps of an operation in progress, so that the operation can finish. */
  readonly stepRefusal?: (() => Error | undefined) | undefined
  /** Returns a further error that refuses only the reads of `local`, which are synchronous and cannot wait. */
  readonly localRefusal?: (() => Error | undefined) | undefined
  /** Delays the result of a call that may write, until plugins have finished work that must come first. */
  readonly hold?: HoldAnswer | undefined
  /**
   * Counts the calls in progress that a closing node must wait for before it drains its log, such as operations and
   * postponed writes. Without it, the node does not wait.
   */
  readonly unfinished?: UnfinishedCalls | undefined
}

/** The extra state of a scoped store, which serves one call of a plugin's operation. */
interface Scope {
  /** Called when something was written by the store, or may have been. */
  readonly onChange: () => void
  /** The name of the operation. */
  readonly within: string
  /** Keeps the operation's writes in order with the other calls of its caller. */
  readonly steps: Steps | undefined
}

function backendOf(
  { log, clock, admission, monitor, iterators, keyLocks, status, leave }: KvParts,
  lane: object | undefined,
): Backend {
  return {
    log,
    clock,
    admission,
    monitor,
    iterators,
    keyLocks,
    status,
    leave,
    lane,
    buffers: new BufferRules(log),
  }
}

export class Kv extends StoreMethods {
  readonly #parts: KvParts
  readonly #log: ReplicatedLog
  readonly #admission: Admission
  readonly #events: CallEvents
  readonly #scope: Scope | undefined
  readonly #onChange: Scope['onChange'] | undefined
  readonly #order: CallOrder | undefined
  readonly #unapplied: UnappliedWrites
  readonly #backend: Backend
  readonly #defaults: StoreDefaults
  readonly #consistency: Consistency
  /** Stands in for the `Call` object when a read without options is authorized, so that the fast path creates none. */
  readonly #plainCall: Pick<Call, 'options' | 'caller' | 'origin' | 'record'>
  #local: LocalReads | undefined
  #called: CalledStore | undefined
  #calledOn: CalledOn | undefined

  /**
   * @param order keeps the writes of this store's caller in order. A scoped store uses `scope.steps` instead. Without
   *   either, a write does not wait for earlier operations of plugins.
   * @param backend the backend of another store over the same parts. It is reused because an application may call
   *   `with` for each request that it serves.
   */
  constructor(
    parts: KvParts,
    order?: CallOrder,
    defaults = NO_DEFAULTS,
    backend = backendOf(parts, order),
    scope?: Scope,
    unapplied = order?.unapplied ?? new UnappliedWrites(parts.clock),
  ) {
    super()
    this.#order = order
    this.#unapplied = unapplied
    this.#parts = parts
    this.#log = parts.log
    this.#admission = parts.admission
    this.#events = parts.events
    this.#scope = scope
    this.#onChange = scope?.onChange
    this.#backend = backend
    this.#defaults = defaults
    this.#consistency = defaults.consistency ?? parts.rules.consistency
    this.#plainCall = {
      options: defaults as Call['options'],
      caller: this.#caller,
      origin: parts.rules.origin,
      record: undefined,
    }
  }

  /** The node's locks on keys. The server takes them for transactions whose functions run in a client. */
  get [KEY_LOCKS](): KeyLocks {
    return this.#parts.keyLocks
  }

  /** False if this is a scoped store whose writes would still have to wait for earlier calls. */
  get [IS_FIRST_IN_ORDER](): boolean {
    return this.#scope?.steps?.mayWrite !== false
  }

  get local(): LocalReads {
    this.#local ??= localReads(
      this.#backend,
      () => {
        const call = this.#check(undefined, OPTIONS.read)
        const refusal = this.#parts.localRefusal?.()
        if (refusal !== undefined) throw refusal
        return call
      },
      () => (this.#parts.refusal() ?? this.#parts.localRefusal?.()) !== undefined,
    )
    return this.#local
  }

  override with(defaults: StoreDefaults): Kv {
    // Frozen, because plugins may cache what they derive from it.
    const merged = Object.freeze(checkDefaults(this.#parts.rules, this.#defaults, defaults))
    return new Kv(this.#parts, this.#order, merged, this.#backend, this.#scope, this.#unapplied)
  }

  /**
   * Returns a store with the same defaults for another caller, such as a new client. Its writes do not wait for the
   * calls of this store. If `isOrdered` and this store has an order, the new store gets one of its own. Otherwise its
   * writes wait for no operation.
   */
  [FOR_ANOTHER_CALLER](isOrdered: boolean): Kv {
    const order = isOrdered ? this.#order?.another() : undefined
    return new Kv(this.#parts, order, this.#defaults, { ...this.#backend, lane: order })
  }

  /** Returns a store that differs from this one only in what hooks are told about the maker of its calls. */
  [WITH_ORIGIN](origin: CallOrigin): Kv {
    const parts = { ...this.#parts, rules: { ...this.#parts.rules, origin } }
    return new Kv(parts, this.#order, this.#defaults, this.#backend)
  }

  /**
   * Checks whether the caller may do something other than a store call, such as run a command or use an HTTP route. The
   * check uses up-to-date (linearizable) permissions, so that a revoked token is refused.
   *
   * @param isStep the check is part of an operation in progress, so a closing node does not refuse it.
   */
  async [AUTHORIZE_CALL](
    operation: string,
    access: readonly Access[],
    options?: CallOptions,
    isStep = false,
  ): Promise<Admitted & { readonly whileAuthorized: <T>(source: AsyncIterable<T>) => AsyncIterable<T> }> {
    // Only refusals are reported here: an admitted operation reports itself.
    const record = callRecord({ name: operation, effect: 'cluster' }, this.#caller)
    try {
      const call = this.#check(options, OPTIONS.call, { record }, isStep)
      const admitted = await admitLinearizably(this.#log, this.#admission, operation, access, call)
      const store = (this.#called ??= this.#asCalled())
      const { operations } = this.#parts
      return { ...admitted, whileAuthorized: (source) => operations.whileAuthorized(source, admitted, store) }
    } catch (error) {
      if (this.#events.isWanted()) this.#events.begin(record).ended({ error })
      throw error
    }
  }

  /**
   * Reports the start of an action that is not a store call, such as a command. The caller reports the end through the
   * returned object. Returns undefined if there is nothing to admit, the action is not traced, and nobody listens.
   *
   * With `toAdmit`, it throws if an `authorize` hook refuses the action. The hooks see a call of a plugin that demands
   * no permission, so the action needs no token, but a policy such as the audit log's `failClosed` applies.
   */
  [BEGIN_OTHER]({ actor, target, toAdmit, ...called }: CalledVerb): BegunCall | undefined {
    const span = this.#events.startSpan(called.name, this.#caller, undefined)
    if (toAdmit === undefined && span === undefined && !this.#events.isWanted()) return undefined
    const record = callRecord(called, this.#caller)
    record.actor = actor
    record.target = target
    const begun = this.#events.begin(record, span)
    try {
      if (toAdmit !== undefined)
        this.#admission.admit(called.name, [], { ...toAdmit, options: {}, caller: 'plugin' })
    } catch (error) {
      begun.ended({ error })
      throw error
    }
    return called.effect === 'read' ? begun : { ...begun, hold: this.#parts.hold }
  }

  // ------------------------------------------------------------------------------------ the fast paths

  override put(key: Key, value: Value, options?: PutOptions): Promise<PutResult> {
    const span = this.#startSpan('put')
    const mayWait = this.#order?.mustWait === true || this.#admission.hasWriteHooks
    if (span !== undefined || this.#onChange !== undefined || mayWait)
      return this.#call(span, put, key, value, options) as never
    const report = this.#startReport(put, this.#events.put, key, options)
    const direct = this.#unapplied.beginDirect(typeof key === 'string' ? key : [])
    if (report !== undefined) report.next = direct
    const observer = report ?? direct
    let result: Promise<PutResult>
    try {
      result = runPut(this.#backend, this.#checkReported(put, options, report), key, value, observer)
      if (!this.#admission.postponedWrites.isIdle) result = this.#unfinished?.write(result) ?? result
    } catch (error) {
      result = rejectCall(error, key, observer)
    }
    return this.#parts.hold === undefined ? result : this.#parts.hold(result)
  }

  override get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined> {
    return this.#read(get, this.#events.get, key, options) as Promise<T | undefined>
  }

  override getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined> {
    return this.#read(getEntry, this.#events.getEntry, key, options) as Promise<Entry<T> | undefined>
  }

  /**
   * The fast path of `get` and `getEntry`. It answers at once if it can, and otherwise calls the operation's `run`. It
   * leaves two cases to the general path: a traced call, and a step whose keys must be compared with the keys that its
   * operation has declared.
   */
  #read(
    operation: StoreOperation,
    event: CoreEvent<object>,
    key: Key,
    options: ReadOptions | undefined,
  ): Promise<unknown> {
    const span = this.#startSpan(operation.name)
    if (span !== undefined || this.#scope?.steps?.isChecked === true)
      return this.#call(span, operation, key, options)
    const report = this.#startReport(operation, event, key, options)
    try {
      const checkedCall =
        options === undefined && report === undefined ? undefined : this.#check(options, OPTIONS.read, report)
      report?.checked(checkedCall!)
      const slot = this.#slotNow(checkKey(key), checkedCall)
      if (slot !== undefined && this.#admitsNow(operation, key, checkedCall)) {
        const answer = slot === -1 ? undefined : this.#answerAt(operation, slot, checkedCall)
        if (checkedCall !== undefined) noteRevision(checkedCall.options, this.#log.machine.revision)
        report?.done(answer)
        report?.flush()
        return slot === -1 ? ABSENT : Promise.resolve(answer)
      }
      const call = checkedCall ?? this.#check(undefined, OPTIONS.read)
      const answer = operation.run(this.#backend, call, key as never, undefined as never) as Promise<unknown>
      return observe(answer, report)
    } catch (error) {
      return rejectCall(error, key, report)
    }
  }

  /** Builds the result of a read from the key's slot: the value for a plain `get`, and otherwise the whole entry. */
  #answerAt(operation: StoreOperation, slot: number, call: Call | undefined): unknown {
    const isValue = operation === get && (call === undefined || !wantsEntries(call.options))
    const memory = memoryIn(call?.options)
    if (!isValue) return entryAt(this.#backend, slot, memory)
    const { users } = this.#log.machine
    return memory === undefined ? openAt(users, slot) : memory.keepStored(recordAt(users, slot).value)
  }

  // ------------------------------------------------------------------------------------ the general path

  override entries<T = unknown>(options?: EntriesOptions): Entries<T> {
    return new ViewEntries((viewRevision) => this.#entries<T>(copyOptions(options), viewRevision))
  }

  /**
   * Runs and reports a call of `entries`. As this is a generator, even invalid options throw only at the first `next`.
   */
  async *#entries<T>(
    options: EntriesOptions | undefined,
    viewRevision: ViewRevision,
  ): AsyncGenerator<Entry<T>, undefined, undefined> {
    const span = this.#startSpan('entries')
    const record = callRecord(ENTRIES, this.#caller, this.#scope?.within)
    const hasListeners = span !== undefined || this.#events.isWanted()
    const begun = hasListeners ? this.#events.begin(record, span) : undefined
    let records = 0
    let error: unknown
    try {
      const call = this.#check(options, OPTIONS.entries, { record })
      record.consistency = call.consistency
      for await (const entry of readEntries(this.#backend, call, viewRevision)) {
        records++
        yield entry as Entry<T>
      }
      return undefined
    } catch (thrown) {
      error = thrown
      if (hasListeners && isInvalidCall(thrown)) record.actor ??= this.#actorOf(record.operation, options)
      throw thrown
    } finally {
      begun?.ended({ error, revision: viewRevision.revision, records })
    }
  }

  /** The general path: runs a call of the store from its declaration. */
  override [INVOKE](
    operation: StoreOperation,
    first?: unknown,
    second?: unknown,
    third?: unknown,
  ): Promise<unknown> {
    const { name } = operation.reportedAs?.(first as never) ?? operation
    return this.#call(this.#startSpan(name), operation, first, second, third)
  }

  #startSpan(operation: string): FollowedCall | undefined {
    return this.#events.startSpan(operation, this.#caller, this.#scope?.within)
  }

  /**
   * Runs a call inside its tracing span, if it has one. If the call may write, this also applies `hold` to the result,
   * and tells the operation of a scoped store about the write.
   */
  #call(
    span: FollowedCall | undefined,
    operation: StoreOperation,
    first?: unknown,
    second?: unknown,
    third?: unknown,
  ): Promise<unknown> {
    const scope = this.#newCallScope()
    const result =
      span === undefined
        ? this.#invoke(scope, operation, first, second, third)
        : span.run(() => this.#invoke(scope, operation, first, second, third, span))
    if (operation.effect === 'read') return result
    const heldResult = this.#parts.hold === undefined ? result : this.#parts.hold(result)
    if (this.#onChange === undefined) return heldResult
    const write = scope.kind === 'step' ? scope.step.write : undefined
    const reported = reportChange(heldResult, this.#onChange, write)
    write?.returnedAs(reported)
    return reported
  }

  #newCallScope(): CallScope {
    const unapplied = this.#unapplied
    const unfinished = this.#unfinished
    if (this.#order !== undefined) return { kind: 'caller', unapplied, unfinished, order: this.#order }
    if (this.#scope === undefined) return { kind: 'plugin', unapplied, unfinished }
    const { steps } = this.#scope
    if (steps === undefined) return { kind: 'operation', unapplied, unfinished }
    return { kind: 'step', unapplied, unfinished, step: new OperationStep(steps) }
  }

  /** Reports the start of a call, checks its options, and runs it in its caller's order. Errors become rejections. */
  #invoke(
    scope: CallScope,
    operation: StoreOperation,
    first: unknown,
    second: unknown,
    third: unknown,
    span?: FollowedCall,
  ): Promise<unknown> {
    const { arity } = operation
    const options = (arity === 0 ? first : arity === 1 ? second : third) as object | undefined
    const event = operation.event === undefined ? undefined : this.#events.own(operation.event)
    const report = this.#startReport(operation, event, first, options, span)
    try {
      const call = this.#checkReported(operation, options, report)
      return observe(runInOrder(scope, { backend: this.#backend, operation, call, first, second }), report)
    } catch (error) {
      return rejectCall(error, operation.keys?.(first as never), report)
    }
  }

  /**
   * See `KvParts.unfinished`. Undefined in a scoped store, whose steps count as part of their operation.
   */
  get #unfinished(): UnfinishedCalls | undefined {
    return this.#scope === undefined ? this.#parts.unfinished : undefined
  }

  /** Reports the start of a call, if its events have listeners or it is traced. */
  #startReport(
    operation: StoreOperation,
    event: CoreEvent<object> | undefined,
    first: unknown,
    options: object | undefined,
    span?: FollowedCall,
  ): ReportedCall | undefined {
    if (span === undefined && !this.#events.isWanted(event)) return undefined
    this.#calledOn ??= this.#asReported()
    return new ReportedCall(this.#calledOn, operation, event, first, options, span)
  }

  /**
   * Describes this store for the reports of its calls. It is a separate method because it creates a closure. Inside
   * `#startReport`, that closure would make V8 allocate a context on every call.
   */
  #asReported(): CalledOn {
    return {
      events: this.#events,
      caller: this.#caller,
      consistency: this.#consistency,
      within: this.#scope?.within,
      actorOf: (name, options) => this.#actorOf(name, options),
    }
  }

  /** Runs an operation of a plugin. */
  override [INVOKE_PLUGIN](name: string, method: PluginMethod, input: unknown): unknown {
    this.#called ??= this.#asCalled()
    return this.#parts.operations.invoke(name, method, copyOptions(input), this.#called)
  }

  /** Returns a function that turns a stored value into what `get` would return, by running the `read` hooks. */
  [READ_HOOKS](): ReadHooks {
    return (stored) => {
      if (!this.#admission.hasReadHookFor(stored.key)) return stored.value
      const call = this.#check(undefined, OPTIONS.read)
      const { request } = this.#admission.reauthorize({
        ...call,
        operation: 'get',
        access: [readAccess(stored.key)],
      })
      return this.#admission.afterReadHooks(stored.value, stored, request)
    }
  }

  /** Returns a text that identifies the caller. Stores with equal texts may share a stream or a write. */
  [CALLER_KEY](): string {
    return (this.#scope?.within ?? '') + callerKeyOf(this.#parts, this.#defaults)
  }

  override [IS_BUILTIN_METHOD](name: string): boolean | undefined {
    return this.#parts.methods?.isBuiltin(name)
  }

  override [INVOKE_METHOD](name: string, args: readonly unknown[]): Promise<unknown> | undefined {
    return this.#parts.methods?.call(name, this, args, this.#scope !== undefined)
  }

  /** Builds the interface through which the code that runs the operations of plugins uses this store. */
  #asCalled(): CalledStore {
    return {
      caller: this.#caller,
      rules: this.#parts.rules,
      check: (options, allowed, start) => this.#check(options, allowed, start),
      backend: this.#backend,
      log: this.#log,
      admission: this.#admission,
      monitor: this.#parts.monitor,
      scopedStore: (within, defaults, onChange, steps, passesAll) => {
        const backend = passesAll ? { ...this.#backend, lane: {} } : this.#backend
        return new Kv(this.#parts, undefined, defaults, backend, { onChange, within, steps })
      },
      order: this.#order,
      steps: this.#scope?.steps,
      unfinished: this.#unfinished,
      changed: this.#onChange,
      within: this.#scope?.within,
      hold: this.#parts.hold,
      actorOf: (operation, options) => this.#actorOf(operation, options),
      revision: () => this.#log.machine.revision,
      scan: (parts, defaults, range, pick) => {
        const check = (): Call => {
          const { consistency } = range
          // If the range names no consistency, the one in `defaults` applies, or else that of this store.
          const store = this.with(consistency === undefined ? defaults : { ...defaults, consistency })
          const call = store.#check(undefined, OPTIONS.read, undefined, true)
          return range.linearizable === true ? linearizable(call) : call
        }
        return new KeyScan({ ...this.#backend, ...parts }, check, range, pick)
      },
    }
  }

  // ------------------------------------------------------------------------------------ checks

  get #caller(): Caller {
    return this.#parts.rules.caller ?? 'application'
  }

  /**
   * Finds the actor of a call that failed before it was authorized, so that its events can still say who called. It
   * runs the `authorize` hooks for this, without asking for any permission.
   */
  #actorOf(operation: string, options: object | undefined): string | undefined {
    if (this.#admission.hasNoTaps) return undefined
    const record = callRecord({ name: operation, effect: 'read' }, this.#caller)
    const mergedOptions = mergeOptions(this.#defaults, options)
    try {
      this.#admission.admit(operation, [], { ...this.#plainCall, options: mergedOptions, record })
    } catch {} // the call has failed with another error already
    return record.actor
  }

  /**
   * Throws if the node refuses calls, or if an option is invalid. Otherwise returns the `Call`, with the defaults
   * applied.
   */
  #check(
    options: object | undefined,
    allowed: ReadonlySet<string>,
    noted?: ReportedStart,
    isStep = this.#scope !== undefined,
  ): Call {
    const parts = this.#parts
    const refusal = isStep ? (parts.stepRefusal ?? parts.refusal)() : parts.refusal()
    if (refusal !== undefined) throw refusal
    return checkCall(this.#parts.rules, this.#defaults, options, allowed, noted)
  }

  /** Like `#check`, and records the options that the events of the call report. */
  #checkReported(operation: StoreOperation, options: object | undefined, report?: ReportedCall): Call {
    const call = this.#check(options, operation.options, report)
    report?.checked(call)
    return call
  }

  /**
   * Authorizes a read that completes at once. Returns false if this node's state refuses the read. That state may be
   * out of date, so the slower path must then decide. `call` may be undefined for a read without options.
   */
  #admitsNow({ name }: StoreOperation, key: Key, call: Call | undefined): boolean {
    return (
      this.#admission.hasNoReadTaps ||
      this.#admission.admitsNow(name, readAccess(key), call ?? this.#plainCall)
    )
  }

  /**
   * Returns the key's slot, or -1 for an absent key, if the read can complete at once. Returns undefined if a `read`
   * hook applies to the key, or if the read may have to wait or be refused. `call` may be undefined for a read without
   * options.
   */
  #slotNow(key: Key, call: Call | undefined): number | undefined {
    if (this.#admission.hasReadHookFor(key) || this.#parts.refusal() !== undefined) return undefined
    if (call === undefined)
      return this.#defaults.signal === undefined ? slotNow(this.#backend, key, this.#consistency) : undefined
    if (call.signal?.aborted === true || call.minRevision !== 0) return undefined
    return slotFor(this.#backend, key, call)
  }
}

/**
 * Turns a thrown error into a rejection. It adds the call's key to the error where that applies, and tells the
 * observer.
 */
function rejectCall(
  error: unknown,
  keys: Key | readonly Key[] | undefined,
  observer: Observer | undefined,
): Promise<never> {
  const named = nameKeyIn(error, keys)
  observer?.failed(named)
  return Promise.reject(named)
}

/** Calls `changed` if the call has written something, or may have. */
async function reportChange(
  result: Promise<unknown>,
  changed: () => void,
  write?: WriteStep,
): Promise<unknown> {
  try {
    const done = await result
    changed()
    write?.done()
    return done
  } catch (error) {
    if ((error as Partial<ConcordError> | undefined)?.outcome === 'unknown') changed()
    write?.failed()
    throw error
  }
}
