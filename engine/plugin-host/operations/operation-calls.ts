/**
 * Runs the calls of plugins' operations on a node. An operation is a method that a plugin adds to the store, such as
 * `db.tokens.create`. The plugin supplies a `run` function, and this file does the work that all operations need around
 * it. HTTP, the command line and clients all call the store's method, which calls `OperationCalls.invoke`.
 *
 * A call that returns a promise goes through these steps:
 *
 * 1. `#answer` reports the start of the call as an event, and later its end. Metrics and the audit log use these
 *    events.
 * 2. `#admit` admits the call: it validates the options and the input, and checks the caller's permissions.
 * 3. `#run` waits for the call's turn, if it has one. A turn is a place in the order of one caller's writes. It keeps a
 *    call from overtaking an earlier call that the caller has not awaited.
 * 4. `#run` calls `run` with the call's deadline and signal. `toCallerError` converts a failure into an error whose
 *    `outcome` says whether the call may have taken effect.
 *
 * An operation that returns a stream takes another path, `#stream`. It is admitted only when its reader starts it, and
 * it has no deadline.
 *
 * In this file, `given` is the caller's argument, which holds both call options and input fields, and `registration`
 * is the operation that is called. The caller is the `application` in this process, a `client` in another process, or a
 * `plugin`. A guard is a call option that lets writes apply only while a condition holds, such as that a lock is held.
 */
import { firstBatchMs } from '../../helpers/first-batch.ts'
import { TOKEN_HOLDER } from '../../private-interfaces/token-holder.ts'
import { beginsAtCall } from '../../helpers/stream-rules.ts'
import { describe } from '../../../core/base/arguments.ts'
import { AbortError, ConcordError, messageOf } from '../../../core/errors.ts'
import { type ObserverGuard, resultOrReport } from '../../../core/hooks/taps.ts'
import { checkAccessList } from '../access-list.ts'
import { AdmittedCall, type CheckedCall, newStreamPause } from './admitted-call.ts'
import type { Access } from '../../../core/api/hook-events.ts'
import { authorizedStream, type Opened, OperationStream, type StreamEnd } from './operation-stream.ts'
import type { CalledStore, PluginCalls } from '../../calls/plugin-calls.ts'
import { type Operation, targetIn } from './operation.ts'
import type { Fields } from './input-fields.ts'
import { checkDefined, checkInput, refuseLocalFields, toleratedFields } from './operation-input.ts'
import { authorize } from './call-permissions.ts'
import { acceptsGuard } from './operation-guard.ts'
import { takesTurn } from './operation-order.ts'
import { OperationTurn } from './operation-turn.ts'
import type { OrderWarnings } from './order-warnings.ts'
import { OpenStreams, StreamSource } from './open-streams.ts'
import { type CallSignals, RunningCall, RunningCalls } from './running-calls.ts'
import type { CallsInProgress } from '../../helpers/calls-in-progress.ts'
import type { Clock } from '../../ports.ts'
import {
  type BegunCall,
  type CallEvents,
  type CallRecord,
  callRecord,
  revisionIn,
} from '../../calls/call-events.ts'
import { type Call, type CallRules, OPTIONS, isIgnoredToken } from '../../calls/call-options.ts'
import type { ReadBudget } from '../../calls/read-budget.ts'
import { WAITED_MS } from '../../calls/internal.ts'
import { memoryIn } from '../../calls/read-memory.ts'
import type { Admitted } from '../../calls/admission.ts'
import type { Monitoring } from '../../calls/access-monitor.ts'
import { cannotBeGuarded, withGuardAccess } from '../../calls/write/guard.ts'
import type { CallerState, WriteAuthority } from '../state/space.ts'
import type { FollowedCall } from '../../../core/tracing.ts'
import { type PluginMethod, pluginIsOff } from '../../calls/store-methods.ts'

/** An operation of a plugin that is on. */
export interface Registered {
  readonly plugin: string
  /** The name of the operation, such as `hello` or `tokens.create`. */
  readonly name: string
  readonly operation: Operation
  /** The plugin's options, as its `setup` gets them. */
  readonly options: object
  /** Returns what the plugin's `setup` returned, or undefined before `setup` has finished. */
  readonly service: () => unknown
  /**
   * Gives one call access to the plugin's own replicated keys (its space) and its part of the state machine (its
   * slice). Writes are made with the permissions of the operation's caller, for whom `authority` stands.
   */
  readonly stateFor: (authority: WriteAuthority) => CallerState
  /** Reports the failures of the operation's functions that must not fail the call. */
  readonly guard: ObserverGuard
}

/**
 * A caller passes call options in the same object as the input. These names always count as options, so no input field
 * may have one of them. Plugins can declare further options.
 *
 * `guard` is not in this set, so an operation may have an input field of that name. Clients therefore send `guard` with
 * the input, and the node treats it as an option unless the operation declares such a field.
 */
export const BESIDE_INPUT: ReadonlySet<string> = new Set([...OPTIONS.read, 'requestId'])
const WITH_REQUEST_ID: ReadonlySet<string> = new Set([...OPTIONS.with, 'requestId'])
const NO_FIELDS = {}

/** A call of an operation as the caller made it, before it is validated. */
interface Called {
  readonly given: unknown
  readonly store: CalledStore
  readonly record: CallRecord
  /** Whether events report the call. */
  readonly isReported: boolean
  /** The stream's entry in the monitor that ends streams whose callers lose their permissions. Only for a stream. */
  readonly monitoring: Monitoring | undefined
  /** The call's turn. `#admit` sets it once the input is valid. It stays undefined if the call is not ordered. */
  turn: OperationTurn | undefined
}

/** All operations of the plugins of one node. */
export class OperationCalls implements PluginCalls {
  readonly #operations: ReadonlyMap<string, Registered>
  readonly #events: CallEvents
  readonly #clock: Clock
  readonly #reads: ReadBudget
  /** Open streams: they have no deadline, and a closing node does not wait for them. */
  readonly #streams = new OpenStreams()
  /** Calls in progress that return a promise. */
  readonly #running: RunningCalls
  readonly #warnings: OrderWarnings

  constructor(
    operations: ReadonlyMap<string, Registered>,
    events: CallEvents,
    clock: Clock,
    reads: ReadBudget,
    warnings: OrderWarnings,
  ) {
    this.#warnings = warnings
    this.#reads = reads
    this.#operations = operations
    this.#events = events
    this.#clock = clock
    this.#running = new RunningCalls(clock)
  }

  /**
   * Ends calls with `error` when the node closes. The node calls this twice. With `others`, it ends the streams of the
   * application and of clients. Plugins keep their streams, so that they can finish their work. Later, with `all`, it
   * also ends the streams of plugins, and aborts the running calls that return a promise.
   */
  close(error: ConcordError, scope: 'others' | 'all'): void {
    if (scope === 'all') this.#running.close(error)
    this.#streams.end(error, (caller) => scope === 'all' || caller !== 'plugin')
  }

  whileAuthorized<T>(source: AsyncIterable<T>, admitted: Admitted, store: CalledStore): AsyncIterable<T> {
    return authorizedStream(source, admitted, store, this.#clock)
  }

  /**
   * Calls the operation `name`, and returns a promise or a stream. It never throws: an error, also the one that says
   * that the plugin is off, arrives through the promise or the stream.
   */
  invoke(name: string, method: PluginMethod, argument: unknown, store: CalledStore): unknown {
    const registered = this.#operations.get(name)
    if (registered === undefined ? method.isStream : registered.operation.stream === true) {
      return this.#stream(name, registered ?? pluginIsOff(name, method), argument, store)
    }
    const followed = this.#events.startSpan(name, store.caller, store.within)
    if (followed === undefined) return this.#answer(name, method, registered, argument, store, undefined)
    return followed.run(() => this.#answer(name, method, registered, argument, store, followed))
  }

  /**
   * Runs a call that returns a promise, and reports its start and end. `followed` is the call's tracing span, if any.
   */
  #answer(
    name: string,
    method: PluginMethod,
    registered: Registered | undefined,
    argument: unknown,
    store: CalledStore,
    followed: FollowedCall | undefined,
  ): Promise<unknown> {
    const record = recordOf(name, registered, store)
    const begun = this.#beginEvents(registered, record, followed)
    const result =
      registered === undefined
        ? Promise.reject(pluginIsOff(name, method))
        : this.#run(registered, {
            given: argument,
            store,
            record,
            isReported: begun !== undefined,
            monitoring: undefined,
            turn: undefined,
          })
    if (begun !== undefined) {
      result.then(
        // Report a revision only for a call that may write. The result of a read may be an application's value that
        // happens to have a field `revision`.
        (done: unknown) => {
          if (isMarked(registered!, 'isRefusal', done)) record.isRefused = true
          if (isMarked(registered!, 'isRenewed', done)) record.isRenewed = true
          begun.ended({
            error: undefined,
            result: done,
            revision: registered?.operation.effect === 'read' ? undefined : revisionIn(done),
          })
        },
        (error: unknown) => begun.ended({ error }),
      )
    }
    const isRead = registered === undefined || registered.operation.effect === 'read'
    return isRead || store.hold === undefined ? result : store.hold(result)
  }

  /** Reports the start of a call. Returns undefined if the call is not traced and its events have no listener. */
  #beginEvents(
    registration: Registered | undefined,
    record: CallRecord,
    followed: FollowedCall | undefined,
  ): BegunCall | undefined {
    const openedEvent = registration?.operation.stream === true ? this.#events.opened : undefined
    if (followed === undefined && !this.#events.isWanted(openedEvent)) return undefined
    return this.#events.begin(record, followed)
  }

  async #run(registration: Registered, called: Called): Promise<unknown> {
    const { store } = called
    const calledAt = store.revision()
    const running = new RunningCall(registration.name)
    const startedMs = this.#clock.monotonicMs()
    const unfinished = counterFor(registration.operation, store)
    unfinished?.begin()
    let admitted: AdmittedCall
    try {
      const asStep = waitAsStep(registration.operation, store)
      // Await even if the call is admitted at once, so that `run` never starts synchronously inside the caller's code.
      admitted = await this.#admit(registration, called, running, startedMs)
      const waiting = called.turn?.waitToStart() ?? asStep
      if (waiting !== undefined) {
        await waiting
        admitted.permissions.recheck()
      }
    } catch (error) {
      called.turn?.end()
      unfinished?.end()
      throw error
    }
    const { turn } = called
    admitted.steps = turn
    this.#running.begin(running, admitted.call)
    let failure: unknown
    try {
      const returned = admitted.run(calledAt)
      const returnedMs = this.#clock.monotonicMs()
      const pending = this.#running.wait(running, returned, returnedMs)
      const result = pending === undefined ? returned : await pending
      const checking = admitted.finishCheck()
      if (checking !== undefined) await checking
      // If an outer operation has made this call, `store.changed` tells it that something may have been written.
      // Only a read has its permissions checked once more here. A call that writes is checked with each of its writes,
      // and it may have revoked its own token, which must not turn its success into an error.
      if (registration.operation.effect !== 'read') store.changed?.()
      else
        admitted.permissions.checkResult(
          (pending === undefined ? returnedMs : this.#clock.monotonicMs()) - startedMs,
        )
      return result
    } catch (thrown) {
      const checking = admitted.checkedError(thrown)
      const error = (failure = checking === undefined ? thrown : await checking)
      const { closedBy } = this.#running
      const isClosed = closedBy !== undefined && error instanceof AbortError && error.cause === closedBy
      const shown = toCallerError(registration, isClosed ? closedBy : error, admitted.hasChanged(error))
      if ((shown as ConcordError).outcome === 'unknown') store.changed?.()
      throw shown
    } finally {
      this.#running.end(running, failure)
      admitted.detachMemory()
      turn?.end()
      unfinished?.end()
    }
  }

  #stream(
    name: string,
    registrationOrError: Registered | ConcordError,
    argument: unknown,
    store: CalledStore,
  ): OperationStream {
    let begun: BegunCall | undefined
    let monitoring: Monitoring | undefined
    const calledAt = store.revision()
    const { replay } = store.admission
    const isDuringReplay = replay?.isOver === false
    const registration = registrationOrError instanceof Error ? undefined : registrationOrError
    const record = recordOf(name, registration, store)
    // The stream calls `open` when its reader starts it, normally by requesting the first record. Until then nothing
    // runs, and no resources are held.
    const open = async (signal: AbortSignal): Promise<Opened> => {
      // Do not trace a `resumable` stream, such as a watch. It may run for ever, and its span would then never end.
      const isFollowed = registration !== undefined && registration.operation.resumable !== true
      const followed = isFollowed ? this.#events.startSpan(name, store.caller, store.within) : undefined
      begun = this.#beginEvents(registration, record, followed)
      if (registrationOrError instanceof Error) throw registrationOrError
      if (this.#running.closedBy !== undefined) throw this.#running.closedBy
      const source = new StreamSource(begun?.ended)
      this.#streams.add(record, stream, store.caller, source.dropped)
      monitoring = store.monitor.start(stream)
      const asStep = waitAsStep(registrationOrError.operation, store)
      const admitted = await this.#admit(
        registrationOrError,
        { given: argument, store, record, isReported: true, monitoring, turn: undefined },
        { real: signal, light: signal },
        this.#clock.monotonicMs(),
      )
      if (asStep !== undefined) await asStep
      const { call, input, permissions } = admitted
      stream.endWith(call.signal)
      // Limit the wait for the first batch of a watch's snapshot. A client applies this limit itself: it sends a
      // timeout even if its caller has given none, so the node cannot tell whether a limit is wanted.
      if (store.caller !== 'client') stream.limitFirstBatch(firstBatchMs(name, input, call.options))
      const beginsNow = registrationOrError.operation.resumable === true && beginsAtCall(input)
      let isOpened = false
      return {
        source: async (revision) => {
          try {
            return source.from(iterableOf(await admitted.run(revision ?? calledAt)))
          } finally {
            admitted.detachMemory()
          }
        },
        // A node that has just restarted is at an old revision until it has replayed its log. A stream that begins
        // "now" waits for the end of that replay, or it would deliver old changes as new ones.
        calledAt: isDuringReplay && beginsNow ? replay.finalRevision(signal) : calledAt,
        reauthorize: () => {
          permissions.recheck()
          if (isOpened) return
          isOpened = true
          begun?.opened()
        },
        pause: newStreamPause(this.#clock),
        takeHasRunTaps: store.admission.hasReadHooks ? () => admitted.takeHasRunTaps() : undefined,
        toCallerError: (error) => toCallerError(registrationOrError, error, admitted.hasChanged(error)),
      }
    }
    const ended = ({ error, records }: StreamEnd): void => {
      this.#streams.delete(record)
      monitoring?.stop()
      // Aborting the signal is a normal way to end a stream, like `return`, so it is not reported as an error.
      begun?.ended({ error: error instanceof AbortError ? undefined : error, records })
    }
    const stream = new OperationStream(open, ended, this.#clock)
    return stream
  }

  /**
   * Validates the options and the input, takes the call's turn, and checks the caller's permissions. Returns a promise
   * only if the permission check has to wait.
   *
   * @param signals the signals that belong to this call alone, not the signal that the caller has passed.
   */
  #admit(
    registration: Registered,
    called: Called,
    signals: CallSignals,
    nowMs: number,
  ): AdmittedCall | Promise<AdmittedCall> {
    const { given, store, record, isReported, monitoring } = called
    const { name, operation } = registration
    const { options, input: fields } = splitGiven(
      name,
      store.rules,
      given,
      toleratedFields(operation),
      operation.input ?? NO_FIELDS,
    )
    // `splitGiven` drops symbols. Pass on the holder of a client's token, or `auth` would hash the token at every check.
    const holder = (given as { readonly [TOKEN_HOLDER]?: object } | undefined)?.[TOKEN_HOLDER]
    if (holder !== undefined) Object.assign(options, { [TOKEN_HOLDER]: holder })
    const allowed = operation.requestId === true ? WITH_REQUEST_ID : OPTIONS.with
    // The deadline counts from `nowMs`. The store calls that `run` makes get their timeout from this deadline.
    const checked = store.check(options, allowed, { record, startedMs: nowMs })
    // A read ignores a guard from its store's defaults. A guard that is passed to the read itself is refused.
    const hasGuard = checked.guard !== undefined && (operation.effect !== 'read' || 'guard' in options)
    if (hasGuard && !acceptsGuard(operation)) throw cannotBeGuarded(name)
    const guard = hasGuard ? checked.guard : undefined
    if (isReported && operation.target !== undefined) record.target = targetIn(operation.target, fields)
    let input: object
    try {
      if (store.caller !== 'application') refuseLocalFields(name, operation.input ?? NO_FIELDS, fields)
      input = checkInput(name, operation.input ?? NO_FIELDS, fields)
    } catch (error) {
      record.actor = store.actorOf(name, options)
      throw error
    }
    if (operation.isPart?.(input as never) === true) record.isPart = true
    if (isReported && operation.isCount?.(input as never) === true) record.isCount = true
    // List the fields instead of spreading `checked`, because a spread that adds fields takes ten times as long.
    const call: Call = {
      deadlineMs: withTimeOf(operation, checked, store.rules).deadlineMs,
      signal: checked.signal,
      consistency: checked.consistency,
      ownConsistency: checked.ownConsistency,
      minRevision: checked.minRevision,
      requestId: checked.requestId,
      guard,
      caller: checked.caller,
      origin: checked.origin,
      options: checked.options,
      record,
      isDryRun: (input as { readonly dryRun?: unknown }).dryRun === true,
    }
    const access = accessOf(registration, input)
    if (store.order !== undefined && takesTurn(operation))
      called.turn = new OperationTurn(store.order, registration, call, input, this.#warnings)
    const waitedMs = (given as { readonly [WAITED_MS]?: number } | undefined)?.[WAITED_MS]
    if (waitedMs !== undefined) called.turn?.joinBacklog(waitedMs)
    // If the operation declares no permissions, the call is not authorized here. Its events should still name its
    // caller, so look the caller up.
    if (access === undefined) record.actor = store.actorOf(name, options)
    const admitting =
      access === undefined
        ? undefined
        : authorize(registration, store, withGuardAccess(access, guard), call, called.turn)
    const valid: CheckedCall = {
      registered: registration,
      store,
      call,
      input,
      signals,
      monitoring,
      memory: memoryIn(given),
      reads: this.#reads,
      clock: this.#clock,
    }
    return admitting instanceof Promise
      ? admittedLater(valid, admitting)
      : new AdmittedCall(valid, admitting, nowMs)
  }
}

/**
 * Returns the counter of unfinished calls in which this call is counted. A closing node waits for the counted calls,
 * for a limited time.
 *
 * Returns undefined for a call that the node aborts instead of waiting. These are the calls of plugins, long reads, and
 * long calls from another process. A call counts as long if its operation declares a `timeoutMs` of its own. A call
 * that one operation makes to another is not counted either, because it is part of the outer call.
 */
function counterFor(
  { effect, timeoutMs }: Operation,
  { unfinished, caller }: CalledStore,
): CallsInProgress | undefined {
  if (effect === 'read') return timeoutMs === undefined ? unfinished?.reads : undefined
  return timeoutMs === undefined || caller === 'application' ? unfinished?.writes : undefined
}

/**
 * Keeps the order of writes when one operation calls another through `call.store`. The inner call has no turn of its
 * own. So if it may write, it waits until the outer operation is allowed to write.
 */
const waitAsStep = ({ effect }: Operation, { steps }: CalledStore): Promise<void> | undefined =>
  effect === 'read' ? undefined : steps?.waitToWrite()

async function admittedLater(checked: CheckedCall, admitting: Promise<Admitted>): Promise<AdmittedCall> {
  return new AdmittedCall(checked, await admitting, checked.clock.monotonicMs())
}

/**
 * Creates the record that collects the data for the call's events. `registration` is undefined if the plugin is off.
 * The call then does nothing, and so counts as a read.
 */
const recordOf = (name: string, registration: Registered | undefined, store: CalledStore): CallRecord =>
  callRecord({ name, effect: registration?.operation.effect ?? 'read' }, store.caller, store.within)

/** Asks the operation whether its result has this mark. The call has succeeded, so a failure here is only reported. */
function isMarked(
  { plugin, name, operation, guard }: Registered,
  mark: 'isRefusal' | 'isRenewed',
  result: unknown,
): boolean {
  if (operation[mark] === undefined) return false
  return resultOrReport(plugin, `${name}.${mark}`, guard, () => operation[mark]!(result as never)) === true
}

/** Applies the timeout of the operation if neither the call nor its store sets one. */
export function withTimeOf(
  { timeoutMs }: Pick<Operation, 'timeoutMs'>,
  call: Call,
  rules: Pick<CallRules, 'timeoutMs'>,
): Call {
  if (timeoutMs === undefined || call.options.timeoutMs !== undefined) return call
  return { ...call, deadlineMs: call.deadlineMs - rules.timeoutMs + timeoutMs }
}

/** Returns the permissions that the caller needs before `run` starts, or undefined if the operation declares none. */
function accessOf(
  { plugin, name, options, operation: { access } }: Registered,
  input: object,
): readonly Access[] | undefined {
  if (access === 'public' || access === 'store') return undefined
  const demanded = typeof access === 'function' ? access(input as never, options) : access
  return checkAccessList(plugin, `operations.${name}.access`, demanded)
}

/**
 * Separates the call options from the input fields, which callers pass in one object. For example, `{ name: 'a',
 * timeoutMs: 500 }` becomes the input `{ name: 'a' }` and the options `{ timeoutMs: 500 }`. Fields whose value is
 * undefined are left out.
 *
 * @param tolerated for a `strict` operation, which refuses undefined input: the fields that may be undefined anyway.
 *   Undefined if the operation is not strict.
 * @param declared the input fields that the operation declares. A declared field counts as input even if it has the
 *   name of an option of a plugin that is off. A client does not know these fields and passes none. That does no harm,
 *   because the node separates options and input again.
 * @throws `INVALID_ARGUMENT` - the argument is not an object, or a strict operation is given an undefined field.
 */
export function splitGiven(
  name: string,
  rules: CallRules,
  argument: unknown,
  tolerated: readonly string[] | undefined,
  declared?: Fields,
): { readonly options: Record<string, unknown>; readonly input: Record<string, unknown> } {
  if (
    argument !== undefined &&
    (typeof argument !== 'object' || argument === null || Array.isArray(argument))
  ) {
    const text = `${name}: found ${describe(argument)}, expected an object`
    throw new ConcordError('INVALID_ARGUMENT', text)
  }
  const options: Record<string, unknown> = {}
  const input: Record<string, unknown> = {}
  for (const field of Object.keys(argument ?? {})) {
    const value = (argument as Record<string, unknown>)[field]
    const isDeclared = declared !== undefined && Object.hasOwn(declared, field)
    const isOption =
      BESIDE_INPUT.has(field) ||
      (field === 'guard' && !isDeclared && (declared !== undefined || value === undefined)) ||
      rules.pluginOptions.has(field) ||
      (isIgnoredToken(rules, field) && !isDeclared)
    // Even a strict operation accepts undefined for an option of a plugin that is off, as in `token:
    // process.env.TOKEN`. Such a field is not meant as input, so leaving it out changes nothing.
    const isTolerated =
      tolerated === undefined ||
      (value === undefined && (tolerated.includes(field) || Object.hasOwn(rules.off?.options ?? {}, field)))
    if (!isTolerated && !isOption) checkDefined(name, field, value)
    if (value === undefined) continue
    if (isOption) options[field] = value
    // Assigning to `__proto__` would replace the prototype of `input`, so define it as an ordinary field.
    else if (field === '__proto__') Object.defineProperty(input, field, { value, enumerable: true })
    else input[field] = value
  }
  return { options, input }
}

function iterableOf(result: unknown): AsyncIterable<unknown> {
  if (typeof result === 'object' && result !== null && Symbol.asyncIterator in result) {
    return result as AsyncIterable<unknown>
  }
  // The promise is discarded, so handle its rejection here. An unhandled rejection would end the process.
  if (result instanceof Promise) result.catch(() => undefined)
  throw new TypeError(`run returned ${describe(result)}, expected an async iterable`)
}

/**
 * Converts a failure of `run` into the error for the caller. Above all it decides the error's `outcome`. With
 * `not-applied`, the call has changed nothing. With `unknown`, it may have taken effect, so a retry could apply it
 * twice.
 *
 * - A `ConcordError` is normally passed on unchanged. But if the operation may write, the outcome becomes `unknown`
 *   when `run` has already written something, when the call timed out, or when the node stopped. For example, if the
 *   first of two puts succeeds and the second is refused, the call as a whole has taken effect in part.
 * - An `AbortError` gets the outcome `unknown` if the operation may write.
 * - Any other error is a fault of the plugin, and becomes `PLUGIN_FAILED`. Its outcome is `unknown` if the operation
 *   may write.
 *
 * @param hasChanged whether `run` has written something, or may have.
 */
function toCallerError(
  { plugin, name, operation }: Registered,
  error: unknown,
  hasChanged: boolean,
): unknown {
  const mayWrite = operation.effect !== 'read'
  if (error instanceof AbortError) return mayWrite ? new AbortError(error.cause, 'unknown') : error
  if (!ConcordError.is(error)) {
    const text = `plugin "${plugin}": ${name} failed: ${messageOf(error)}`
    const outcome = mayWrite ? 'unknown' : 'not-applied'
    return new ConcordError('PLUGIN_FAILED', text, {
      outcome,
      cause: error,
      details: { plugin, operation: name },
    })
  }
  const isGivenUp = error.code === 'TIMEOUT' || error.code === 'STOPPED'
  if (!mayWrite || error.outcome === 'unknown' || !(hasChanged || isGivenUp)) return error
  const { code, message, details } = error
  const text = `${message}; ${name} may have taken effect, or a part of it`
  return new ConcordError(code, text, { outcome: 'unknown', details, cause: error })
}
