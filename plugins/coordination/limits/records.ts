/** The names and values of counters in the plugin's space. */
import { ALGORITHMS, type Counter } from './algorithms.ts'
import type { LimitAlgorithm, LimitCounter } from './types.ts'

/**
 * A counter, after the TTL with which it was written: the TTL that is left shows how much time has passed. A negative first
 * number marks a block; the TTL is then the longer of the two times.
 */
export type Stored =
  | readonly [countsMs: number, ...counter: Counter]
  | readonly [negatedBlockMs: number, countsMs: number, ...counter: Counter]

export interface CounterRecord {
  /** As it was written, `elapsedMs` ago. */
  readonly counter: Counter
  readonly elapsedMs: number
  /** Until nothing is counted any more; with 0, `counter` has ended. */
  readonly leftMs: number
  /** Until the block ends; 0 without one. */
  readonly blockedMs: number
}

export const UNUSED: CounterRecord = { counter: [], elapsedMs: 0, leftMs: 0, blockedMs: 0 }

/** Of all counters of a key. The length prevents one key from being the prefix of another. */
export const prefixOf = (key: string): string => `${key.length}:${key}`

export const counterName = (key: string, algorithm: LimitAlgorithm, windowMs: number): string =>
  `${prefixOf(key)}${algorithm[0]}${windowMs}`

/** Of the counter of `limits.count`, whose value is its number. */
export const countName = (key: string): string => `${prefixOf(key)}c0`

type Kind = LimitCounter['algorithm']
const BY_INITIAL = new Map([...Object.keys(ALGORITHMS), 'count'].map((name) => [name[0], name as Kind]))

/** The reverse of `counterName` and `countName`; undefined for other text. */
export function parseCounterName(
  name: string,
): { key: string; algorithm: Kind; windowMs: number } | undefined {
  const [, length, key, initial, windowMs] = /^(\d{1,3}):(.+)([a-z])(\d{1,16})$/s.exec(name) ?? []
  const algorithm = BY_INITIAL.get(initial)
  if (algorithm === undefined || key!.length !== Number(length) || !key!.isWellFormed()) return undefined
  return { key: key!, algorithm, windowMs: Number(windowMs) }
}

/** @param countsMs until the counter can be forgotten. */
export const toRecord = (counter: Counter, countsMs: number, blockedMs: number): Stored =>
  blockedMs > 0 ? [-blockedMs, countsMs, ...counter] : [countsMs, ...counter]

/** @param ttlMs what is left of the record's TTL. */
export function readRecord(stored: Stored, ttlMs: number): CounterRecord {
  if (stored[0] >= 0)
    return { counter: stored.slice(1), elapsedMs: stored[0] - ttlMs, leftMs: ttlMs, blockedMs: 0 }
  const [blockMs, countsMs] = [-stored[0], stored[1]]
  const elapsedMs = Math.max(blockMs, countsMs) - ttlMs
  return {
    counter: stored.slice(2),
    elapsedMs,
    leftMs: Math.max(0, countsMs - elapsedMs),
    blockedMs: Math.max(0, blockMs - elapsedMs),
  }
}
