/**
 * The counters of rate limits, in the replicated state. One command reads a counter, decides, and writes it together with its
 * TTL, so no count is carried into the next window, and every counter has an end.
 */
import type { Slice, SliceSpace } from '../../../core/plugin.ts'
import { ALGORITHMS, type Algorithm } from './algorithms.ts'
import { type CountCommand, count } from './count.ts'
import {
  type CounterRecord,
  UNUSED,
  type Stored,
  counterName,
  prefixOf,
  readRecord,
  toRecord,
} from './records.ts'
import type { LimitAlgorithm, LimitCountResult, LimitResult } from './types.ts'

/** Lists, which take less space in the log and less time to decode than objects. */
export type LimitCommand = Take | CountCommand | readonly [kind: 'reset', key: string]
export type Take = readonly [
  kind: LimitAlgorithm,
  key: string,
  limit: number,
  windowMs: number,
  cost: number,
  blockMs?: number,
  holdMs?: number,
]

/** A `reset` answers whether the key had a counter. */
export type LimitAnswer = LimitResult | LimitCountResult | boolean | undefined

/** The version of the slice that has blocks and `limits.count`. A store is raised to it by its first call that needs one. */
export const BLOCKS_VERSION = 2
/** The version that counts held units of sliding windows and token buckets. */
export const HOLDS_VERSION = 3

/** A map, because each decoded kind is a new string: as the name of a property, it makes V8 discard the optimized code. */
const BY_KIND: ReadonlyMap<string, Algorithm> = new Map(Object.entries(ALGORITHMS))

export const slice: Slice<LimitCommand, LimitAnswer> = {
  version: HOLDS_VERSION,
  baseVersion: 1,
  applyVersion: 6,
  // A slice with settings becomes active as soon as all members have it. Limits and guards then need only a quorum.
  // runtime/open/unmarked-slices.ts relies on these settings, and on version 1 having no `change` or `configure`.
  settings: () => ({}),
  apply(space, command, { clusterTime }) {
    if (!Array.isArray(command) || typeof command[1] !== 'string') return undefined
    const known = command as LimitCommand
    if (known[0] === 'reset') return reset(space, known[1])
    if (known[0] === 'count') return count(space, known, clusterTime)
    // Converted like the name of a property, as members of earlier versions do. COMPAT(data, a02cb9ec)
    const kind: unknown = known[0]
    const algorithm = BY_KIND.get(String(kind))
    return algorithm === undefined ? undefined : take(space, algorithm, known, clusterTime)
  },
}

function take(space: SliceSpace, algorithm: Algorithm, command: Take, clusterTime: number): LimitResult {
  // Each algorithm and window has its own counter: callers that disagree on them cannot reset each other's counts.
  const name = counterName(command[1], command[0], command[3])
  // Cluster time has fractions. Deadlines are set to whole milliseconds.
  const fractionMs = clusterTime % 1
  const stored = space.get<Stored>(name)
  const ttlMs = stored === undefined ? 0 : Math.round(space.ttlMs(name)! + fractionMs)
  const found = stored === undefined || ttlMs === 0 ? UNUSED : readRecord(stored, ttlMs)
  return decide(algorithm, found, command, (record, keepMs) => {
    if (keepMs > 0) space.put(name, record, { ttlMs: keepMs - fractionMs })
    else space.delete(name)
  })
}

/** Whether the counter was full or blocked when it was written. Time only frees units, so any other counter admits the call. */
export function mayRefuse(stored: Stored | undefined, { 0: kind, 2: limit, 4: cost }: Take): boolean {
  return stored !== undefined && (stored[0] < 0 || BY_KIND.get(kind)!.used(stored.slice(1)) > limit - cost)
}

/** The answer of the command, if it would be a refusal that changes nothing. */
export function refusalOf(stored: Stored, ttlMs: number, command: Take): LimitResult | undefined {
  // A read rounds the TTL up, and the command may round it down.
  const found = readRecord(
    stored,
    Math.min(ttlMs, stored[0] < 0 ? Math.max(-stored[0], stored[1]) : stored[0]),
  )
  let isChange = false
  const result = decide(BY_KIND.get(command[0])!, found, command, () => (isChange = true))
  return result.ok || isChange ? undefined : result
}

/** @param write gets the new record, and how long it is needed. Not called if nothing changes. */
function decide(
  algorithm: Algorithm,
  found: CounterRecord,
  { 2: limit, 3: windowMs, 4: cost, 5: blockMs = 0, 6: holdMs = 0 }: Take,
  write: (record: Stored, keepMs: number) => void,
): LimitResult {
  const rate = { limit, windowMs }
  let counter = found.leftMs === 0 ? [] : algorithm.advance(found.counter, found.elapsedMs, rate)

  // A read is answered like a call with the cost 1.
  const wanted = cost === 0 ? 1 : cost
  const fits = cost < 0 || algorithm.used(counter) <= limit - wanted
  const ok = cost < 0 || (fits && found.blockedMs === 0)
  const isChange = ok && (cost > 0 || (cost < 0 && counter.length > 0))
  if (isChange) counter = algorithm.add(counter, cost, rate, holdMs)
  const waitMs = algorithm.waitMs(counter, ok ? 0 : limit - wanted, rate)
  const beginsBlock = !ok && blockMs > 0 && found.blockedMs === 0
  const blockedMs = beginsBlock ? blockMs : found.blockedMs
  if (isChange || beginsBlock) {
    const countsMs = isChange ? waitMs : algorithm.waitMs(counter, 0, rate)
    write(toRecord(counter, countsMs, blockedMs), Math.max(countsMs, blockedMs))
  }
  const used = algorithm.used(counter)
  const counterResetMs = isChange ? waitMs : Math.min(waitMs, found.leftMs)
  return {
    ok,
    remaining: blockedMs > 0 ? 0 : Math.max(0, limit - used),
    resetMs: fits && !ok ? blockedMs : Math.max(counterResetMs, blockedMs),
    used,
  }
}

function reset(space: SliceSpace, key: string): boolean {
  const counters = [...space.scan({ prefix: prefixOf(key) })]
  for (const counter of counters) space.delete(counter.key)
  return counters.length > 0
}
