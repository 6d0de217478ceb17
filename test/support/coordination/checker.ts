/**
 * Judges the observations of a coordination workload after its run. It has its own model of the queues, built from the
 * changes that the nodes have applied, and shares no code with the plugin.
 */
import { isDeepStrictEqual } from 'node:util'
import { Violation } from '../../sim/raft/invariants.ts'
import {
  type Admitted,
  type Applied,
  FENCED,
  type FencedValue,
  type Held,
  type Limit,
  LIMITS,
  LONG_WINDOW,
  type Mirrored,
  type Observation,
  PERMITS,
  TICKETS,
} from './observations.ts'

/** By how much cluster time may run ahead of the applications' clock within an interval: drift, and rounding. */
const SLACK = { factor: 1.03, ms: 5 }

interface Ticket {
  readonly token: number
  readonly permits: number
  readonly expiresAt: number
}

export class CoordinationChecker {
  readonly #applied = new Map<number, Applied>()
  readonly #held = new Map<string, Held>()
  readonly #admitted: Admitted[] = []
  readonly #mirrored: Mirrored[] = []

  observe(observation: Observation): void {
    if (observation.kind === 'applied') this.#applied.set(observation.revision, observation)
    else if (observation.kind === 'held') this.#held.set(observation.ticket, observation)
    else if (observation.kind === 'admitted') this.#admitted.push(observation)
    else this.#mirrored.push(observation)
  }

  /**
   * @param hasSoundClocks false if a machine has slept or a wall clock was set. Only the rules in real time depend on it:
   *   guards hold whatever the clocks do.
   * @throws Violation
   */
  check(hasSoundClocks: boolean): void {
    const revisions = [...this.#applied.values()].sort((a, b) => a.revision - b.revision)
    checkGuards(revisions)
    checkMirrors(revisions, this.#mirrored)
    if (hasSoundClocks) {
      for (const [lock, holdings] of Map.groupBy(this.#held.values(), (each) => each.lock))
        checkHolders(lock, holdings)
    }
    for (const [index, calls] of Map.groupBy(this.#admitted, ({ limit }) => limit)) {
      const limit = LIMITS[index]!
      if (hasSoundClocks || limit.window === LONG_WINDOW) checkLimit(limit, calls)
    }
  }
}

const lockOf = (ticket: string): string => ticket.slice(TICKETS.length, ticket.lastIndexOf('/'))

/** Each fenced key is written by a caller whose ticket exists, is not due, and is among the first of its queue by its own permits. */
function checkGuards(revisions: readonly Applied[]): void {
  const tickets = new Map<string, Ticket>()
  for (const { revision, clusterTime, changes } of revisions) {
    for (const { type, key, value, createRevision, expiresAt = Infinity } of changes) {
      if (key.startsWith(TICKETS)) {
        const { permits = PERMITS[lockOf(key)] ?? 1 } = (value ?? tickets.get(key) ?? {}) as Partial<Ticket>
        if (type === 'put' || type === 'touch')
          tickets.set(key, { token: createRevision, permits, expiresAt })
        else tickets.delete(key)
      } else if (type === 'put') {
        const { ticket, token } = value as FencedValue
        const write = `${ticket} (token ${token}) wrote revision ${revision}`
        const found = tickets.get(ticket)
        if (found?.token !== token)
          throw new Violation('a lost lock writes nothing', `${write}, but was gone`)
        if (found.expiresAt <= clusterTime)
          throw new Violation(
            'a lost lock writes nothing',
            `${write}, ${clusterTime - found.expiresAt} ms after its TTL`,
          )
        const lock = lockOf(ticket)
        const ahead = [...tickets].filter(([other, each]) => lockOf(other) === lock && each.token < token)
        if (ahead.length >= found.permits || ahead.some(([, { permits }]) => permits === 1))
          throw new Violation(
            'a lock is granted in order',
            `${write}, behind ${ahead.map(([other]) => other).join(', ')}`,
          )
      }
    }
  }
}

function checkMirrors(revisions: readonly Applied[], mirrored: readonly Mirrored[]): void {
  const store: Record<string, unknown> = {}
  let next = 0
  for (const { revision, entries } of mirrored.toSorted((a, b) => a.revision - b.revision)) {
    for (; next < revisions.length && revisions[next]!.revision <= revision; next++) {
      for (const { type, key, value } of revisions[next]!.changes) {
        if (type === 'put' && key.startsWith(FENCED)) store[key] = value
        else delete store[key]
      }
    }
    if (isDeepStrictEqual(entries, store)) continue
    const text = `at ${revision}: ${JSON.stringify(entries)}, expected ${JSON.stringify(store)}`
    throw new Violation('a mirror equals the store', text)
  }
}

/** A signal aborts before the lock passes on, so holders overlap only as far as the permits allow. */
function checkHolders(lock: string, holdings: readonly Held[]): void {
  const permits = PERMITS[lock] ?? 1
  const sorted = holdings.toSorted((a, b) => a.fromMs - b.fromMs)
  let holders: Held[] = []
  for (const [at, held] of sorted.entries()) {
    holders = [...holders.filter(({ untilMs }) => untilMs > held.fromMs), held]
    if (holders.length > permits) throw new Violation('at most `permits` holders', JSON.stringify(holders))
    const before = sorted[at - 1]
    if (permits === 1 && before !== undefined && before.token >= held.token)
      throw new Violation('tokens rise', JSON.stringify([before, held]))
  }
}

function checkLimit(limit: Limit, calls: readonly Admitted[]): void {
  const windowMs = limit.window * 1000
  const fail = (some: readonly Admitted[]): never => {
    throw new Violation('a limit is never exceeded', `${JSON.stringify(limit)}: ${JSON.stringify(some)}`)
  }
  const byEnd = calls.toSorted((a, b) => a.endMs - b.endMs)
  for (const first of calls) {
    if (first.used > limit.limit) fail([first])
    const within: Admitted[] = []
    for (const call of byEnd) {
      if (call.startMs < first.startMs) continue
      within.push(call)
      // All of them were decided within this much cluster time.
      const spanMs = (call.endMs - first.startMs) * SLACK.factor + SLACK.ms
      if (within.length > mostWithin(limit, spanMs)) fail(within)
      // Two calls with the same count belong to different windows, whose ends are a window apart.
      if (limit.algorithm !== 'fixed-window' || call === first || call.used !== first.used) continue
      const backMs = Math.max(0, first.endMs - call.startMs) * SLACK.factor + SLACK.ms
      const laterMs = call.resetMs - first.resetMs
      if (spanMs + laterMs < windowMs && backMs - laterMs < windowMs) fail([first, call])
    }
  }
}

/** How many calls an algorithm may admit in any interval of this length. */
function mostWithin({ algorithm, limit, window }: Limit, spanMs: number): number {
  const windows = spanMs / (window * 1000)
  if (algorithm === 'token-bucket') return limit * (1 + windows)
  return limit * (Math.floor(windows) + (algorithm === 'fixed-window' ? 2 : 1))
}
