/** Checks the options of `db.mirror`, and the arguments of a mirror's methods, before anything is sent. */
import { type CallOptions, checkFields, invalidArgument } from '../../../core/plugin.ts'
import type { MirrorEvents, MirrorOptions, StandardSchema } from './types.ts'

export interface MirrorSettings<T> {
  readonly prefix: string
  readonly stripPrefix: boolean
  readonly schema: StandardSchema<T> | undefined
  readonly localExpiry: boolean
  readonly heartbeatMs: number
  readonly maxKeys: number
  readonly maxBytes: number
  readonly signal: AbortSignal | undefined
  /** Passed on to `watch`, which checks them. */
  readonly call: Pick<MirrorOptions, 'timeoutMs' | 'consistency'>
}

const OWN = ['prefix', 'stripPrefix', 'schema', 'localExpiry', 'heartbeatMs', 'maxKeys', 'maxBytes']
const OF_WAITS = ['timeoutMs', 'signal']
const EVENTS: readonly (keyof MirrorEvents)[] = ['change', 'invalid', 'stale', 'fresh', 'error']
const MAX_TIMEOUT_MS = 2 ** 31 - 1

/** @throws `INVALID_OPTION` */
export function settingsOf<T>(options: MirrorOptions<T>): MirrorSettings<T> {
  checkWaitOptions('mirror', options, [...OWN, 'consistency', 'token'])
  const {
    prefix,
    stripPrefix = false,
    schema,
    localExpiry = true,
    heartbeatMs = 1000,
    maxKeys = 100_000,
    maxBytes = 64 * 2 ** 20,
    signal,
    ...call
  } = options
  if (typeof prefix !== 'string') throw invalid('mirror', 'prefix', prefix, 'a string such as "flags/"')
  for (const [name, found] of Object.entries({ stripPrefix, localExpiry })) {
    if (typeof found !== 'boolean') throw invalid('mirror', name, found, 'a boolean')
  }
  if (schema !== undefined && typeof schema?.['~standard']?.validate !== 'function')
    throw invalid('mirror', 'schema', schema, 'a Standard Schema, such as one of zod or valibot')
  checkInteger('mirror', 'heartbeatMs', heartbeatMs, 100, 60_000)
  // A Map holds 2^24 entries, and one update may add as many again as the mirror has.
  checkInteger('mirror', 'maxKeys', maxKeys, 1, 8_000_000)
  checkInteger('mirror', 'maxBytes', maxBytes, 1, Number.MAX_SAFE_INTEGER)
  return { prefix, stripPrefix, schema, localExpiry, heartbeatMs, maxKeys, maxBytes, signal, call }
}

/** Checks `timeoutMs` and `signal`, and that there are no further options than `others`. */
export function checkWaitOptions(call: string, options: CallOptions, others: readonly string[] = []): void {
  if (typeof options !== 'object' || options === null) throw invalid(call, 'options', options, 'an object')
  checkFields(options, [...others, ...OF_WAITS], 'options', { code: 'INVALID_OPTION', prefix: call })
  const { timeoutMs, signal } = options
  if (timeoutMs !== undefined) checkInteger(call, 'timeoutMs', timeoutMs, 1, MAX_TIMEOUT_MS)
  if (signal !== undefined && typeof signal?.addEventListener !== 'function')
    throw invalid(call, 'signal', signal, 'an AbortSignal')
}

/** @throws `INVALID_ARGUMENT` */
export function checkListener(event: keyof MirrorEvents, fn: unknown): void {
  const at = { prefix: 'mirror.on' }
  if (!EVENTS.includes(event)) throw invalidArgument('event', event, `one of ${EVENTS.join(', ')}`, at)
  if (typeof fn !== 'function') throw invalidArgument('listener', fn, 'a function', at)
}

function checkInteger(call: string, name: string, found: number, min: number, max: number): void {
  if (Number.isSafeInteger(found) && found >= min && found <= max) return
  throw invalid(call, name, found, `a whole number from ${min} to ${max}`)
}

const invalid = (call: string, name: string, found: unknown, expected: string): Error =>
  invalidArgument(name, found, expected, { code: 'INVALID_OPTION', prefix: call })
