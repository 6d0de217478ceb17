/** Checks of the input of locks and elections, in the caller's process and again on the node. */
import { checkFields, encodeBody, invalidArgument, type StoreDefaults } from '../../../core/plugin.ts'
import { checkName, checkTtl } from '../input.ts'
import type { LockOptions } from './types.ts'

export const MAX_PERMITS = 10_000
export const MAX_WAIT_MS = 2 ** 31 - 1
/** Every renewal carries the value to the watchers of the lock. */
const VALUE_BYTES = 4096
const ID = /^[\w.:-]{1,128}$/

/** The options of the store that every method accepts. */
export const CALL_OPTIONS: readonly string[] = ['signal', 'timeoutMs', 'token']

export interface LockRequest {
  readonly name: string
  readonly ttl: number
  readonly permits: number
  readonly value: unknown
  /** Infinity: without a limit. */
  readonly waitMs: number
  readonly signal: AbortSignal | undefined
  readonly call: Pick<StoreDefaults, 'timeoutMs' | 'token'>
  /** Default: a random one. */
  readonly id?: string | undefined
}

const invalidOption = (method: string, field: string, found: unknown, expected: string): Error =>
  invalidArgument(field, found, expected, { code: 'INVALID_OPTION', prefix: method })

/** Checks the fields, not the class, because jsdom has its own `AbortSignal`. */
function isSignal(given: unknown): boolean {
  const { aborted, addEventListener } = Object(given) as Partial<AbortSignal>
  return typeof aborted === 'boolean' && typeof addEventListener === 'function'
}

/** @param callbacks the options that are functions. */
export function checkOptions(
  method: string,
  options: unknown,
  known: readonly string[],
  callbacks: readonly string[] = [],
): void {
  if (typeof options !== 'object' || options === null || Array.isArray(options)) {
    throw invalidOption(method, 'options', options, 'an object')
  }
  checkFields(options, [...known, ...callbacks], 'options', { code: 'INVALID_OPTION', prefix: method })
  const given = options as Readonly<Record<string, unknown>>
  if (given['signal'] !== undefined && !isSignal(given['signal'])) {
    throw invalidOption(method, 'signal', given['signal'], 'an AbortSignal')
  }
  for (const name of callbacks) {
    if (given[name] !== undefined && typeof given[name] !== 'function') {
      throw invalidOption(method, name, given[name], 'a function')
    }
  }
}

export function lockRequest(method: string, name: unknown, options: LockOptions): LockRequest {
  const { permits = 1, waitMs = Infinity, value, signal, timeoutMs, token } = options
  if (!Number.isInteger(permits) || permits < 1 || permits > MAX_PERMITS) {
    throw invalidOption(method, 'permits', permits, `a whole number from 1 to ${MAX_PERMITS}`)
  }
  if (typeof waitMs !== 'number' || !(waitMs === Infinity || (waitMs >= 0 && waitMs <= MAX_WAIT_MS))) {
    throw invalidOption(method, 'waitMs', waitMs, `milliseconds from 0 to ${MAX_WAIT_MS}`)
  }
  return {
    name: checkName(`${method}: name`, name),
    ttl: checkTtl(`${method}: ttl`, options.ttl),
    permits,
    value: checkValue(method, value),
    waitMs,
    signal,
    call: { ...(timeoutMs !== undefined && { timeoutMs }), ...(token !== undefined && { token }) },
  }
}

export function checkValue(method: string, value: unknown): unknown {
  const bytes = value === undefined ? 0 : encodeBody(value).length
  if (bytes <= VALUE_BYTES) return value
  throw invalidArgument('value', `${bytes} bytes`, `at most ${VALUE_BYTES}`, {
    code: 'VALUE_TOO_LARGE',
    prefix: method,
    described: true,
  })
}

export function checkId(method: string, id: unknown): string {
  if (typeof id === 'string' && ID.test(id)) return id
  throw invalidArgument('id', id, '1 to 128 letters, digits or the characters _ . : -', { prefix: method })
}
