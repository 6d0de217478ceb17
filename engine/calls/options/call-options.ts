/**
 * Checks the options of a store call, so that a mistake is refused instead of silently ignored. The error for a
 * misspelt option or a wrong type names the option, what was found and what was expected. In-process stores and remote
 * clients both use this file.
 *
 * `checkCall` turns the options into a `Call`, which the rest of the store passes around. A value comes from the call's
 * own options if it is there, otherwise from the defaults of its store (set by `db.with`, see store-defaults.ts), and
 * otherwise from the `CallRules`. Guards and signals are the exceptions: those of the call and of its store all apply.
 * A "guard" lets a write succeed only while a certain key, such as that of a lock, still exists.
 *
 * option-names.ts lists the options of each method. Plugins can declare further ones, such as the access `token`.
 */
import type { Touched } from '../../../core/api/operations.ts'
import type { Caller, CallRequest } from '../../../core/api/hook-events.ts'
import type {
  Consistency,
  Key,
  EntriesOptions,
  IncrementOptions,
  PutOptions,
  ReadOptions,
  TxnRequest,
} from '../../../core/api/types.ts'
import { invalidArgument } from '../../../core/base/arguments.ts'
import { isOptionsObject, isSignal } from '../../../core/base/guards.ts'
import { numberHint } from '../../../core/base/hints.ts'
import { joinSignals } from '../../helpers/joined-signal.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { AbortError, ConcordError } from '../../../core/errors.ts'
import type { Guards } from '../../../core/machine/index.ts'
import type { StoreDefaults } from '../../api/store.ts'
import type { CallRecord } from './call-record.ts'
import {
  OPTIONS,
  type OffPlugins,
  offPluginWith,
  optionsNotAnObject,
  unknownOption,
  withHint,
} from './option-names.ts'
import { checkGuard, combineGuards } from './guard.ts'

export { OPTIONS, type OffPlugins }

const MAX_TIMEOUT_MS = 2 ** 31 - 1
const MAX_REQUEST_ID_LENGTH = 128
/** The options that select keys or protect a write. A call may leave them out, but they must not be undefined. */
const STRICT_OPTIONS: ReadonlySet<string> = new Set([
  'guard',
  'prefix',
  'ifRevision',
  'ifAbsent',
  'expected',
  'condition',
])
const CONSISTENCIES: ReadonlySet<unknown> = new Set(['leader', 'strong', 'eventual'])

/** The defaults of a store that was not created by `with`. Its calls need not merge their options. */
export const NO_DEFAULTS: StoreDefaults = Object.freeze({})

/** The options of a call, copied once: getters and later changes by the caller have no effect. */
export type CopiedOptions = Omit<
  Partial<PutOptions & ReadOptions & IncrementOptions & EntriesOptions>,
  'by'
> & {
  readonly by?: unknown
  readonly [option: string]: unknown
}

/**
 * What hooks are told about the maker of a call through a plugin's store. To the rest of the node, all such calls have
 * the caller `plugin`. But a hook must tell one plugin from another, and from the outside callers that a route serves.
 */
export type CallOrigin = Pick<CallRequest, 'caller' | 'plugin'>

/** A validated call. */
export interface Call {
  /** When the call times out, in milliseconds of the monotonic clock. */
  readonly deadlineMs: number
  readonly signal: AbortSignal | undefined
  readonly consistency: Consistency
  /** The `consistency` among the options of this call itself, not a default. */
  readonly ownConsistency?: Consistency | undefined
  readonly minRevision: number
  readonly requestId: string | undefined
  /** The guards of the call and of its store, combined. Reads ignore them. */
  readonly guard?: Guards | undefined
  /** Who uses the store. */
  readonly caller: Caller
  readonly origin?: CallOrigin | undefined
  /** The options of the caller, merged over the store's defaults. */
  readonly options: CopiedOptions
  /** Collects what events such as `call.finished` report about the call. Optional if they have no listener. */
  readonly record?: CallRecord | undefined

  // `checkCall` leaves the remaining fields out. The code that runs a call adds them to a copy, where they apply.

  /** Tells a retry from a different call with the same request id, where comparing the encoded commands would not. */
  readonly fingerprint?: string | undefined
  /** The call will change nothing. The `authorize` hooks are told so in `CallRequest`. */
  readonly isDryRun?: boolean | undefined
  /** Set if a call that reads before it commits may have to wait for earlier calls while it runs. */
  readonly order?: OptimisticOrder | undefined
}

/**
 * Keeps a call that first reads and then commits from overtaking calls that were made before it. Such a call is a
 * transaction function, or a write with a condition on the value.
 */
export interface OptimisticOrder {
  readonly waitToRead?: WaitToRead | undefined
  /** Calls `propose` when the commit cannot overtake an earlier call. If it has to wait for that, calls `beforeWait`. */
  readonly commit?:
    | (<R>(request: TxnRequest, propose: () => Promise<R>, beforeWait: () => void) => Promise<R>)
    | undefined
}

export interface WaitToRead {
  /** Waits until certain writes to these keys have ended. Returns undefined if they have. Rejects like `TimedWaits.add`. */
  (keys: readonly Key[]): Promise<void> | undefined
  /** The keys of each of those writes that is still in progress. Undefined stands for all keys. */
  pending(): IteratorObject<readonly (Key | Touched)[] | undefined>
}

/** What is known of a call before its options are validated, if events are to report the call. */
export interface ReportedStart {
  readonly record: CallRecord
  /** When it was made, if that is known: monotonic milliseconds. */
  readonly startedMs?: number | undefined
}

/** What holds for all calls of a store: the clock, the fallback values, and which options plugins add. */
export interface CallRules {
  readonly nowMs: () => number
  readonly timeoutMs: number
  readonly consistency: Consistency
  /** Maps each option that an enabled plugin declares to the name of that plugin. */
  readonly pluginOptions: ReadonlyMap<string, string>
  /** Who uses the store. Default: the application. */
  readonly caller?: Caller | undefined
  readonly origin?: CallOrigin | undefined
  /** The plugins that are off, for errors about their options. */
  readonly off?: OffPlugins | undefined
  /** Called for each call whose token is ignored; see `isIgnoredToken`. */
  readonly onIgnoredToken?: (() => void) | undefined
}

/**
 * Whether the option is the token, and the plugin that checks tokens is off. Unlike other options of such a plugin it
 * is accepted, so that one program runs with and without the plugin.
 */
export const isIgnoredToken = (rules: CallRules, option: string): boolean =>
  option === 'token' && !rules.pluginOptions.has(option) && offPluginWith(option, rules.off) !== undefined

const NO_OPTIONS: CopiedOptions = Object.freeze({})

/**
 * Replaces a `token` that is present but undefined, as for a user who has sent none. Left undefined, it would look like
 * a call that mentions no token, which may be trusted. HTTP requests without a token get the same value.
 */
const ANONYMOUS = ''

/** Validates the options of a call, and fills in the defaults. `allowed` is usually one of the sets in `OPTIONS`. */
export function checkCall(
  rules: CallRules,
  defaults: StoreDefaults,
  options: object | undefined,
  allowed: ReadonlySet<string>,
  start?: ReportedStart,
): Call {
  const hasOptions = options !== undefined
  const callOptions = hasOptions ? copyAndCheckNames(rules, options, allowed) : NO_OPTIONS
  const { minRevision = 0, requestId, signal } = callOptions
  const timeoutMs = callOptions.timeoutMs ?? defaults.timeoutMs ?? rules.timeoutMs
  const consistency = callOptions.consistency ?? defaults.consistency ?? rules.consistency
  // The defaults were checked when the store was made.
  if (hasOptions) checkTypes({ timeoutMs, consistency, minRevision, requestId, signal })
  const guard = combineGuards(guardIn(callOptions.guard), guardIn(defaults.guard))
  const allOptions = hasOptions ? optionsInEffect(defaults, callOptions, guard) : (defaults as CopiedOptions)
  return {
    deadlineMs: (start?.startedMs ?? rules.nowMs()) + timeoutMs,
    signal: allOptions.signal,
    consistency,
    ownConsistency: callOptions.consistency,
    minRevision,
    requestId,
    guard,
    caller: rules.caller ?? 'application',
    origin: rules.origin,
    options: allOptions,
    record: start?.record,
  }
}

/** Copies the options, and refuses those that are neither `allowed` nor declared by a plugin. */
function copyAndCheckNames(rules: CallRules, options: object, allowed: ReadonlySet<string>): CopiedOptions {
  const copy: Record<string, unknown> = copyOf(options, allowed)
  for (const name of Object.keys(copy)) {
    const value = copy[name]
    if (rules.pluginOptions.has(name)) {
      // Copy a plugin's option deeply, so that the caller cannot change it later. The built-in options that hold
      // objects with data, `guard` and `expected`, are copied elsewhere.
      if (typeof value === 'object') copy[name] = copyArgument(value)
      else if (name === 'token' && value === undefined) copy[name] = ANONYMOUS
    } else if (!allowed.has(name)) {
      if (!isIgnoredToken(rules, name)) throw unknownOption(name, allowed, rules.off)
      ignoreToken(rules, value)
    } else if (value === undefined && STRICT_OPTIONS.has(name)) throw missingOption(name)
  }
  if (rules.origin?.plugin !== undefined && 'token' in copy) throw tokenOnOwnStore()
  return copy
}

/** The error for one of `STRICT_OPTIONS` that is undefined, as `{ guard: await db.getEntry(key) }` is once the key has expired. */
export const missingOption = (option: string): ConcordError =>
  invalidOption(option, undefined, 'a value, or no such option')

/** Refused even while access control is off, so that the author of a plugin sees the mistake at once. */
function tokenOnOwnStore(): ConcordError {
  const text =
    'option "token" is not an option of ctx.store, call.asPlugin, or a plugin\'s space or slice. In an operation, use call.store, call.space or call.propose to act as the caller, or call.asPlugin without a token to write as the plugin in the caller\'s name. Elsewhere, use ctx.routes.store.with({ token })'
  return new ConcordError('INVALID_OPTION', text, { details: { option: 'token' } })
}

function ignoreToken(rules: CallRules, token: unknown): void {
  // A number is probably a lock's fencing token, mistaken for this option. Ignoring it would leave the write
  // unprotected.
  if (typeof token === 'number')
    throw invalidOption('token', token, 'a string; a lock protects a write by its guard')
  if (token !== undefined) rules.onIgnoredToken?.()
}

function optionsInEffect(defaults: StoreDefaults, callOptions: CopiedOptions, guard?: Guards): CopiedOptions {
  const merged = defaults === NO_DEFAULTS ? callOptions : mergeOptions(defaults, callOptions)
  return guard === undefined ? merged : { ...merged, guard }
}

/**
 * Merges the options of a call, or of `with`, over the defaults of its store. An explicit `undefined` does not remove
 * a default. Otherwise a wrapper that passes on an optional argument could miss the abort of its store's signal.
 * The exception is `token`: a user who has none must not get the token of the store.
 */
export function mergeOptions(defaults: StoreDefaults, options: object | undefined): CopiedOptions {
  // This also runs for calls with invalid options. If `options` is a string, spreading it would add a field per
  // character.
  const merged: Record<string, unknown> = {
    ...defaults,
    ...(typeof options === 'object' ? options : undefined),
  }
  for (const name in defaults)
    if (merged[name] === undefined && name !== 'token') merged[name] = (defaults as CopiedOptions)[name]
  if (defaults.signal !== undefined)
    merged['signal'] = joinSignals(merged['signal'] as AbortSignal, defaults.signal)
  return merged
}

const guardIn = (guard: unknown): Guards | undefined => (guard === undefined ? undefined : checkGuard(guard))

/** Copies the options. Throws `INVALID_OPTION` if they are no object, with a hint that depends on `allowed`. */
export function copyOf(options: unknown, allowed: ReadonlySet<string>): CopiedOptions {
  if (isOptionsObject(options)) return { ...options }
  throw optionsNotAnObject(options, allowed)
}

/**
 * Checks the options of a call that has no deadline or token of its own, such as `tx.increment`, and returns a copy.
 * The errors are those of `checkCall`, or an `AbortError` if the option `signal` has aborted. An option that
 * the call lacks may be `undefined`, because a function that takes either `db` or `tx` often passes on its optional
 * arguments. That does not hold for `STRICT_OPTIONS`.
 *
 * @param collection the argument after the options. In `keys.map(tx.get, tx)` the method is a callback, which gets a
 *   position and the collection. That position is not taken for options.
 */
export function checkInnerCall(
  options: unknown,
  allowed: ReadonlySet<string>,
  collection: unknown,
): CopiedOptions {
  if (options === undefined || isCollection(collection)) return {}
  const copiedOptions = copyOf(options, allowed)
  for (const name of Object.keys(copiedOptions)) {
    const mayBeIgnored = copiedOptions[name] === undefined && !STRICT_OPTIONS.has(name)
    if (!allowed.has(name) && !mayBeIgnored) throw unknownOption(name, allowed)
  }
  checkTypes(copiedOptions)
  throwIfAborted({ signal: copiedOptions.signal })
  return copiedOptions
}

/**
 * For a call that has no token of its own, on a store that checks tokens. Refuses `token` even if it is undefined,
 * because the call of a user without a token would otherwise run with the permissions of the store.
 */
export function refuseInnerToken(options: unknown): void {
  if (typeof options !== 'object' || options === null || !Object.hasOwn(options, 'token')) return
  const text = 'option "token" is not an option of this call; make the call on db.with({ token })'
  throw new ConcordError('INVALID_OPTION', text, { details: { option: 'token' } })
}

const isCollection = (arg: unknown): boolean => typeof arg === 'object' && Symbol.iterator in Object(arg)

/** Checks what follows the key of a synchronous read, as in `local.get`. A number is the position of a callback. */
export function checkLocalRead(options: unknown, collection: unknown): void {
  if (options === undefined || typeof options === 'number') return
  const { consistency = 'eventual' } = checkInnerCall(options, OPTIONS.local, collection)
  if (consistency !== 'eventual')
    throw invalidOption('consistency', consistency, '"eventual" in a local read')
}

/** Checks those built-in options that are present. */
function checkTypes(options: Readonly<Record<string, unknown>>): void {
  const { timeoutMs, consistency, minRevision, requestId, signal } = options
  if (timeoutMs !== undefined && !isTimeout(timeoutMs)) {
    const expected = withHint(`a number from 1 to ${MAX_TIMEOUT_MS}`, numberHint(timeoutMs, 'milliseconds'))
    throw invalidOption('timeoutMs', timeoutMs, expected)
  }
  if (consistency !== undefined && !CONSISTENCIES.has(consistency))
    throw invalidOption('consistency', consistency, '"leader", "strong" or "eventual"')
  if (minRevision !== undefined && !isRevision(minRevision))
    throw invalidOption('minRevision', minRevision, 'a revision')
  if (requestId !== undefined && !isRequestId(requestId))
    throw invalidOption('requestId', requestId, `a string of 1 to ${MAX_REQUEST_ID_LENGTH} characters`)
  if (signal !== undefined && !isSignal(signal)) throw invalidOption('signal', signal, 'an AbortSignal')
}

const isTimeout = (ms: unknown): boolean => typeof ms === 'number' && ms >= 1 && ms <= MAX_TIMEOUT_MS

export function isRevision(value: unknown): value is number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0
}

function isRequestId(value: unknown): value is string {
  return (
    typeof value === 'string' &&
    value.length > 0 &&
    value.length <= MAX_REQUEST_ID_LENGTH &&
    value.isWellFormed()
  )
}

export const invalidOption = (option: string, input: unknown, expected: string): ConcordError =>
  invalidArgument(option, input, expected, { code: 'INVALID_OPTION' })

/**
 * Pass this to `invalidArgument` or `checkFields` to get an error without `details`.
 */
export const NO_DETAILS = { details: null } as const

/**
 * How much `withGrace` adds to a deadline. A read that waits for a leader fails up to one tick of the node's timer
 * after its deadline, and this is longer than that.
 */
export const GRACE_MS = 100

/**
 * Returns the call with a slightly later deadline, for code that waits for inner calls with the original deadline. The
 * inner calls then time out first, and the caller gets their errors, which are more precise.
 */
export const withGrace = <C extends { readonly deadlineMs: number }>(call: C): C => ({
  ...call,
  deadlineMs: call.deadlineMs + GRACE_MS,
})

/**
 * Throws if the call's signal has aborted. A wait on the log notices the signal by itself, so this is for other paths.
 */
export function throwIfAborted({ signal }: Pick<Call, 'signal'>): void {
  if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
}
