/**
 * What one store (one `Kv` object) knows: its node, its default options, and the order of its caller's writes. A
 * context never changes. Its methods derive further contexts, and perform the first steps that all calls share: begin
 * the tracing span, report the start, and check the options.
 *
 * When an operation of a plugin runs (a function that the plugin adds to `db`), it gets a "scoped" store. The calls
 * that it makes through that store are its "steps".
 *
 * Invariants:
 * - A context has an `order`, a `scope`, or neither, but never both.
 * - Contexts with the same `order` share `unapplied`, so a transaction sees the earlier writes of its caller.
 */
import type { Caller } from '../../../core/api/hook-events.ts'
import type { Consistency } from '../../../core/api/types.ts'
import { realSignal } from '../../helpers/joined-signal.ts'
import type { CoreEvent } from '../../../core/telemetry.ts'
import type { FollowedCall } from '../../../core/tracing.ts'
import type { StoreDefaults } from '../../api/store.ts'
import type { CallEvents } from './call-events.ts'
import { callRecord } from '../options/call-record.ts'
import {
  type Call,
  type CallOrigin,
  type CallRules,
  NO_DEFAULTS,
  type ReportedStart,
  checkCall,
  mergeOptions,
} from '../options/call-options.ts'
import type { StoreOperation } from './store-operation.ts'
import type { Backend } from '../backend.ts'
import type { CallOrder } from '../order/call-order.ts'
import type { Steps } from '../order/steps.ts'
import { UnappliedWrites } from '../order/unapplied-writes.ts'
import type { MethodCalls, PluginCalls } from './plugin-calls.ts'
import { type CalledOn, ReportedCall } from './reported-call.ts'
import { checkDefaults } from '../options/store-defaults.ts'
import type { UnfinishedCalls } from './unfinished-calls.ts'
import type { StreamStarts } from '../../node/stream-starts.ts'
import type { HoldAnswer } from './held-answers.ts'

/** What a store needs from its node. All stores that are derived from one store share its parts. */
export interface KvParts extends Omit<Backend, 'lane'> {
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
  /** Tells where a stream begins that is called before the node has caught up. By default the node always has. */
  readonly streamStarts?: StreamStarts | undefined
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
  /** Called when the store, or an operation that is called on it, has written something, or may have. */
  readonly onChange: () => void
  /** The name of the operation. */
  readonly within: string
  /** Keeps the operation's writes in order with the other calls of its caller. */
  readonly steps: Steps | undefined
  /** False if the operation has a place in its caller's order, or was called by one that has. */
  readonly mayWait: boolean
}

interface StoreSettings {
  readonly parts: KvParts
  /** Keeps the writes of the store's caller in order. Without it, a write does not wait for operations of plugins. */
  readonly order?: CallOrder | undefined
  /** Set for a scoped store, which has no `order`. */
  readonly scope?: Scope | undefined
  readonly defaults?: StoreDefaults
  /**
   * That of another store over the same parts. It is reused because an application may call `with` for each request.
   */
  readonly backend?: Backend
  /** The writes in progress of another store with the same caller. */
  readonly unapplied?: UnappliedWrites
}

export class StoreContext implements CalledOn {
  readonly parts: KvParts
  readonly order: CallOrder | undefined
  readonly scope: Scope | undefined
  readonly defaults: StoreDefaults
  readonly backend: Backend
  readonly admission: Backend['admission']
  /** The caller's writes that have been started, but are not applied yet. */
  readonly unapplied: UnappliedWrites
  readonly events: CallEvents
  readonly caller: Caller
  readonly consistency: Consistency
  /** The name of the operation that a scoped store serves. */
  readonly within: string | undefined
  /** See `KvParts.unfinished`. Undefined in a scoped store, whose steps count as part of their operation. */
  readonly unfinished: UnfinishedCalls | undefined
  /** Stands in for the `Call` object when a read without options is authorized, so that the fast path creates none. */
  readonly plainCall: Pick<Call, 'options' | 'caller' | 'origin' | 'record'>

  constructor({ parts, order, scope, defaults = NO_DEFAULTS, backend, unapplied }: StoreSettings) {
    this.parts = parts
    this.order = order
    this.scope = scope
    this.defaults = defaults
    this.backend = backend ?? backendOf(parts, order)
    this.admission = this.backend.admission
    this.unapplied = unapplied ?? order?.unapplied ?? new UnappliedWrites(parts.clock)
    this.events = parts.events
    this.caller = parts.rules.caller ?? 'application'
    this.consistency = defaults.consistency ?? parts.rules.consistency
    this.within = scope?.within
    this.unfinished = scope === undefined ? parts.unfinished : undefined
    this.plainCall = {
      options: defaults as Call['options'],
      caller: this.caller,
      origin: parts.rules.origin,
      record: undefined,
    }
  }

  // ------------------------------------------------------------------------------------ derived contexts

  /** The same caller, with further default options. Throws if they are invalid. */
  withDefaults(added: StoreDefaults): StoreContext {
    // Frozen, because plugins may cache what they derive from it.
    const defaults = Object.freeze(checkDefaults(this.parts.rules, this.defaults, added))
    return this.#derive({ defaults, order: this.order, scope: this.scope, unapplied: this.unapplied })
  }

  /**
   * Another caller, such as a new client, whose writes do not wait for the calls of this store. It gets an order of its
   * own if `isOrdered` and this store has one.
   */
  forAnotherCaller(isOrdered: boolean): StoreContext {
    const order = isOrdered ? this.order?.another() : undefined
    return this.#derive({ order, backend: { ...this.backend, lane: order } })
  }

  /** The store of one plugin. Hooks are told that its calls come from `origin`. */
  withOrigin(origin: CallOrigin): StoreContext {
    const rules = { ...this.parts.rules, origin }
    return this.#derive({ parts: { ...this.parts, rules }, order: this.order })
  }

  /** A scoped store. `defaults` replace those of this store. They must be valid, because they are not checked. */
  forOperation(scope: Scope, defaults: StoreDefaults, backend: Backend): StoreContext {
    return this.#derive({ scope, defaults, backend })
  }

  /** The node and the defaults are inherited. What belongs to a caller (`order`, `scope`, `unapplied`) is not. */
  #derive(changes: Partial<StoreSettings>): StoreContext {
    return new StoreContext({ parts: this.parts, defaults: this.defaults, backend: this.backend, ...changes })
  }

  // ------------------------------------------------------------------------------------ the first steps of a call

  /** Returns undefined unless the call is traced. */
  startSpan(operation: string): FollowedCall | undefined {
    return this.events.startSpan(operation, this.caller, this.within)
  }

  /** Reports the start of a call, if its events have listeners or it is traced. */
  startReport(
    operation: StoreOperation,
    event: CoreEvent<object> | undefined,
    first: unknown,
    options: object | undefined,
    span?: FollowedCall,
  ): ReportedCall | undefined {
    if (span === undefined && !this.events.isWanted(event)) return undefined
    return new ReportedCall(this, operation, event, first, options, span)
  }

  /**
   * Throws if the node refuses the call, or if an option is invalid. Otherwise returns the `Call`.
   *
   * @param kind a closing node refuses a new call, but not a step of an operation in progress.
   */
  check(
    options: object | undefined,
    allowed: ReadonlySet<string>,
    start?: ReportedStart,
    kind: 'new call' | 'step' = this.scope === undefined ? 'new call' : 'step',
  ): Call {
    const { parts } = this
    const refusal = kind === 'step' ? (parts.stepRefusal ?? parts.refusal)() : parts.refusal()
    if (refusal !== undefined) throw refusal
    let call = checkCall(parts.rules, this.defaults, options, allowed, start)
    // Hook functions find the signal in the options.
    const signal = this.admission.hasForeignTaps ? realSignal(call.signal) : call.signal
    if (signal !== call.signal) call = { ...call, options: { ...call.options, signal } }
    return this.backend.isUrgent === true ? Object.assign(call, { isUrgent: true }) : call
  }

  /** Like `check`, and records the options that the events of the call report. */
  checkReported(operation: StoreOperation, options: object | undefined, report?: ReportedCall): Call {
    const call = this.check(options, operation.options, report)
    report?.checked(call)
    return call
  }

  /**
   * Finds out who made a call that failed before it was authorized, so that its events can still name that "actor". It
   * runs the `authorize` hooks for this, without asking for any permission.
   */
  actorOf(operation: string, options: object | undefined): string | undefined {
    const { admission } = this
    if (admission.hasNoTaps) return undefined
    const record = callRecord({ name: operation, effect: 'read' }, this.caller)
    const mergedOptions = mergeOptions(this.defaults, options)
    try {
      admission.admit(operation, [], { ...this.plainCall, options: mergedOptions, record })
    } catch {} // the call has failed with another error already
    return record.actor
  }
}

function backendOf(parts: KvParts, lane: object | undefined): Backend {
  const { log, clock, admission, writeState, monitor, iterators, keyLocks, status, leave } = parts
  return { log, clock, admission, writeState, monitor, iterators, keyLocks, status, leave, lane }
}
