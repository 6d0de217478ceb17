/**
 * The command of `db.limits.count`: one number for a key, with an end that callers can move. It is for libraries that decide
 * about limits themselves, and need only a place to count.
 */
import type { SliceSpace } from '../../../engine/plugin.ts'
import { countName } from './records.ts'
import type { LimitCountMode, LimitCountResult } from './types.ts'

/** A `ttlMs` of 0 creates no counter. */
export type CountCommand = readonly [
  kind: 'count',
  key: string,
  mode: LimitCountMode,
  ttlMs: number,
  by: number,
]

export const mayCreate = ({ 2: mode, 3: ttlMs }: CountCommand): boolean => ttlMs > 0 && mode !== 'extend'

export function count(space: SliceSpace, command: CountCommand, clusterTime: number): LimitCountResult {
  const { 1: key, 2: mode, 3: ttlMs, 4: by } = command
  const name = countName(key)
  // Cluster time has fractions. Deadlines are set to whole milliseconds.
  const fractionMs = clusterTime % 1
  const stored = space.get<number>(name)
  const leftMs = stored === undefined ? 0 : Math.round(space.ttlMs(name)! + fractionMs)
  const existed = leftMs > 0
  if (!existed && !mayCreate(command)) return { ok: true, count: 0, resetMs: 0, existed }

  const begins = !existed || mode === 'set'
  const sum = Math.max(
    Number.MIN_SAFE_INTEGER,
    Math.min(Number.MAX_SAFE_INTEGER, (begins ? 0 : stored!) + by),
  )
  const resetMs = begins ? ttlMs : Math.max(leftMs, mode === 'extend' ? ttlMs : 0)
  if (begins || sum !== stored || resetMs !== leftMs) space.put(name, sum, { ttlMs: resetMs - fractionMs })
  return { ok: true, count: sum, resetMs, existed }
}
