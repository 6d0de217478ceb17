/** Checks the options of `db.mirror`, and the arguments of a mirror's methods, before anything is sent. */
import { invalidArgument, optionsCheck } from '../../../engine/plugin.ts'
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

const EVENTS: readonly (keyof MirrorEvents)[] = ['change', 'invalid', 'stale', 'fresh', 'error']

const OF_WAITS = { timeoutMs: { minimum: 1, maximum: 2 ** 31 - 1 }, signal: 'signal' } as const

export const checkWaitOptions = optionsCheck({ rules: OF_WAITS })

const checkMirrorOptions = optionsCheck({
  rules: {
    ...OF_WAITS,
    prefix: {
      expected: 'a string such as "flags/"',
      accepts: (input) => typeof input === 'string',
      isRequired: true,
    },
    stripPrefix: 'boolean',
    localExpiry: 'boolean',
    schema: {
      expected: 'a Standard Schema, such as one of zod or valibot',
      accepts: (input) =>
        typeof (input as StandardSchema<unknown> | null)?.['~standard']?.validate === 'function',
      strict: true,
    },
    heartbeatMs: { minimum: 100, maximum: 60_000 },
    // A Map holds 2^24 entries, and one update may add as many again as the mirror has.
    maxKeys: { minimum: 1, maximum: 8_000_000 },
    maxBytes: { minimum: 1, maximum: Number.MAX_SAFE_INTEGER },
  },
  others: ['consistency', 'token'],
})

/** @throws `INVALID_OPTION` */
export function settingsOf<T>(options: MirrorOptions<T>): MirrorSettings<T> {
  checkMirrorOptions(options, 'mirror')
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
  return { prefix, stripPrefix, schema, localExpiry, heartbeatMs, maxKeys, maxBytes, signal, call }
}

/** @throws `INVALID_ARGUMENT` */
export function checkListener(event: keyof MirrorEvents, fn: unknown): void {
  const at = { prefix: 'mirror.on' }
  if (!EVENTS.includes(event)) throw invalidArgument('event', event, `one of ${EVENTS.join(', ')}`, at)
  if (typeof fn !== 'function') throw invalidArgument('listener', fn, 'a function', at)
}
