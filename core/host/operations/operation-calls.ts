/**
 * Runs a plugin's operation: validates options and input, checks the caller's permissions, calls `run` with the
 * call's deadline and signal, and reports the start and end through the hooks. HTTP, the command line and clients all
 * call the store's method, which calls this.
 */
import { within } from '../../base/deadline.ts'
import { describe } from '../../base/arguments.ts'
import { AbortError, ConcordError, messageOf } from '../../errors.ts'
import { TimeSlice } from '../../base/time.ts'
import { CallRights } from './call-rights.ts'
import type { Access } from '../../api/hook-events.ts'
import { authorizedStream, type Opened, OperationStream } from './operation-stream.ts'
import type { CalledStore, PluginCalls } from '../../store/plugin-calls.ts'
import { type Fields, type Operation, type OperationCall, targetIn } from './operation.ts'
import { checkDefined, checkInput, toleratedFields } from './operation-input.ts'
import { acceptsGuard } from './operation-guard.ts'
import { OpenStreams, StreamSource } from './open-streams.ts'
import type { Clock } from '../../ports.ts'
import {
  type BegunCall,
  type CallEvents,
  type CallRecord,
  callRecord,
  revisionIn,
} from '../../store/call-events.ts'
import { type Call, type CallRules, OPTIONS, isIgnoredToken, withGrace } from '../../store/call-options.ts'
import type { ReadBudget } from '../../store/read-budget.ts'
import { ReadMemory, memoryIn } from '../../store/read-memory.ts'
import type { Monitoring } from '../../store/access-monitor.ts'
import { fingerprintOf } from '../../store/write/copied-values.ts'
import { type OperationRequest, forRequest } from '../../store/write/first-result.ts'
import { cannotBeGuarded, withGuardAccess } from '../../store/write/guard.ts'
import type { CallerState, WriteAuthority } from '../state/space.ts'
import type { FollowedCall } from '../../tracing.ts'
import { type PluginMethod, pluginIsOff } from '../../store/store-methods.ts'
import type { StoreDefaults } from '../../api/store.ts'
import type { Revision, WriteOptions } from '../../api/types.ts'

/** An operation of a plugin that is on. */
export interface Registered {
  readonly plugin: string
  /** `hello`, `tokens.create`. */
  readonly name: string
  readonly operation: Operation
  /** What `setup` returned; undefined before. */
  readonly service: () => unknown
  /** The plugin's space and slice, written with the rights of a caller. */
  readonly stateFor: (authority: WriteAuthority) => CallerState
}

/**
 * Options that are passed together with an input, so no input field may have one of these names. `guard` is not among them:
 * clients send it with the input, and it is an option unless the operation has such a field.
 */
export const BESIDE_INPUT: ReadonlySet<string> = new Set([...OPTIONS.read, 'requestId'])
const WITH_REQUEST_ID: ReadonlySet<string> = new Set([...OPTIONS.with, 'requestId'])
/** A call of an operation, as it was made. */
interface Called {
  readonly given: unknown
  readonly store: CalledStore
  readonly record: CallRecord
  /** See `OperationCall.calledAt`. */
  readonly calledAt: Revision
  /** Only for a stream. */
  readonly monitoring?: Monitoring
}

/** An admitted call: its checked options, and the work that is left to do. */
interface Entered {
  readonly call: Call
  readonly rights: CallRights
  /** Whether `run` has written something before it failed with this error. */
  readonly hasChanged: (error: unknown) => boolean
  readonly input: object
  /** @param calledAt replaces that of the call. */
  readonly work: (calledAt?: Revision) => unknown
  /** For a caller in this process; that of another one belongs to its request. */
  readonly ownMemory: ReadMemory | undefined
}

/** How long a call may occupy the event loop before `pause` yields. */
const SLICE_MS = 5

/** One for all calls: capturing a stack takes longer than a small write. */
const CALL_IS_OVER = new Error('the call is over')

/** All operations of the plugins of one node. */
export class OperationCalls implements PluginCalls {
  readonly whileAuthorized = authorizedStream
  readonly #operations: ReadonlyMap<string, Registered>
  readonly #events: CallEvents
  readonly #clock: Clock
  readonly #reads: ReadBudget
  /** Open streams: they have no deadline, and a closing node does not wait for them. */
  readonly #streams = new OpenStreams()
  readonly #closing = new AbortController()
  /** Calls in progress that return a promise. */
  readonly #running = new Set<AbortController>()

  constructor(
    operations: ReadonlyMap<string, Registered>,
    events: CallEvents,
    clock: Clock,
    reads: ReadBudget,
  ) {
    this.#reads = reads
    this.#operations = operations
    this.#events = events
    this.#clock = clock
  }

  /**
   * Ends the streams of applications and clients (`others`), and later those of plugins (`all`), which finish their
   * work first.
   */
  close(error: ConcordError, scope: 'others' | 'all'): void {
    if (scope === 'all') {
      this.#closing.abort(error)
      for (const abort of this.#running) abort.abort(error)
    }
    this.#streams.end(error, (caller) => scope === 'all' || caller !== 'plugin')
  }

  /** Returns a promise, or a stream. Never throws. */
  invoke(name: string, method: PluginMethod, given: unknown, store: CalledStore): unknown {
    const registered = this.#operations.get(name)
    if (registered === undefined ? method.isStream : registered.operation.stream === true) {
      return this.#stream(name, registered ?? pluginIsOff(name, method), given, store)
    }
    const followed = this.#events.startSpan(name, store.caller, store.within)
    const run = (): Promise<unknown> => this.#answer(name, method, registered, given, store, followed)
    return followed === undefined ? run() : followed.run(run)
  }

  #answer(
    name: string,
    method: PluginMethod,
    registered: Registered | undefined,
    given: unknown,
    store: CalledStore,
    followed: FollowedCall | undefined,
  ): Promise<unknown> {
    const record = recordOf(name, registered, store)
    const begun = this.#begin(registered, record, followed)
    const result =
      registered === undefined
        ? Promise.reject(pluginIsOff(name, method))
        : this.#run(registered, { given, store, record, calledAt: store.revision() })
    if (begun !== undefined) {
      result.then(
        // The result of a read may be an application's value that has a field `revision`.
        (done: unknown) => {
          if (record.target !== undefined) record.target = withId(record.target, done)
          begun.ended({
            error: undefined,
            revision: registered?.operation.effect === 'read' ? undefined : revisionIn(done),
          })
        },
        (error: unknown) => begun.ended({ error }),
      )
    }
    const isRead = registered === undefined || registered.operation.effect === 'read'
    return isRead || store.hold === undefined ? result : store.hold(result)
  }

  #begin(
    one: Registered | undefined,
    record: CallRecord,
    followed: FollowedCall | undefined,
  ): BegunCall | undefined {
    const own = one?.operation.stream === true ? this.#events.opened : undefined
    if (followed === undefined && !this.#events.isWanted(own)) return undefined
    return this.#events.begin(record, followed)
  }

  async #run(one: Registered, called: Called): Promise<unknown> {
    const { store } = called
    const abort = new AbortController()
    const startedMs = this.#clock.monotonicMs()
    const { call, rights, hasChanged, work, ownMemory } = await this.#enter(one, called, abort.signal)
    const mayWrite = one.operation.effect !== 'read'
    const forwardAbort = (): void => abort.abort(call.signal?.reason)
    if (this.#closing.signal.aborted) abort.abort(this.#closing.signal.reason)
    else if (call.signal?.aborted === true) forwardAbort()
    call.signal?.addEventListener('abort', forwardAbort)
    this.#running.add(abort)
    try {
      // A store call that waits for the same deadline knows the cause, and whether it may have taken effect.
      const deadline = withGrace({ deadlineMs: call.deadlineMs, signal: abort.signal })
      const result = await within(this.#clock, deadline, Promise.resolve(work()), () => timedOut(one))
      // A call that writes is checked with each command, and may revoke its own token.
      if (mayWrite) store.changed?.()
      else rights.checkResult(this.#clock.monotonicMs() - startedMs)
      return result
    } catch (error) {
      abort.abort(error)
      const shown = toCallerError(
        one,
        this.#isCausedByClosing(error) ? this.#closing.signal.reason : error,
        hasChanged(error),
      )
      if ((shown as ConcordError).outcome === 'unknown') store.changed?.()
      throw shown
    } finally {
      this.#running.delete(abort)
      call.signal?.removeEventListener('abort', forwardAbort)
      abort.abort(CALL_IS_OVER)
      ownMemory?.detach()
    }
  }

  #isCausedByClosing(error: unknown): boolean {
    const { aborted, reason } = this.#closing.signal
    return aborted && error instanceof AbortError && error.cause === reason
  }

  #stream(name: string, one: Registered | ConcordError, given: unknown, store: CalledStore): OperationStream {
    let begun: BegunCall | undefined
    let monitoring: Monitoring | undefined
    const calledAt = store.revision()
    const { replay } = store.admission
    const isDuringReplay = replay?.isOver === false
    const known = one instanceof Error ? undefined : one
    const record = recordOf(name, known, store)
    // Nothing starts, and no resources are held, before the first record is requested.
    const open = async (signal: AbortSignal): Promise<Opened> => {
      // The trace of an endless stream, such as a watch, would never end.
      const isFollowed = known !== undefined && known.operation.resumable !== true
      const followed = isFollowed ? this.#events.startSpan(name, store.caller, store.within) : undefined
      begun = this.#begin(known, record, followed)
      if (one instanceof Error) throw one
      this.#closing.signal.throwIfAborted()
      const source = new StreamSource(begun?.ended)
      this.#streams.add(record, stream, store.caller, source.dropped)
      monitoring = store.monitor.start(stream)
      const { call, input, work, rights, hasChanged, ownMemory } = await this.#enter(
        one,
        { given, store, record, calledAt, monitoring },
        signal,
      )
      stream.endWith(call.signal)
      let isOpened = false
      return {
        source: async (revision) => {
          try {
            return source.from(iterableOf(await work(revision)))
          } finally {
            ownMemory?.detach()
          }
        },
        calledAt: isDuringReplay && beginsNow(one.operation, input) ? replay.finalRevision(signal) : calledAt,
        reauthorize: () => {
          rights.recheck()
          if (isOpened) return
          isOpened = true
          begun?.opened()
        },
        pause: this.#newPause(),
        toCallerError: (error) => toCallerError(one, error, hasChanged(error)),
      }
    }
    const stream = new OperationStream(open, ({ error, records }) => {
      this.#streams.delete(record)
      monitoring?.stop()
      begun?.ended({ error, records })
    })
    return stream
  }

  /**
   * Validates and authorizes the call.
   *
   * @param signal of this call alone. The caller's own may belong to the whole application, so it gets few listeners, which
   *   are removed again.
   */
  async #enter(
    one: Registered,
    { given, store, record, calledAt, monitoring }: Called,
    signal: AbortSignal,
  ): Promise<Entered> {
    const { plugin, name, operation, service } = one
    const { options, input: fields } = splitGiven(
      name,
      store.rules,
      given,
      toleratedFields(operation),
      operation.input ?? {},
    )
    const checked = store.check(options, operation.requestId === true ? WITH_REQUEST_ID : OPTIONS.with)
    // A read ignores the guard of its store.
    const hasGuard = checked.guard !== undefined && (operation.effect !== 'read' || 'guard' in options)
    if (hasGuard && !acceptsGuard(operation)) throw cannotBeGuarded(name)
    const guard = hasGuard ? checked.guard : undefined
    if (operation.target !== undefined) record.target = targetIn(operation.target, fields)
    const input = checkedInput(one, fields, () => {
      record.actor = store.actorOf(name, options)
    })
    if (operation.isPart?.(input as never) === true) record.isPart = true
    const isDryRun = (input as { readonly dryRun?: unknown }).dryRun === true
    const call = { ...withTimeOf(operation, checked, store.rules), record, isDryRun, guard }
    const access = accessOf(operation, input)
    // The calls that `run` makes are authorized, but the events of this call name its caller, too.
    if (access === undefined) record.actor = store.actorOf(name, options)
    const admitted =
      access === undefined ? undefined : await store.admit(name, withGuardAccess(access, guard), call)
    const rights = new CallRights(one, store, call, admitted, monitoring)
    const limits = (): Pick<StoreDefaults, 'signal' | 'timeoutMs'> => {
      // A stream has no deadline: each of its store calls has its own.
      if (operation.stream === true) return { signal }
      return {
        signal,
        timeoutMs: Math.max(1, Math.min(call.deadlineMs - this.#clock.monotonicMs(), 2 ** 31 - 1)),
      }
    }
    const { requestId: _, ...ofStore } = {
      ...options,
      ...limits(),
      ...(hasGuard && { guard }),
    } as StoreDefaults & {
      readonly requestId?: string
    }
    let isChanged = false
    let hasProposed = false
    const changed = (): void => {
      isChanged = true
      store.changed?.()
    }
    const { requestId } = call
    const request: OperationRequest | undefined =
      requestId === undefined ? undefined : { requestId, fingerprint: undefined }
    const state = one.stateFor({
      defaults: () => forRequest({ ...limits(), guard }, request),
      admit: () => rights.admitWrite(),
      changed,
    })
    const scanParts = { plugin, clock: this.#clock, onAdmitted: rights.onScan }
    const ofRequest = memoryIn(given)
    const memory = ofRequest ?? new ReadMemory(this.#reads, store.caller, false)
    if (operation.stream === true) memory.beginStream()
    memory.deadline = { deadlineMs: operation.stream === true ? Infinity : call.deadlineMs, signal }
    const operationCall: OperationCall = {
      service: service(),
      store: store.scopedStore(name, forRequest(ofStore, request), changed),
      space: state,
      propose: async <Result>(command: unknown, more?: WriteOptions) => {
        const answer = await state.proposeSlice(command, { requestId: call.requestId, ...more })
        hasProposed = true
        return answer as Result
      },
      mayRead: (keys) => store.admission.mayRead(call, keys),
      afterReadHooks: (stored) => {
        const { admission } = store
        const reading = admitted ?? admission.admit(name, [{ permission: 'read', key: stored.key }], call)
        return admission.afterReadHooks(stored.value, stored, reading.request)
      },
      token: call.options.token,
      actor: admitted?.request.actor,
      requestId,
      firstResult: async () => {
        if (request === undefined) return undefined
        // The order of the fields depends on the caller.
        const sorted = Object.entries(input).toSorted(([a], [b]) => (a < b ? -1 : 1))
        request.fingerprint ??= fingerprintOf(call, [name, sorted])
        return state.firstResult(call, request.fingerprint)
      },
      calledAt,
      signal,
      scan: (range, pick) => store.scan(scanParts, ofStore, range, pick),
      memory,
      pause: this.#newPause(),
    }
    return {
      ownMemory: ofRequest === undefined ? memory : undefined,
      call,
      rights,
      hasChanged: (error) => isChanged || (hasProposed && !mayBeAnswerOfSlice(error)),
      input,
      work: (at) => {
        const begun = at === undefined ? operationCall : { ...operationCall, calledAt: at }
        return operation.run(begun as never, input as never)
      },
    }
  }

  /** The `pause` of one call. */
  #newPause(): () => Promise<void> | undefined {
    const slice = new TimeSlice(this.#clock, SLICE_MS)
    return () => (slice.isOver ? slice.next() : undefined)
  }
}

/** @param one undefined: its plugin is off, so the call does nothing. */
const recordOf = (name: string, one: Registered | undefined, store: CalledStore): CallRecord =>
  callRecord({ name, effect: one?.operation.effect ?? 'read' }, store.caller, store.within)

/** Whether a stream delivers what happens from its call on, and so needs the revision that is current. */
function beginsNow({ resumable }: Operation, input: object): boolean {
  const { after, snapshot } = input as { readonly after?: unknown; readonly snapshot?: unknown }
  return resumable === true && after === undefined && snapshot !== true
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

/** A slice refuses a command by its result, which `run` turns into an error: that command has changed nothing. */
const mayBeAnswerOfSlice = (error: unknown): boolean =>
  ConcordError.is(error) && !error.retryable && error.code !== 'UNAUTHORIZED' && error.code !== 'GUARD_FAILED'

/** The permissions to check here; undefined: none. */
function accessOf({ access }: Operation, input: object): readonly Access[] | undefined {
  if (access === 'public' || access === 'store') return undefined
  return typeof access === 'function' ? access(input as never) : access
}

/**
 * Separates the call options from the input fields, which callers pass in one object.
 *
 * @param declared the fields of the input: one may have the name of an option of a plugin that is off. A client does not
 *   know them, and need not: the node separates both again.
 * @throws `INVALID_ARGUMENT` - the argument is not an object.
 */
export function splitGiven(
  name: string,
  rules: CallRules,
  given: unknown,
  tolerated: readonly string[] | undefined,
  declared?: Fields,
): { readonly options: Record<string, unknown>; readonly input: Record<string, unknown> } {
  if (given !== undefined && (typeof given !== 'object' || given === null || Array.isArray(given))) {
    const text = `${name}: found ${describe(given)}, expected an object`
    throw new ConcordError('INVALID_ARGUMENT', text)
  }
  const options: Record<string, unknown> = {}
  const input: Record<string, unknown> = {}
  for (const field of Object.keys(given ?? {})) {
    const value = (given as Record<string, unknown>)[field]
    const isDeclared = declared !== undefined && Object.hasOwn(declared, field)
    const isOption =
      BESIDE_INPUT.has(field) ||
      (field === 'guard' && !isDeclared && (declared !== undefined || value === undefined)) ||
      rules.pluginOptions.has(field) ||
      (isIgnoredToken(rules, field) && !isDeclared)
    // An undefined option of a plugin that is off, such as `token: process.env.TOKEN`, selects nothing.
    const isTolerated =
      tolerated === undefined ||
      (value === undefined && (tolerated.includes(field) || Object.hasOwn(rules.off?.options ?? {}, field)))
    if (!isTolerated && !isOption) checkDefined(name, field, value)
    if (value === undefined) continue
    if (isOption) options[field] = value
    // An assignment would replace the prototype.
    else if (field === '__proto__') Object.defineProperty(input, field, { value, enumerable: true })
    else input[field] = value
  }
  return { options, input }
}

/** @param onInvalid called before the error about an invalid input is thrown. */
function checkedInput(
  { name, operation }: Registered,
  fields: Readonly<Record<string, unknown>>,
  onInvalid: () => void,
): object {
  try {
    return checkInput(name, operation.input ?? {}, fields)
  } catch (error) {
    onInvalid()
    throw error
  }
}

/** Adds the id of what the call has created. */
function withId(target: string, done: unknown): string {
  const { id } = Object(done) as { readonly id?: unknown }
  return typeof id !== 'string' || target.split(' ').includes(id) ? target : `${target} ${id}`
}

function iterableOf(found: unknown): AsyncIterable<unknown> {
  if (typeof found === 'object' && found !== null && Symbol.asyncIterator in found) {
    return found as AsyncIterable<unknown>
  }
  // Without a handler its rejection would end the process.
  if (found instanceof Promise) found.catch(() => undefined)
  throw new TypeError(`run returned ${describe(found)}, expected an async iterable`)
}

const timedOut = ({ name }: Registered): ConcordError =>
  new ConcordError('TIMEOUT', `${name} has not ended in time`, { outcome: 'not-applied', retryable: true })

/**
 * The error for the caller. Errors of the store are passed on unchanged, unless the call had already written something:
 * then the outcome is unknown, and no client may retry by itself. Any other error is a fault of the plugin, and the outcome
 * is unknown if the call may write. The same holds for such a call after a timeout, and when the node stops.
 *
 * @param hasChanged whether `run` has written something.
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
