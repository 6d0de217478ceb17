/**
 * Every change belongs to exactly one operation. An acknowledged operation is complete at its revision, a
 * refused one was not applied, and one with an unknown outcome was applied once or not at all.
 */
import type { Held, Operation, Problem, ObservedChange } from '../history.ts'
import type { Change } from './order.ts'
import { hasTtl } from '../watchers/ttl-writer.ts'
import type { Timeline } from './timeline.ts'

export interface Writes {
  /** The revision of the change, by operation. */
  readonly done: ReadonlyMap<Operation, number>
  readonly problems: readonly Problem[]
}

export function writesOf(
  operations: readonly Operation[],
  changes: readonly (Change | undefined)[],
  timeline: Timeline,
  foreignPrefixes: readonly string[] = [],
): Writes {
  const problems: Problem[] = []
  const blame = (rule: string, message: string, ...evidence: unknown[]): void => {
    if (problems.length < 20) problems.push({ rule, message, evidence })
  }
  const isForeign = ({ key }: ObservedChange): boolean =>
    hasTtl(key) || foreignPrefixes.some((prefix) => key.startsWith(prefix))
  const authors = authorsOf(operations)
  const done = new Map<Operation, number>()
  for (const [revision, change] of changes.entries()) {
    // Keys of different workloads share a change when they expire together.
    if (change === undefined || change.every(isForeign)) continue
    const author = authors.get(signOf(change[0]!))
    if (author === undefined) {
      blame('nothing from nowhere', `no call has requested the change at ${revision}`, change)
      continue
    }
    const earlier = done.get(author)
    if (earlier !== undefined) {
      blame('applied once', `one operation has changed ${earlier} and ${revision}`, author, change)
    }
    done.set(author, revision)
    if (author.outcome === 'refused') {
      blame('refused is never applied', `what was refused is there, at ${revision}`, author, change)
    }
    if (!isWhole(author, change)) {
      blame('all or nothing', `the change at ${revision} is not what was asked for`, author, change)
    }
    const why = whyWrong(author, change[0]!, timeline)
    if (why !== undefined) blame('a write follows from what was there', why, author, change)
  }
  for (const operation of operations) {
    const revision = acknowledged(operation)
    if (revision !== undefined && done.get(operation) !== revision) {
      const where = done.get(operation) ?? 'nowhere'
      blame('acknowledged is there', `acknowledged at ${revision}, found ${where}`, operation)
    }
  }
  return { done, problems }
}

/** The revision of the change according to the response. */
export function acknowledged({ answer }: Operation): number | undefined {
  switch (answer?.kind) {
    case 'put':
    case 'increment':
      return answer.revision
    case 'putMany':
      return answer.revisions[0]
    case 'putIf':
      return answer.ok ? answer.revision : undefined
    case 'delete':
      return answer.deleted ? answer.revision : undefined
    default:
      return undefined
  }
}

/**
 * Identifies the operation of a change: each value is written by one operation, and each request id is used
 * by one.
 */
const signOf = ({ value, requestId }: ObservedChange): string =>
  requestId === null ? `value ${String(value)}` : `request ${requestId}`

function authorsOf(operations: readonly Operation[]): ReadonlyMap<string, Operation> {
  const authors = new Map<string, Operation>()
  for (const operation of operations) {
    const { call } = operation
    if (call.kind === 'put' || call.kind === 'putIf') authors.set(`value ${call.value}`, operation)
    else if (call.kind === 'putMany') authors.set(`value ${call.items[0]?.value}`, operation)
    else if (call.kind === 'delete' || call.kind === 'increment') {
      authors.set(`request ${call.requestId}`, operation)
    }
  }
  return authors
}

function isWhole({ call, answer }: Operation, change: Change): boolean {
  const [one] = change
  const isOne = (type: string, key: string, value: Held | null): boolean =>
    change.length === 1 && one!.type === type && one!.key === key && one!.value === value
  switch (call.kind) {
    case 'put':
    case 'putIf':
      return isOne('put', call.key, call.value)
    case 'delete':
      return isOne('delete', call.key, null)
    case 'increment':
      return isOne('put', call.key, answer?.kind === 'increment' ? answer.value : one!.value)
    case 'putMany':
      return (
        change.length === call.items.length &&
        call.items.every(({ key, value }, at) => change[at]!.key === key && change[at]!.value === value) &&
        (answer?.kind !== 'putMany' || answer.revisions.every((revision) => revision === one!.revision))
      )
    default:
      return false
  }
}

/** Checks that a condition held, and that a counter was increased by one. */
function whyWrong({ call }: Operation, observed: ObservedChange, timeline: Timeline): string | undefined {
  if (call.kind === 'putIf' && observed.previousRevision !== call.revision) {
    return `wanted the revision ${call.revision}, and found ${observed.previousRevision}`
  }
  if (call.kind === 'increment') {
    const before = timeline.at(call.key, observed.revision - 1).seen?.value ?? 0
    if (observed.value !== Number(before) + 1) return `counted from ${before} to ${String(observed.value)}`
  }
  return undefined
}
