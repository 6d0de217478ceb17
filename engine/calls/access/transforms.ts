/**
 * Finds out whether plugins transform a value, by running their hook functions on it as a trial.
 *
 * A plugin may add functions, called taps, to the `write` and `read` hooks. For example, its `write` tap encrypts a
 * value, and its `read` tap decrypts the value again. The replicated state machine runs no taps, and sees only the
 * stored form. So an index, an increment or the replicated code of a plugin gives wrong results if a tap changes the
 * data that it uses. An index on `email`, for example, is useless if a tap encrypts that field.
 *
 * `tryRead` and `tryWrite` run taps on a copy of a value, with `isDryRun` set in the request. Nothing is stored. The
 * code that uses them compares the outcome with the original, and can refuse a call with `refusedFor`.
 */
import type { CallRequest, ReadRequest, Write, WriteRequest } from '../../../core/api/hook-events.ts'
import type { Key, Revision } from '../../../core/api/types.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Hooks } from '../../../core/hooks/hooks.ts'
import type { ReadTaps } from '../../../core/hooks/read-taps.ts'

/** Compares two values in the respect that matters. For an index, for example, it compares the indexed fields. */
export type IsSame = (stored: unknown, read: unknown) => boolean

/** A result that is a promise only if something had to wait, so that the synchronous case stays synchronous. */
export type MaybeLate<T> = T | Promise<T>
type WriteTapCall = (request: WriteRequest, done: (error: unknown, result?: WriteRequest) => void) => void

export interface TrialRead {
  /** What the last tap returns. */
  readonly value: unknown
  /**
   * The first plugin whose change to the value was not undone by a later tap. Undefined if the final value is the same
   * as the stored one.
   */
  readonly transformer: string | undefined
  /** The plugins whose taps have looked at who is calling. They may return something else to another caller. */
  readonly callerDependent: readonly string[]
  /** The plugins whose taps have thrown. The trial skips such a tap, and goes on with the next. */
  readonly failed: readonly string[]
}

export interface StoredRecord {
  readonly key: Key
  readonly revision: Revision
  /** Decoded. The taps get a copy. */
  readonly value: unknown
}

/** The request that the taps get when the store checks values for itself, and not for a caller. */
export const OWN_READ: CallRequest = Object.freeze({
  operation: 'entries',
  access: [],
  options: Object.freeze({}),
  caller: 'plugin',
  actor: undefined,
  credential: undefined,
  decidedBy: undefined,
  visible: undefined,
})

/** The fields of a request that tell callers apart. A tap that reads one of them has looked at the caller. */
const CALLER_FIELDS: ReadonlySet<unknown> = new Set<keyof CallRequest>([
  'actor',
  'caller',
  'credential',
  'operation',
  'options',
  'plugin',
])

/** Runs the `read` taps on a stored value as a trial, and reports what they did. Errors of taps are not thrown. */
export function tryRead(
  taps: Pick<ReadTaps, 'tapsOf'>,
  { key, revision, value: stored }: StoredRecord,
  request: CallRequest,
  isSame: IsSame,
): TrialRead {
  const callerDependent: string[] = []
  const failed: string[] = []
  let plugin = ''
  const trial: ReadRequest = { ...request, key, revision, isDryRun: true }
  // The taps see the request through a proxy, which notes the plugins that look at the caller.
  const observed = new Proxy(trial, {
    get: (target, field) => {
      if (CALLER_FIELDS.has(field)) callerDependent.push(plugin)
      return Reflect.get(target, field)
    },
  })
  let value = copyArgument(stored)
  let transformer: string | undefined
  for (const tap of taps.tapsOf(key)) {
    plugin = tap.plugin
    try {
      const returned = tap.call(value, trial, observed)
      if (returned !== undefined) value = returned
      // Compare even if the tap has returned nothing, because it may have changed its argument in place.
      transformer = isSame(stored, value) ? undefined : (transformer ?? plugin)
    } catch {
      failed.push(plugin)
    }
  }
  return { value, transformer, callerDependent, failed }
}

/** Whether the plugin has a `write` tap. */
export const tapsWrite = ({ write }: Hooks, plugin: string): boolean =>
  write.taps.some(({ name }) => name === plugin)

/**
 * Returns the value that would be stored after the `write` taps of these plugins. The given value stays unchanged. A
 * tap that refuses the value is skipped. Returns a promise only if a tap is asynchronous, and never throws.
 */
export function tryWrite(
  hooks: Hooks,
  plugins: readonly string[],
  { key, value }: Pick<StoredRecord, 'key' | 'value'>,
  request: CallRequest,
): MaybeLate<unknown> {
  const put = { op: 'put', key, value: copyArgument(value) } as const
  let trial: MaybeLate<WriteRequest> = { ...request, isDryRun: true, writes: [put] }
  for (const { name, fn } of hooks.write.taps)
    if (plugins.includes(name)) trial = andThen(trial, (before) => afterTap(fn as WriteTapCall, before))
  return andThen(trial, ({ writes }) => (writes[0] as Write & { op: 'put' }).value)
}

/**
 * Calls one tap, and returns the request as the tap has rewritten it. Returns a promise if the tap calls back later.
 */
function afterTap(tap: WriteTapCall, request: WriteRequest): MaybeLate<WriteRequest> {
  let result: WriteRequest | undefined
  let resolve: ((result: WriteRequest) => void) | undefined
  tap(request, (_error, rewritten) => {
    result = rewritten ?? request
    resolve?.(result)
  })
  return result ?? new Promise((resolvePromise) => void (resolve = resolvePromise))
}

/** Returns the first of these plugins whose `write` taps change the value. Each is tried alone on the same value. */
export function changerAmong(
  hooks: Hooks,
  plugins: readonly string[],
  record: Pick<StoredRecord, 'key' | 'value'>,
  request: CallRequest,
  isSame: IsSame,
): MaybeLate<string | undefined> {
  const [plugin] = plugins
  if (plugin === undefined) return undefined
  const others = plugins.filter((name) => name !== plugin)
  return andThen(tryWrite(hooks, [plugin], record, request), (stored) =>
    isSame(stored, record.value) ? changerAmong(hooks, others, record, request, isSame) : plugin,
  )
}

export const andThen = <T, R>(first: MaybeLate<T>, next: (value: T) => MaybeLate<R>): MaybeLate<R> =>
  first instanceof Promise ? first.then(next) : next(first)

/**
 * Creates the `UNSUPPORTED` error for a call that cannot work because of a plugin's taps.
 *
 * @param reason follows the name of the plugin in the message.
 */
export const refusedFor = (plugin: string, reason: string, details: object): ConcordError =>
  new ConcordError('UNSUPPORTED', `plugin "${plugin}" ${reason}`, { details: { plugin, ...details } })
