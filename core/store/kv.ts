/**
 * The store over the replicated log of this process. What a call does is declared in key-operations.ts and
 * cluster-operations.ts; this file checks its options and reports its start and end to the hooks.
 *
 * `put`, `get` and `getEntry` have a fast path for when no plugin checks or rewrites the call: the same steps without an
 * extra promise. While the events of calls have listeners it costs one more object. A call that a tracer follows takes the
 * common path.
 */
import type { AccessMonitor } from './access-monitor.ts'
import { type BegunCall, type CallEvents, type CalledVerb, callRecord } from './call-events.ts'
import { type CalledOn, ReportedCall, isOfCaller } from './reported-call.ts'
import {
  type Call,
  type CallRules,
  type ReportedStart,
  OPTIONS,
  checkCall,
  checkDefaults,
  checkTtl,
} from './call-options.ts'
import { nameKeyIn } from '../base/key-in-error.ts'
import { checkKey } from '../codec/index.ts'
import type { ConcordError } from '../errors.ts'
import { ConditionalPath } from './txn/conditional.ts'
import { type Admitted, type Admission, admittedNow } from './admission.ts'
import type { Access, Caller } from '../api/hook-events.ts'
import type { CalledStore, PluginCalls } from './plugin-calls.ts'
import type { HoldAnswer } from './write/held-answers.ts'
import { ValueConditionPath } from './txn/value-condition.ts'
import { get, getEntry, put } from './key-operations.ts'
import { KeyScan } from './scan/key-scan.ts'
import type { KeyLocks } from './txn/key-locks.ts'
import { localReads } from './local-reads.ts'
import { type Budget, openAt } from '../machine/index.ts'
import { ManyPath } from './write/many.ts'
import type { ReplicatedLog } from '../node/replicated-log.ts'
import { type ViewRevision, ViewEntries, noteRevision } from './scan/view-revision.ts'
import type { Paths, StoreOperation } from './operation.ts'
import { ReadPath, readAccess } from './read.ts'
import { TxnPath, linearizable } from './txn/txn.ts'
import { WritePath, encodeOne } from './write/write.ts'
import { type PluginMethod, StoreMethods } from './store-methods.ts'
import type { LocalReads, StoreDefaults } from '../api/store.ts'
import type { CoreEvent } from '../telemetry.ts'
import type { FollowedCall } from '../tracing.ts'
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
} from '../api/types.ts'

const ABSENT = Promise.resolve(undefined)
const ENTRIES = { name: 'entries', effect: 'read' } as const

export interface KvParts {
  readonly log: ReplicatedLog
  readonly admission: Admission
  readonly monitor: AccessMonitor
  readonly rules: CallRules
  readonly events: CallEvents
  /** The operations of the plugins of this node. */
  readonly operations: PluginCalls
  /** The budget of the iterators of all stores on this node. */
  readonly iterators: Budget
  /** The queues of the transactions of all stores on this node. */
  readonly keyLocks: KeyLocks
  /**
   * The error for new calls if the node accepts no more from the users of this store; calls in progress are finished.
   */
  readonly refusal: () => Error | undefined
  readonly status: Paths['status']
  /** Delays the results of calls that may write. */
  readonly hold?: HoldAnswer | undefined
  /** For a store that was created for an operation: called when something was written by it, or may have been. */
  readonly onChange?: (() => void) | undefined
  /** For a store that was created for an operation: the name of the operation. */
  readonly within?: string | undefined
}

function pathsOf({ log, admission, monitor, iterators, keyLocks, status }: KvParts): Paths {
  const reads = new ReadPath(log, admission, iterators, monitor)
  const writes = new WritePath(log, admission)
  const txns = new TxnPath(log, reads, writes, keyLocks)
  const valueConditions = new ValueConditionPath(log, admission, txns)
  const conditional = new ConditionalPath(reads, writes, valueConditions)
  const many = new ManyPath(log, admission, reads, writes)
  return { log, admission, reads, writes, txns, valueConditions, conditional, many, status }
}

export class Kv extends StoreMethods {
  readonly #parts: KvParts
  readonly #log: ReplicatedLog
  readonly #admission: Admission
  readonly #events: CallEvents
  readonly #changed: KvParts['onChange']
  readonly #paths: Paths
  readonly #defaults: StoreDefaults
  readonly #consistency: Consistency
  /** The parts of a call without options that the admission uses. */
  readonly #plainCall: Pick<Call, 'options' | 'caller' | 'record'>
  #local: LocalReads | undefined
  #called: CalledStore | undefined
  #calledOn: CalledOn | undefined

  /** @param paths of another store over the same parts: `with` is called for each request of an application. */
  constructor(parts: KvParts, defaults: StoreDefaults = {}, paths: Paths = pathsOf(parts)) {
    super()
    this.#parts = parts
    this.#log = parts.log
    this.#admission = parts.admission
    this.#events = parts.events
    this.#changed = parts.onChange
    this.#paths = paths
    this.#defaults = defaults
    this.#consistency = defaults.consistency ?? parts.rules.consistency
    this.#plainCall = { options: defaults as Call['options'], caller: this.#caller, record: undefined }
  }

  /** For transactions whose functions run in a client. */
  get keyLocks(): KeyLocks {
    return this.#parts.keyLocks
  }

  get local(): LocalReads {
    this.#local ??= localReads(
      this.#log,
      this.#admission,
      this.#paths.reads,
      () => this.#check(undefined, OPTIONS.read),
      () => this.#parts.refusal() !== undefined,
    )
    return this.#local
  }

  override with(defaults: StoreDefaults): Kv {
    // Frozen, because plugins may cache what they derive from it.
    const merged = Object.freeze({ ...this.#defaults, ...checkDefaults(this.#parts.rules, defaults) })
    return new Kv(this.#parts, merged, this.#paths)
  }

  /**
   * Checks whether the caller may do something other than a store call, such as a command or a route. The check reads
   * a linearizable state, so that a revoked token is refused.
   */
  async authorizeCall(
    operation: string,
    access: readonly Access[],
    options?: CallOptions,
  ): Promise<Admitted & { readonly whileAuthorized: <T>(source: AsyncIterable<T>) => AsyncIterable<T> }> {
    // Only refusals are reported here: an admitted operation reports itself.
    const record = callRecord({ name: operation, effect: 'cluster' }, this.#caller)
    try {
      const call = this.#check(options, OPTIONS.call, { record })
      const admitted = await admittedNow(this.#log, this.#admission, operation, access, call)
      const store = (this.#called ??= this.#asCalled())
      const { operations } = this.#parts
      return { ...admitted, whileAuthorized: (source) => operations.whileAuthorized(source, admitted, store) }
    } catch (error) {
      if (this.#events.isWanted()) this.#events.begin(record).ended({ error })
      throw error
    }
  }

  /** Reports that something other than a store call has been admitted, and has begun. */
  beginOther({ actor, target, ...called }: CalledVerb): BegunCall | undefined {
    const followed = this.#events.startSpan(called.name, this.#caller, undefined)
    if (followed === undefined && !this.#events.isWanted()) return undefined
    const record = callRecord(called, this.#caller)
    record.actor = actor
    record.target = target
    return this.#events.begin(record, followed)
  }

  // ------------------------------------------------------------------------------------ the fast paths

  override put(key: Key, value: Value, options?: PutOptions): Promise<PutResult> {
    const followed = this.#follow('put')
    if (followed !== undefined || this.#changed !== undefined)
      return this.#call(followed, put, key, value, options) as never
    const done = this.#put(key, value, options)
    return this.#parts.hold === undefined ? done : this.#parts.hold(done)
  }

  #put(key: Key, value: Value, options: PutOptions | undefined): Promise<PutResult> {
    const report = this.#startReport(put, this.#events.put, key, options)
    try {
      const call = this.#checkReported(put, options, report)
      const ttlMs = checkTtl(call.options.ttl)
      checkKey(key)
      if (this.#admission.hasNoWriteTaps) return this.#paths.writes.put(key, value, ttlMs, call, report)
      const write = { op: 'put', key, value, ttlMs } as const
      const done = this.#paths.writes.write<PutResult>('put', [write], call, encodeOne)
      return report === undefined ? done : report.follow(done)
    } catch (error) {
      const named = nameKeyIn(error, key)
      report?.failed(named)
      return Promise.reject(named)
    }
  }

  override get<T = unknown>(key: Key, options?: ReadOptions): Promise<T | undefined> {
    return this.#read(get, this.#events.get, key, options) as Promise<T | undefined>
  }

  override getEntry<T = unknown>(key: Key, options?: ReadOptions): Promise<Entry<T> | undefined> {
    return this.#read(getEntry, this.#events.getEntry, key, options) as Promise<Entry<T> | undefined>
  }

  #read(
    operation: StoreOperation,
    own: CoreEvent<object>,
    key: Key,
    options: ReadOptions | undefined,
  ): Promise<unknown> {
    const followed = this.#follow(operation.name)
    if (followed !== undefined) return this.#call(followed, operation, key, options)
    const report = this.#startReport(operation, own, key, options)
    try {
      const given =
        options === undefined && report === undefined ? undefined : this.#check(options, OPTIONS.read, report)
      if (report !== undefined) report.record.consistency = given!.consistency
      const slot = this.#slotNow(checkKey(key), given)
      if (slot !== undefined && this.#admitsNow(operation, key, given)) {
        const answer = slot === -1 ? undefined : this.#answerAt(operation, slot)
        if (given !== undefined) noteRevision(given.options, this.#log.machine.revision)
        report?.done(answer)
        report?.flush()
        return slot === -1 ? ABSENT : Promise.resolve(answer)
      }
      const call = given ?? this.#check(undefined, OPTIONS.read)
      const answer = operation.run(this.#paths, call, key as never, undefined as never) as Promise<unknown>
      return report === undefined ? answer : report.follow(answer)
    } catch (error) {
      const named = nameKeyIn(error, key)
      report?.failed(named)
      return Promise.reject(named)
    }
  }

  #answerAt(operation: StoreOperation, slot: number): unknown {
    return operation === get ? openAt(this.#log.machine.users, slot) : this.#paths.reads.entryAt(slot)
  }

  // ------------------------------------------------------------------------------------ all others

  override entries<T = unknown>(options?: EntriesOptions): Entries<T> {
    return new ViewEntries((viewRevision) => this.#entries<T>(options, viewRevision))
  }

  /** Errors of the call are thrown by the first `next`. */
  async *#entries<T>(
    options: EntriesOptions | undefined,
    viewRevision: ViewRevision,
  ): AsyncGenerator<Entry<T>, undefined, undefined> {
    const followed = this.#follow('entries')
    const record = callRecord(ENTRIES, this.#caller, this.#parts.within)
    const isTold = followed !== undefined || this.#events.isWanted()
    const begun = isTold ? this.#events.begin(record, followed) : undefined
    let records = 0
    let error: unknown
    try {
      const call = this.#check(options, OPTIONS.entries, { record })
      record.consistency = call.consistency
      for await (const entry of this.#paths.reads.entries(call, viewRevision)) {
        records++
        yield entry as Entry<T>
      }
      return undefined
    } catch (thrown) {
      error = thrown
      if (isTold && isOfCaller(thrown)) record.actor ??= this.#actorOf(record.operation, options)
      throw thrown
    } finally {
      begun?.ended({ error, revision: viewRevision.revision, records })
    }
  }

  /** Any call of the store, by its declaration. */
  override invoke(
    operation: StoreOperation,
    first?: unknown,
    second?: unknown,
    third?: unknown,
  ): Promise<unknown> {
    const { name } = operation.reportedAs?.(first as never) ?? operation
    return this.#call(this.#follow(name), operation, first, second, third)
  }

  #follow(operation: string): FollowedCall | undefined {
    return this.#events.startSpan(operation, this.#caller, this.#parts.within)
  }

  #call(
    followed: FollowedCall | undefined,
    operation: StoreOperation,
    first?: unknown,
    second?: unknown,
    third?: unknown,
  ): Promise<unknown> {
    const result =
      followed === undefined
        ? this.#invoke(operation, first, second, third)
        : followed.run(() => this.#invoke(operation, first, second, third, followed))
    if (operation.effect === 'read') return result
    const held = this.#parts.hold === undefined ? result : this.#parts.hold(result)
    return this.#changed === undefined ? held : noticed(held, this.#changed)
  }

  #invoke(
    operation: StoreOperation,
    first: unknown,
    second: unknown,
    third: unknown,
    followed?: FollowedCall,
  ): Promise<unknown> {
    const { arity } = operation
    const options = (arity === 0 ? first : arity === 1 ? second : third) as object | undefined
    const own = operation.event === undefined ? undefined : this.#events.own(operation.event)
    const report = this.#startReport(operation, own, first, options, followed)
    try {
      const call = this.#checkReported(operation, options, report)
      const result = operation.run(this.#paths, call, first as never, second as never)
      const answer = result instanceof Promise ? result : Promise.resolve(result)
      return report === undefined ? answer : report.follow(answer)
    } catch (error) {
      const named = nameKeyIn(error, operation.keys?.(first as never))
      report?.failed(named)
      return Promise.reject(named)
    }
  }

  /** Reports the start of a call, if its events have listeners or a tracer follows it. */
  #startReport(
    operation: StoreOperation,
    own: CoreEvent<object> | undefined,
    first: unknown,
    options: object | undefined,
    followed?: FollowedCall,
  ): ReportedCall | undefined {
    if (followed === undefined && !this.#events.isWanted(own)) return undefined
    this.#calledOn ??= this.#asReported()
    return new ReportedCall(this.#calledOn, operation, own, first, options, followed)
  }

  /** Separate, because with a closure in `#startReport`, every call would allocate a context for it. */
  #asReported(): CalledOn {
    return {
      events: this.#events,
      caller: this.#caller,
      consistency: this.#consistency,
      within: this.#parts.within,
      actorOf: (name, given) => this.#actorOf(name, given),
    }
  }

  /** An operation of a plugin. */
  override invokePlugin(name: string, method: PluginMethod, given: unknown): unknown {
    this.#called ??= this.#asCalled()
    return this.#parts.operations.invoke(name, method, given, this.#called)
  }

  #asCalled(): CalledStore {
    return {
      caller: this.#caller,
      rules: this.#parts.rules,
      check: (options, allowed) => this.#check(options, allowed),
      admit: (operation, access, call) => admittedNow(this.#log, this.#admission, operation, access, call),
      admission: this.#admission,
      monitor: this.#parts.monitor,
      scopedStore: (within, defaults, onChange) => {
        const merged = { ...this.#defaults, ...checkDefaults(this.#parts.rules, defaults) }
        return new Kv({ ...this.#parts, onChange, within }, merged, this.#paths)
      },
      changed: this.#changed,
      within: this.#parts.within,
      hold: this.#parts.hold,
      actorOf: (operation, options) => this.#actorOf(operation, options),
      revision: () => this.#log.machine.revision,
      scan: (parts, defaults, range, pick) => {
        const check = (): Call => {
          const { consistency } = range
          // Without its own consistency, that of this store applies.
          const store = this.with(consistency === undefined ? defaults : { ...defaults, consistency })
          const call = store.#check(undefined, OPTIONS.read)
          return range.linearizable === true ? linearizable(call) : call
        }
        return new KeyScan({ ...this.#parts, reads: this.#paths.reads, ...parts }, check, range, pick)
      },
    }
  }

  // ------------------------------------------------------------------------------------ small things

  get #caller(): Caller {
    return this.#parts.rules.caller ?? 'application'
  }

  /** The caller of a call that was refused before it was admitted. */
  #actorOf(operation: string, options: object | undefined): string | undefined {
    if (this.#admission.hasNoTaps) return undefined
    const record = callRecord({ name: operation, effect: 'read' }, this.#caller)
    const given = { ...this.#defaults, ...options }
    try {
      this.#admission.admit(operation, [], { options: given, caller: this.#caller, record })
    } catch {} // its caller has another error already
    return record.actor
  }

  #check(options: object | undefined, allowed: ReadonlySet<string>, noted?: ReportedStart): Call {
    const refusal = this.#parts.refusal()
    if (refusal !== undefined) throw refusal
    return checkCall(this.#parts.rules, this.#defaults, options, allowed, noted)
  }

  /** Like `#check`, and records the options that the events of the call report. */
  #checkReported(operation: StoreOperation, options: object | undefined, report?: ReportedCall): Call {
    const call = this.#check(options, operation.options, report)
    if (report !== undefined) {
      if (operation.acceptsConsistency) report.record.consistency = call.consistency
      if (operation.acceptsTtl) report.record.hasTtl = call.options.ttl !== undefined
    }
    return call
  }

  /** Like `Admission.admitsNow`. For a call without options no `Call` has to be created. */
  #admitsNow({ name }: StoreOperation, key: Key, call: Call | undefined): boolean {
    return (
      this.#admission.hasNoReadTaps ||
      this.#admission.admitsNow(name, readAccess(key), call ?? this.#plainCall)
    )
  }

  /**
   * The slot of the key, if the read can complete at once: no plugin rewrites values, and there is nothing to wait
   * for; see `ReadPath.slotNow`. For a call without options no `Call` has to be created.
   */
  #slotNow(key: Key, call: Call | undefined): number | undefined {
    if (this.#admission.rereads || this.#parts.refusal() !== undefined) return undefined
    if (call === undefined)
      return this.#defaults.signal === undefined
        ? this.#paths.reads.slotNow(key, this.#consistency)
        : undefined
    if (call.signal?.aborted === true || call.minRevision !== 0) return undefined
    return this.#paths.reads.slotNow(key, call.consistency)
  }
}

async function noticed(result: Promise<unknown>, changed: () => void): Promise<unknown> {
  try {
    const done = await result
    changed()
    return done
  } catch (error) {
    if ((error as Partial<ConcordError> | undefined)?.outcome === 'unknown') changed()
    throw error
  }
}
