/**
 * Finds out which plugin transforms a stored value, by running its taps. `apply` knows no hooks, so indexes, increments
 * and slices are right only where the taps leave unchanged what these see.
 */
import type { CallRequest, ReadRequest, Write, WriteRequest } from '../../core/api/hook-events.ts'
import type { Key, Revision } from '../../core/api/types.ts'
import { copyArgument } from '../../core/codec/copy-argument.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Hooks } from '../../core/hooks/hooks.ts'
import type { ReadTaps } from '../../core/hooks/read-taps.ts'

/** Whether two values are the same for an index, or for whatever else works on stored values. */
export type IsSame = (stored: unknown, read: unknown) => boolean

export type MaybeLate<T> = T | Promise<T>
type WriteTapCall = (request: WriteRequest, done: (error: unknown, result?: WriteRequest) => void) => void

export interface TrialRead {
  /** What the last tap returns. */
  readonly value: unknown
  /** The first plugin that changes the value; undefined if the last tap returns the same value as the stored one. */
  readonly transformer: string | undefined
  /** The plugins whose taps may return something else to another caller: they have looked at the caller. */
  readonly callerDependent: readonly string[]
  /** The plugins whose taps have thrown. The next tap got the value that they were given. */
  readonly failed: readonly string[]
}

export interface StoredRecord {
  readonly key: Key
  readonly revision: Revision
  /** Decoded. The taps get a copy. */
  readonly value: unknown
}

/** What the taps are told when no caller reads. */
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

const CALLER_FIELDS: ReadonlySet<unknown> = new Set<keyof CallRequest>([
  'actor',
  'caller',
  'credential',
  'operation',
  'options',
])

/** Runs the `read` taps on a value that no caller gets. Never throws. */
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
      // Also if it has returned nothing: it may have changed its argument.
      transformer = isSame(stored, value) ? undefined : (transformer ?? plugin)
    } catch {
      failed.push(plugin)
    }
  }
  return { value, transformer, callerDependent, failed }
}

export const tapsWrite = ({ write }: Hooks, plugin: string): boolean =>
  write.taps.some(({ name }) => name === plugin)

/**
 * How the `write` taps of these plugins would store a value, which stays unchanged. A tap that refuses it is skipped. Returns a
 * promise only if a tap is asynchronous, and never throws.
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

function afterTap(tap: WriteTapCall, request: WriteRequest): MaybeLate<WriteRequest> {
  let result: WriteRequest | undefined
  let resolve: ((result: WriteRequest) => void) | undefined
  tap(request, (_error, rewritten) => {
    result = rewritten ?? request
    resolve?.(result)
  })
  return result ?? new Promise((given) => void (resolve = given))
}

/** The first of these plugins whose `write` taps change the value. */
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

/** @param why follows the name of the plugin in the message. */
export const refusedFor = (plugin: string, why: string, details: object): ConcordError =>
  new ConcordError('UNSUPPORTED', `plugin "${plugin}" ${why}`, { details: { plugin, ...details } })
