/**
 * Checks the options of a store call, so that a mistake is refused instead of silently ignored. The error for a
 * misspelt option or a wrong type names the option, what was found and what was expected. In-process stores and remote
 * clients both use this file.
 *
 * `checkCall` turns the options into a `Call`, which the rest of the store passes around. A value comes from the call's
 * own options if it is there, otherwise from the defaults of its store (set by `db.with`, see `checkDefaults`), and
 * otherwise from the `CallRules`. Guards are the exception: those of the call and of its store all apply. The last part
 * of the file checks TTLs and the items of batches, and converts the seconds of the public API to milliseconds.
 *
 * Plugins can declare further options, such as `token`, the caller's access token. A plugin is "off" if it is not
 * enabled on this node. A "guard" lets a write succeed only while a certain key, such as that of a lock, still exists.
 */
import { TOKEN_HOLDER } from '../private-interfaces/token-holder.ts'
import { type LimitsRequest, REPORT_LIMITS } from '../private-interfaces/call-limits.ts'
import type { CallRecord } from './call-events.ts'
import { copyArgument } from '../../core/codec/copy-argument.ts'
import { checkKey } from '../../core/codec/index.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import { checkFields, describe, invalidArgument } from '../../core/base/arguments.ts'
import type { Caller, CallRequest } from '../../core/api/hook-events.ts'
import type { StoreDefaults } from '../api/store.ts'
import type { PluginMethod } from './store-methods.ts'
import type { Guards } from '../../core/machine/index.ts'
import { checkGuard, combineGuards, NO_GUARD } from './write/guard.ts'
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import { didYouMeanOption, numberHint, optionElsewhere, secondsIn } from '../../core/base/hints.ts'
import type {
  Consistency,
  EntriesOptions,
  IncrementOptions,
  Key,
  PutItem,
  PutOptions,
  ReadOptions,
  TouchItem,
  TxnRequest,
} from '../../core/api/types.ts'
import { abridge, quote } from '../../core/base/quote.ts'

const MAX_TIMEOUT_MS = 2 ** 31 - 1
const MAX_REQUEST_ID_LENGTH = 128

const CALL_OPTIONS = ['timeoutMs', 'signal']
const READ_OPTIONS = [...CALL_OPTIONS, 'consistency', 'minRevision']
const WRITE_OPTIONS = [...CALL_OPTIONS, 'requestId', 'guard']

/** The options of each method, besides those that plugins declare. */
export const OPTIONS = {
  defaults: new Set([...CALL_OPTIONS, 'consistency']),
  call: new Set(CALL_OPTIONS),
  /** The defaults of `with`. */
  with: new Set([...CALL_OPTIONS, 'consistency', 'guard']),
  txnFunction: new Set([...CALL_OPTIONS, 'guard']),
  /** `status` ignores a default `consistency`, because a node without a leader must still report its status. */
  status: new Set([...CALL_OPTIONS, 'consistency']),
  read: new Set(READ_OPTIONS),
  local: new Set([...CALL_OPTIONS, 'consistency']),
  entries: new Set([...READ_OPTIONS, 'prefix', 'after', 'keysOnly']),
  write: new Set(WRITE_OPTIONS),
  put: new Set([...WRITE_OPTIONS, 'ttl']),
  putIf: new Set([...WRITE_OPTIONS, 'ttl', 'ifRevision', 'ifAbsent', 'expected', 'condition']),
  deleteIf: new Set([...WRITE_OPTIONS, 'ifRevision', 'expected', 'condition']),
  increment: new Set([...WRITE_OPTIONS, 'by', 'ttl']),
} as const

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
  /** Tells a retry from a different call with the same request id, where comparing the encoded commands would not. */
  readonly fingerprint?: string | undefined
  /** The options of the caller, merged over the store's defaults. */
  readonly options: CopiedOptions
  /** Collects what events such as `call.finished` report about the call. Optional if they have no listener. */
  readonly record?: CallRecord | undefined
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
  /** The waits before a read and before the commit. Each returns undefined if there is nothing to wait for. */
  readonly waitToRead?: ((keys: readonly Key[]) => Promise<void> | undefined) | undefined
  waitToCommit(request: TxnRequest): Promise<void> | undefined
  /** Is told of each commit that has been started, with its pending result. Returns the promise to await instead. */
  proposed?<R>(result: Promise<R>): Promise<R>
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
 * Whether the option is the token, and the plugin that checks tokens is off. Unlike other options of such a plugin it is
 * accepted, so that one program runs with and without the plugin.
 */
export const isIgnoredToken = (rules: CallRules, option: string): boolean =>
  option === 'token' && !rules.pluginOptions.has(option) && ownerOf(option, rules.off) !== undefined

/** What is known of plugins that are off, for errors that name them. Plain data, which a node sends to its clients. */
export interface OffPlugins {
  /** Maps each option that such a plugin declares to the name of the plugin. */
  readonly options: Readonly<Record<string, string>>
  /** Plugins whose options are unknown, because their code is not loaded. */
  readonly silent: readonly string[]
  /** Operations that they would add to the store, by name. Absent on nodes of earlier versions. COMPAT(wire, b806cff) */
  readonly operations?: Readonly<Record<string, PluginMethod>> | undefined
}

/** Validates the options of a call, and fills in the defaults. `allowed` is usually one of the sets in `OPTIONS`. */
export function checkCall(
  rules: CallRules,
  defaults: StoreDefaults,
  options: object | undefined,
  allowed: ReadonlySet<string>,
  start?: ReportedStart,
): Call {
  if (options !== undefined) return checkGiven(rules, defaults, copyOf(options, allowed), allowed, start)
  return {
    deadlineMs: (start?.startedMs ?? rules.nowMs()) + (defaults.timeoutMs ?? rules.timeoutMs),
    signal: defaults.signal,
    consistency: defaults.consistency ?? rules.consistency,
    minRevision: 0,
    requestId: undefined,
    guard: guardIn(rules, defaults.guard),
    caller: rules.caller ?? 'application',
    origin: rules.origin,
    options: defaults as CopiedOptions,
    record: start?.record,
  }
}

function checkGiven(
  rules: CallRules,
  defaults: StoreDefaults,
  callOptions: CopiedOptions,
  allowed: ReadonlySet<string>,
  start: ReportedStart | undefined,
): Call {
  for (const name of Object.keys(callOptions)) {
    if (rules.pluginOptions.has(name)) {
      // Copy a plugin's option deeply, so that the caller cannot change it later. The built-in options that hold
      // objects with data, `guard` and `expected`, are copied elsewhere.
      if (typeof callOptions[name] === 'object')
        (callOptions as Record<string, unknown>)[name] = copyArgument(callOptions[name])
      continue
    }
    if (allowed.has(name)) continue
    if (!isIgnoredToken(rules, name)) throw unknownOption(name, allowed, rules.off)
    if (callOptions[name] === undefined) continue
    // A number is probably a lock's fencing token, mistaken for this option. Ignoring it would leave the write
    // unprotected.
    if (typeof callOptions[name] === 'number')
      throw invalidOption(name, callOptions[name], 'a string; a lock protects a write by its guard')
    rules.onIgnoredToken?.()
  }
  const { minRevision = 0, requestId, signal = defaults.signal } = callOptions
  const timeoutMs = callOptions.timeoutMs ?? defaults.timeoutMs ?? rules.timeoutMs
  const consistency = callOptions.consistency ?? defaults.consistency ?? rules.consistency
  checkTypes({ timeoutMs, consistency, minRevision, requestId, signal })
  const guard = combineGuards(guardIn(rules, callOptions.guard), guardIn(rules, defaults.guard))
  const merged = defaults === NO_DEFAULTS ? callOptions : mergeOptions(defaults, callOptions)
  const options: CopiedOptions = guard === undefined ? merged : { ...merged, guard }
  const caller = rules.caller ?? 'application'
  return {
    deadlineMs: (start?.startedMs ?? rules.nowMs()) + timeoutMs,
    signal,
    consistency,
    ownConsistency: callOptions.consistency,
    minRevision,
    requestId,
    guard,
    caller,
    origin: rules.origin,
    options,
    record: start?.record,
  }
}

/**
 * Merges the options of a call, or of `with`, over the defaults of its store. An explicit `undefined` never removes a
 * default. Otherwise a wrapper that passes on an optional argument could gain permissions, write without its lock, or miss
 * the abort of its store's signal.
 */
export function mergeOptions(defaults: StoreDefaults, options: object | undefined): CopiedOptions {
  // This also runs for calls with invalid options. If `options` is a string, spreading it would add a field per
  // character.
  const merged: Record<string, unknown> = {
    ...defaults,
    ...(typeof options === 'object' ? options : undefined),
  }
  for (const name in defaults)
    if (merged[name] === undefined) merged[name] = (defaults as CopiedOptions)[name]
  return merged
}

/**
 * Validates the option `guard`. A plugin may declare an option of the same name. In that case a value without
 * `createRevision` is taken to be the plugin's, and is no guard.
 */
function guardIn({ pluginOptions }: CallRules, input: unknown): Guards | undefined {
  if (input === undefined) return undefined
  return pluginOptions.has('guard') && !('createRevision' in Object(input)) ? undefined : checkGuard(input)
}

/** Copies the options. Throws `INVALID_OPTION` if they are no object, with a hint that depends on `allowed`. */
export function copyOf(options: unknown, allowed: ReadonlySet<string>): CopiedOptions {
  if (typeof options === 'object' && options !== null && !Array.isArray(options)) return { ...options }
  const advice = dot(asOption(options, allowed))
  throw new ConcordError('INVALID_OPTION', `options: found ${describe(options)}, expected an object${advice}`)
}

/**
 * Checks the options of a call that has no deadline or token of its own, such as `tx.increment`, and returns a copy.
 * The errors are those of `checkCall`, or an `AbortError` if the option `signal` has aborted. Any option may be
 * `undefined`, because a function that takes either `db` or `tx` often passes on its optional arguments.
 *
 * @param collection the argument after the options. In `keys.map(tx.get, tx)` the method is a callback, which gets a
 *   position and the collection. That position is not taken for options.
 */
export function checkInnerCall(
  options: unknown,
  allowed: ReadonlySet<string>,
  collection: unknown,
): CopiedOptions {
  if (options === undefined || (typeof collection === 'object' && Symbol.iterator in Object(collection)))
    return {}
  const copiedOptions = copyOf(options, allowed)
  for (const name of Object.keys(copiedOptions))
    if (!allowed.has(name) && copiedOptions[name] !== undefined) throw unknownOption(name, allowed, undefined)
  const { timeoutMs = 1, consistency = 'leader', minRevision = 0, signal } = copiedOptions
  checkTypes({ timeoutMs, consistency, minRevision, signal })
  throwIfAborted({ signal })
  return copiedOptions
}

/** Checks what follows the key of a synchronous read, as in `local.get`. A number is the position of a callback. */
export function checkLocalRead(options: unknown, collection: unknown): void {
  if (options === undefined || typeof options === 'number') return
  const { consistency = 'eventual' } = checkInnerCall(options, OPTIONS.local, collection)
  if (consistency !== 'eventual')
    throw invalidOption('consistency', consistency, '"eventual" in a local read')
}

/**
 * Returns a hint for a caller who has passed a TTL, an amount or a prefix in place of the options, as other stores take
 * them. It also recognizes Redis's `'EX', 60`.
 */
function asOption(argument: unknown, allowed: ReadonlySet<string>): string {
  if (typeof argument === 'number') {
    const meant = ['by', 'ttl'].find((name) => allowed.has(name))
    return meant === undefined ? '' : ` Write { ${meant}: ${describe(argument)} }`
  }
  if (typeof argument !== 'string') return ''
  if (allowed.has('prefix')) return ` Write { prefix: ${describe(argument)} }`
  const isTtl =
    allowed.has('ttl') && (secondsIn(argument) !== undefined || optionElsewhere(argument) === 'ttl')
  return isTtl ? ` Write { ttl: ${secondsIn(argument) ?? 'SECONDS'} }` : ''
}

function unknownOption(
  name: string,
  allowed: ReadonlySet<string>,
  off: OffPlugins | undefined,
): ConcordError {
  const owner = ownerOf(name, off)
  const option = `option ${quote(name)}`
  if (owner !== undefined) {
    const advice = `Turn it on: plugins: { ${JSON.stringify(owner)}: true }`
    return new ConcordError(
      'INVALID_OPTION',
      `${option} belongs to the plugin ${owner}, which is not on here. ${advice}`,
      { details: { option: name, plugin: owner } },
    )
  }
  const silent = off?.silent ?? []
  const perhaps =
    silent.length === 0 ? '' : `. It may belong to a plugin that is off here: ${silent.join(', ')}`
  return new ConcordError(
    'INVALID_OPTION',
    `${option} is not an option of this call; it takes ${[...allowed].join(', ')}${perhaps || dot(didYouMeanOption(name, allowed)) || ofConditionalWrite(name, allowed)}`,
    { details: { option: abridge(name) } },
  )
}

/**
 * Returns a hint to use `putIf` if a plain write was given a condition, which other stores take as an option of `set`.
 */
function ofConditionalWrite(name: string, allowed: ReadonlySet<string>): string {
  const option = OPTIONS.putIf.has(name) ? name : optionElsewhere(name)
  const isCondition = option !== undefined && OPTIONS.putIf.has(option) && !OPTIONS.put.has(option)
  return isCondition && WRITE_OPTIONS.every((writeOption) => allowed.has(writeOption))
    ? `. "${option}" is an option of putIf${OPTIONS.deleteIf.has(option) ? ' and deleteIf' : ''}`
    : ''
}

/** Puts a full stop before a hint, if there is one, to end the message to which the hint is appended. */
const dot = (sentence: string): string => (sentence === '' ? '' : `.${sentence}`)

const ownerOf = (option: string, off: OffPlugins | undefined): string | undefined =>
  off !== undefined && Object.hasOwn(off.options, option) ? off.options[option] : undefined

function checkTypes(options: Readonly<Record<string, unknown>>): void {
  const { timeoutMs, consistency, minRevision, requestId, signal } = options
  if (!(typeof timeoutMs === 'number' && timeoutMs >= 1 && timeoutMs <= MAX_TIMEOUT_MS)) {
    const hint = dot(numberHint(timeoutMs, 'milliseconds'))
    throw invalidOption('timeoutMs', timeoutMs, `a number from 1 to ${MAX_TIMEOUT_MS}${hint}`)
  }
  if (consistency !== 'leader' && consistency !== 'strong' && consistency !== 'eventual')
    throw invalidOption('consistency', consistency, '"leader", "strong" or "eventual"')
  if (!isRevision(minRevision)) throw invalidOption('minRevision', minRevision, 'a revision')
  if (requestId !== undefined && !isRequestId(requestId))
    throw invalidOption('requestId', requestId, `a string of 1 to ${MAX_REQUEST_ID_LENGTH} characters`)
  if (signal !== undefined && !isSignal(signal)) throw invalidOption('signal', signal, 'an AbortSignal')
}

/** Checks the fields, not the class, because jsdom has its own `AbortSignal`. */
function isSignal(input: unknown): boolean {
  const { aborted, addEventListener } = Object(input) as Partial<AbortSignal>
  return typeof aborted === 'boolean' && typeof addEventListener === 'function'
}

export const invalidOption = (option: string, input: unknown, expected: string): ConcordError =>
  invalidArgument(option, input, expected, { code: 'INVALID_OPTION' })

/**
 * Pass this to `invalidArgument` or `checkFields` to get an error without `details`.
 */
export const NO_DETAILS = { details: null } as const

/**
 * Returns the defaults for `store.with(newDefaults)`, where `current` are the defaults of `store`. They are copied and
 * checked here, once, instead of in every call.
 *
 * Two internal requests also arrive through `with`. `REPORT_LIMITS` asks for the store's default timeout and signal,
 * and `NO_GUARD` removes the store's guards.
 */
export function checkDefaults(
  rules: CallRules,
  current: StoreDefaults,
  newDefaults: StoreDefaults,
): StoreDefaults {
  const report = (newDefaults as LimitsRequest | undefined)?.[REPORT_LIMITS]
  if (report !== undefined) {
    report({ timeoutMs: current.timeoutMs ?? rules.timeoutMs, signal: current.signal })
    return current
  }
  if ((newDefaults?.guard as unknown) === NO_GUARD) {
    const { guard, ...others } = current
    return guardIn(rules, guard) === undefined ? current : others
  }
  const outer = newDefaults?.guard === undefined ? NO_DEFAULTS : { guard: current.guard }
  const { options } = checkCall(rules, outer, newDefaults, OPTIONS.with)
  // `checkCall` has copied the options already.
  const merged =
    current === NO_DEFAULTS && newDefaults !== undefined ? options : mergeOptions(current, options)
  // Give the token a holder, an object under which the plugin `auth` caches the token's lookup. If the store is made
  // from the options of a call that has a holder already, it keeps that holder.
  if ('token' in options && !(TOKEN_HOLDER in options)) Object.assign(merged, { [TOKEN_HOLDER]: {} })
  // On a store without a token, `with({ token: undefined })` makes a store for a caller who has presented none. Store
  // null for it. Otherwise its calls would count as the application's own, which may be trusted without a token.
  const isTokenMissing =
    'token' in merged && merged['token'] === undefined && rules.pluginOptions.has('token')
  return isTokenMissing ? ({ ...merged, token: null } as object) : merged
}

/** Whether this option `ttl`, which may be invalid, asks for an expiry. */
export const isExpiring = (ttl: unknown): boolean => ttl !== undefined && ttl !== null && ttl !== Infinity

/** Validates a TTL in seconds, and converts it to milliseconds. Returns undefined if it asks for no expiry. */
export function checkTtl(ttl: unknown): number | undefined {
  if (!isExpiring(ttl)) return undefined
  if (typeof ttl === 'number' && ttl > 0 && ttl <= MAX_TTL_SECONDS) return Math.max(1, Math.round(ttl * 1000))
  throw invalidTtl(ttl)
}

/** Like `checkTtl`, but a TTL is required. */
export function checkTouchTtl(ttl: unknown): number {
  const ttlMs = checkTtl(ttl)
  if (ttlMs === undefined) throw invalidTtl(ttl)
  return ttlMs
}

function invalidTtl(ttl: unknown): ConcordError {
  // `put` takes `{ ttl: 60 }`, but `touch` takes the bare number. Give a hint to a caller who has mixed them up.
  const inside = (ttl as { readonly ttl?: unknown } | null | undefined)?.ttl
  const hint = typeof inside === 'number' ? ` Write ${inside}.` : numberHint(ttl, 'seconds')
  const expected = `seconds, more than 0 and at most ${MAX_TTL_SECONDS}`
  return invalidArgument('ttl', ttl, expected, { code: 'INVALID_TTL', hint, details: { option: 'ttl' } })
}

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

/** @throws `BATCH_TOO_LARGE` */
export function checkCount({ length }: readonly unknown[], listName: string, limit: number): void {
  if (length <= limit) return
  const text = `${listName}: found ${length}, expected at most ${limit} in one call`
  throw new ConcordError('BATCH_TOO_LARGE', text, { details: { found: length, limit } })
}

/**
 * Checks that `list` is an array of at most `limit` items, and maps it through `check`. A `ConcordError` from `check`
 * is rethrown with the position of the item.
 *
 * @throws `BATCH_TOO_LARGE`, `INVALID_ARGUMENT`
 */
export function checkList<Item, Out>(
  list: readonly Item[],
  listName: string,
  limit: number,
  check: (item: Item, index: number) => Out,
): Out[] {
  if (!Array.isArray(list)) throw invalidArgument(listName, list, 'an array', NO_DETAILS)
  checkCount(list, listName, limit)
  return list.map((item, index) => {
    try {
      return check(item, index)
    } catch (error) {
      if (ConcordError.is(error)) throw atItem(error, index, listName)
      throw error
    }
  })
}

function atItem(error: ConcordError, index: number, listName: string): ConcordError {
  const message = error.message.startsWith(`${listName}[`)
    ? error.message
    : `${listName}[${index}]: ${error.message}`
  return new ConcordError(error.code, message, { details: { ...error.details, index } })
}

const PUT_FIELDS = ['key', 'value', 'ttl']
const ENTRY_FIELDS = [...PUT_FIELDS, 'revision', 'createRevision', 'version']
const TOUCH_FIELDS = ['key', 'ttl']

/** Refuses unknown fields, like `checkFields`, but builds no label and no list of fields for a valid item. */
function checkItemFields(item: object, fieldNames: readonly string[], index: number): void {
  for (const name in item)
    if (!fieldNames.includes(name)) checkFields(item, fieldNames, `items[${index}]`, NO_DETAILS)
}

/**
 * Checks one item of a batch of puts. A misspelt field is refused, because an ignored `ttl` would keep a key forever.
 */
export function checkPutItem(item: PutItem, index: number): { key: Key; value: unknown; ttl: unknown } {
  if (typeof item !== 'object' || item === null || !('key' in item) || !('value' in item))
    throw invalidArgument(`items[${index}]`, item, '{ key, value, ttl? }', NO_DETAILS)
  // An entry that was read from the store may be written back as it is, and is recognized by its `createRevision`. In
  // any other item, `revision` was probably meant as a condition, so it is refused instead of ignored.
  checkItemFields(item, 'createRevision' in item ? ENTRY_FIELDS : PUT_FIELDS, index)
  return { key: checkKey(item.key), value: item.value, ttl: item.ttl }
}

export function checkTouchItem(item: TouchItem, index: number): { key: Key; ttlMs: number } {
  if (typeof item !== 'object' || item === null)
    throw invalidArgument(`items[${index}]`, item, '{ key, ttl }', NO_DETAILS)
  checkItemFields(item, TOUCH_FIELDS, index)
  return { key: checkKey(item.key), ttlMs: checkTouchTtl(item.ttl) }
}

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
