/**
 * The counters of rate limits, in the replicated state. One command reads a counter, decides, and writes it together with its
 * TTL, so no count is carried into the next window, and every counter has an end.
 */
import type { Slice, SliceSpace } from '../../core/plugin.ts'
import { ALGORITHMS, type Algorithm, type Counter } from './limit-algorithms.ts'
import type { LimitAlgorithm, LimitResult } from './limit-types.ts'

/** Lists, which take less space in the log and less time to decode than objects. */
export type LimitCommand = Take | readonly [kind: 'reset', key: string]
type Take = readonly [kind: LimitAlgorithm, key: string, limit: number, windowMs: number, cost: number]

/** A `reset` answers whether the key had a counter. */
export type LimitAnswer = LimitResult | boolean | undefined

/** A counter, after the TTL with which it was written: the TTL that is left shows how much time has passed. */
type Stored = readonly [ttlMs: number, ...counter: Counter]

/** A map, because each decoded kind is a new string: as the name of a property, it makes V8 discard the optimized code. */
const BY_KIND: ReadonlyMap<string, Algorithm> = new Map(Object.entries(ALGORITHMS))

/** The length prevents one key from being the prefix of another. */
const prefixOf = (key: string): string => `${key.length}:${key}`

export const slice: Slice<LimitCommand, LimitAnswer> = {
  version: 1,
  applyVersion: 6,
  // A slice with settings becomes active as soon as all members have it. Limits and guards then need only a quorum.
  settings: () => ({}),
  apply(space, command, { clusterTime }) {
    if (!Array.isArray(command) || typeof command[1] !== 'string') return undefined
    const known = command as LimitCommand
    if (known[0] === 'reset') return reset(space, known[1])
    // Converted like the name of a property, as members of earlier versions do.
    const kind: unknown = known[0]
    const algorithm = BY_KIND.get(String(kind))
    return algorithm === undefined ? undefined : take(space, algorithm, known, clusterTime)
  },
}

function take(
  space: SliceSpace,
  algorithm: Algorithm,
  { 0: kind, 1: key, 2: limit, 3: windowMs, 4: cost }: Take,
  clusterTime: number,
): LimitResult {
  const rate = { limit, windowMs }
  // Each algorithm and window has its own counter: callers that disagree on them cannot reset each other's counts.
  const name = `${prefixOf(key)}${kind[0]}${windowMs}`
  // Cluster time has fractions. Deadlines are set to whole milliseconds.
  const fractionMs = clusterTime % 1
  const stored = space.get<Stored>(name)
  const leftMs = stored === undefined ? 0 : Math.round(space.ttlMs(name)! + fractionMs)
  let counter =
    stored === undefined || leftMs === 0 ? [] : algorithm.advance(stored.slice(1), stored[0] - leftMs, rate)

  // A read is answered like a call with the cost 1.
  const wanted = cost === 0 ? 1 : cost
  const ok = cost < 0 || algorithm.used(counter) <= limit - wanted
  const isChange = ok && (cost > 0 || (cost < 0 && counter.length > 0))
  if (isChange) counter = algorithm.add(counter, cost, rate)
  const waitMs = algorithm.waitMs(counter, ok ? 0 : limit - wanted, rate)
  if (isChange && waitMs > 0) space.put(name, [waitMs, ...counter], { ttlMs: waitMs - fractionMs })
  else if (isChange) space.delete(name)
  const used = algorithm.used(counter)
  return {
    ok,
    remaining: Math.max(0, limit - used),
    resetMs: isChange ? waitMs : Math.min(waitMs, leftMs),
    used,
  }
}

function reset(space: SliceSpace, key: string): boolean {
  const counters = [...space.scan({ prefix: prefixOf(key) })]
  for (const counter of counters) space.delete(counter.key)
  return counters.length > 0
}
