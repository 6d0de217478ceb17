/**
 * Strict serializability: every operation takes effect at one revision, after all operations that had ended
 * when it began. Only the order is compared with real time: each operation, in the order of their beginnings,
 * gets the earliest revision that its result allows and that is not before those of the operations that had
 * ended. If that fails, no other choice works, because an earlier revision restricts no other operation.
 */
import type { Held, Operation, Problem, Seen } from '../history.ts'
import type { Timeline } from './timeline.ts'

/** The earliest revision from a given one on at which the result is correct; undefined if there is none. */
type Constraint = (from: number) => number | undefined

export function checkRealTime(
  operations: readonly Operation[],
  done: ReadonlyMap<Operation, number>,
  timeline: Timeline,
): Problem[] {
  const problems: Problem[] = []
  const ends = operations.filter(({ outcome }) => outcome === 'ok').sort((a, b) => a.endMs - b.endMs)
  const starts = [...operations].sort((a, b) => a.startMs - b.startMs)
  const moments = new Map<Operation, number>()
  let ended = 0
  let floor = 0
  let raisedBy: Operation | undefined
  for (const operation of starts) {
    for (; ended < ends.length && ends[ended]!.endMs < operation.startMs; ended++) {
      const moment = moments.get(ends[ended]!) ?? 0
      if (moment <= floor) continue
      floor = moment
      raisedBy = ends[ended]!
    }
    const revision = done.get(operation)
    const moment = revision === undefined ? placed(operation, floor, timeline) : revision
    if (moment === 'nothing to place') continue
    if (moment === undefined || (revision !== undefined && revision <= floor)) {
      if (problems.length < 20) problems.push(tooLate(operation, revision, floor, raisedBy, timeline))
      continue
    }
    moments.set(operation, moment)
  }
  return problems
}

function placed(
  operation: Operation,
  floor: number,
  timeline: Timeline,
): number | undefined | 'nothing to place' {
  const constraint = placeOf(operation, timeline)
  return constraint === undefined ? 'nothing to place' : constraint(floor)
}

function tooLate(
  operation: Operation,
  revision: number | undefined,
  floor: number,
  raisedBy: Operation | undefined,
  timeline: Timeline,
): Problem {
  const isEver = revision !== undefined || placed(operation, 0, timeline) !== undefined
  const message = isEver
    ? `an operation that began when revision ${floor} had been seen holds only before it`
    : 'an answer that holds at no moment of the order'
  const rule = isEver ? 'real time' : 'an answer holds at a moment'
  return { rule, message, evidence: [operation, raisedBy] }
}

/** Undefined for operations whose result depends on no revision. */
function placeOf({ call, answer }: Operation, timeline: Timeline): Constraint | undefined {
  if (answer === undefined) return undefined
  const holds = (key: string, isWanted: (seen: Seen | null) => boolean): Constraint => {
    return (from) => timeline.next(key, from, isWanted)
  }
  const exactly = (revision: number, keys: readonly string[], seen: readonly (Seen | null)[]): Constraint => {
    const isSo = keys.every((key, at) => isSame(timeline.at(key, revision).seen, seen[at] ?? null))
    return (from) => (isSo && revision >= from && revision <= timeline.revision ? revision : undefined)
  }
  if (answer.kind === 'get' && call.kind === 'get') {
    return holds(call.key, (seen) => isSame(seen, answer.seen))
  }
  if (answer.kind === 'getMany' && call.kind === 'getMany') {
    return together(call.keys.map((key, at) => holds(key, (seen) => isHeld(seen, answer.values[at] ?? null))))
  }
  if (answer.kind === 'moment' && call.kind === 'moment') {
    return exactly(answer.revision, call.keys, answer.seen)
  }
  if (answer.kind === 'putIf' && !answer.ok && call.kind === 'putIf') {
    if ((answer.seen?.revision ?? 0) === call.revision) return () => undefined
    return holds(call.key, (seen) => isSame(seen, answer.seen))
  }
  if (answer.kind === 'delete' && !answer.deleted && call.kind === 'delete') {
    return exactly(answer.revision, [call.key], [null])
  }
  return undefined
}

/** The earliest revision at which all are correct: each allows none before the latest one found so far. */
function together(constraints: readonly Constraint[]): Constraint {
  return (from) => {
    let moment = from
    for (let agreed = 0, at = 0; agreed < constraints.length; at = (at + 1) % constraints.length) {
      const next = constraints[at]!(moment)
      if (next === undefined) return undefined
      agreed = next === moment ? agreed + 1 : 1
      moment = next
    }
    return moment
  }
}

const isHeld = (seen: Seen | null, held: Held | null): boolean => (seen?.value ?? null) === held

const isSame = (a: Seen | null, b: Seen | null): boolean =>
  a === null || b === null
    ? a === b
    : a.revision === b.revision &&
      a.value === b.value &&
      a.createRevision === b.createRevision &&
      a.version === b.version
