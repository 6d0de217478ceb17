/**
 * One call of a client, and the data for checking its result: the history, and what was known when the call
 * began.
 */
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { Violation } from '../raft/invariants.ts'
import { type Held, textOf, type Wanted } from './history.ts'
import type { Operation } from './plan.ts'
import type { Member, SimulatedCluster } from './cluster.ts'

const TIMEOUT_MS = 1500

/** A pending call: its result must reflect everything that any client knew when it began. */
export interface Call {
  readonly cluster: SimulatedCluster
  readonly operation: Operation
  readonly member: Member
  readonly db: OpenNode
  readonly floor: number
  /** Values that only this call writes. */
  readonly values: string[]
}

/** Those that use the consistency in the plan. */
const READS: ReadonlySet<string> = new Set(['get', 'getMany', 'getTtl', 'entries', 'lookUp'])

export const deadline = { timeoutMs: TIMEOUT_MS }

export const readOf = ({ operation: { consistency } }: Call) => ({ ...deadline, consistency })

export function isOverdue({ cluster, operation }: Call, key: string): boolean {
  if (operation.consistency === 'eventual') return true
  return isPastItsLife(cluster, cluster.history.valueAt(key, cluster.history.top))
}

/** Whether the key with this value may have expired. */
export function isPastItsLife({ lives, simulation, profile }: SimulatedCluster, value: Held): boolean {
  const life = lives.get(value ?? '')
  if (life === undefined) return false
  return simulation.now - life.fromMs >= life.ttlMs * (1 - 2 * profile.drift) - 1
}

/** Unique, higher than counters reach, and of the length in the profile. */
export function valueOf({ cluster, values }: Call, number: number): string | number {
  const { valueBytes } = cluster.profile
  const value = valueBytes <= 8 ? 1e6 + number : `${1e6 + number} `.padEnd(valueBytes, '.')
  values.push(textOf(value))
  return value
}

export const held = (value: unknown): Held => (value === undefined ? undefined : textOf(value))

/**
 * A write was acknowledged with a revision: its values are in the store, and were not before the call began.
 */
export function wrote(
  call: Call,
  revision: number,
  written: ReadonlyMap<string, Held>,
  isFirst = true,
): void {
  const { cluster, floor, operation } = call
  const { history } = cluster
  cluster.counters.writes++
  if (isFirst && revision <= floor) {
    throw new Violation('real time', `${operation.kind} at ${revision}, when ${floor} was known`)
  }
  for (const [key, value] of written) {
    const found = revision > history.top ? 'nothing yet' : history.valueAt(key, revision)
    if (found !== value)
      throw new Violation('an answer is true', `${key} at ${revision}: ${found}, not ${value}`)
  }
  cluster.floor = Math.max(cluster.floor, revision)
}

/** A read returned values: they were in the store at the same moment, and not before the call began. */
export function saw(call: Call, seen: ReadonlyMap<string, Wanted>): void {
  const { cluster, operation } = call
  const isEventual = operation.consistency === 'eventual' && READS.has(operation.kind)
  const from = isEventual ? 0 : call.floor
  // The latest known revision may have changed no key of the users.
  const moment = cluster.history.momentOf(seen, from, Math.max(from, cluster.history.top))
  if (moment === undefined) {
    const text = [...seen]
      .map(([key, value]) => `${key} = ${typeof value === 'function' ? 'another' : value}`)
      .join(', ')
    throw new Violation(
      'an answer is true',
      `${operation.kind} (${operation.consistency}) saw ${text}; never so from ${from} to ${cluster.history.top}`,
    )
  }
  if (isEventual) cluster.counters.eventualReads++
  else {
    cluster.counters.reads++
    cluster.floor = Math.max(cluster.floor, moment)
  }
}
