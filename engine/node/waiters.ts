/**
 * Settles the promises of callers that wait for a command, which is one write in the log. A `Waiter` stands for one
 * such caller. proposals.ts keeps the waiters and decides when to answer them. This file has the functions that answer,
 * and builds the errors.
 *
 * A caller whose write has failed must know whether it is safe to try again. So an error states an outcome:
 * `not-applied` if the command has not taken effect and never will, or `unknown` if it may take effect (H71 in
 * docs/internals/hazards.md). For example, a timeout is `not-applied` while the command is still queued on this node,
 * and `unknown` once the command has been handed to the log.
 *
 * After an unknown outcome, a retry is safe only if the call has a `requestId`, by which the store recognizes a
 * repeated command. That is why many errors here are `retryable` only with `hasRequestId`.
 */
import { lateRejection } from '../helpers/late-rejection.ts'
import { ConcordError, type ErrorCode, type Outcome, refusedAs } from '../../core/errors.ts'
import type { CommandResult } from '../../core/machine/index.ts'
import type { NodeId } from '../../core/raft/index.ts'

/**
 * Learns the outcome of a command just before the caller does, for example to report the call to telemetry. An observer
 * is cheaper than a `then`, because it needs no promise of its own.
 */
export interface Observer {
  done(result: unknown): void
  failed(error: unknown): void
  /**
   * Lets the observers report what they have collected. `deliver` calls this once for a whole log entry, after the last
   * command, and on only one of the entry's observers.
   */
  flush?(): void
  /**
   * Called if the command was refused when it was applied, and so did nothing. The observer may return a promise, for
   * example that of another command which it proposes instead. The caller then gets the outcome of that promise, and
   * the refusal is not passed to `failed`.
   */
  instead?(refused: ErrorCode, details: Refused['details']): Promise<unknown> | undefined
}

/**
 * Reports the outcome of any promise to `observer`, for a call that has no `Waiter` of its own. Returns the same
 * promise. With an observer, Node.js then regards a rejection of that promise as handled.
 */
export function observe<R>(answer: Promise<R>, observer: Observer | undefined): Promise<R> {
  if (observer === undefined) return answer
  answer.then(
    (result) => {
      observer.done(result)
      observer.flush?.()
    },
    (error: unknown) => observer.failed(error),
  )
  return answer
}

/** Like `observe`, but returns a new promise, so that a rejection which the caller does not handle is still reported. */
export function relay<R>(answer: Promise<R>, observer: Observer | undefined): Promise<R> {
  if (observer === undefined) return answer
  return answer.then(
    (result) => {
      observer.done(result)
      observer.flush?.()
      return result
    },
    (error: unknown) => {
      observer.failed(error)
      throw error
    },
  )
}

export interface Waiter {
  resolve: (result: unknown) => void
  /** Monotonic milliseconds. */
  readonly deadlineMs: number
  /** A `requestId` makes a retry safe even when the outcome is unknown. */
  readonly hasRequestId: boolean
  /** Converts the machine's result to the caller's; absent when they are the same object. */
  map: ((result: CommandResult) => unknown) | undefined
  observer: Observer | undefined
  /** Size of the encoded command, including its length prefix. */
  bytes: number
  /** The command has been handed to the log, so it may take effect even if its caller gives up. */
  placed: boolean
  /** The caller was answered early, for example at its deadline or by its abort signal. A later result is discarded. */
  settled: boolean
}

/** The callers that wait for one entry. */
export interface Awaiting {
  waiters: Waiter[]
  /** No waiter that is still unanswered has an earlier deadline than this. */
  earliestMs: number
}

/** Counts commands by their outcome, each once: when its caller is answered, or gives up. */
export class Tally {
  applied = 0
  notApplied = 0
  unknown = 0

  /** Counts a command that was not seen to be applied. */
  add(outcome: Outcome): void {
    if (outcome === 'unknown') this.unknown++
    else this.notApplied++
  }
}

/** Replaces the `resolve` of a waiter that has been answered. */
const ANSWERED = (): void => {}

/** Answers the callers of an entry that has been applied. `results[i]` is the result for `waiters[i]`. */
export function deliver(waiters: readonly Waiter[], results: readonly CommandResult[], tally: Tally): void {
  let lastObserver: Observer | undefined
  for (let at = 0; at < waiters.length; at++) {
    const waiter = waiters[at] as Waiter
    if (waiter.settled) continue
    const result = results[at] as CommandResult
    if ('refused' in result) {
      tally.notApplied++
      handleRefused(waiter, result)
      continue
    }
    tally.applied++
    if (waiter.observer !== undefined) {
      waiter.observer.done(result)
      if (waiter.observer.flush !== undefined) lastObserver = waiter.observer
    }
    if (waiter.map === undefined) waiter.resolve(result)
    else mapped(waiter, result)
    // Drop the references to the call. V8 may allocate waiters in its old generation, where even an unused waiter would
    // keep these objects alive until the next full garbage collection.
    waiter.resolve = ANSWERED
    waiter.map = waiter.observer = undefined
  }
  // This still precedes the callers: their promises are resolved, but they continue only after this function returns.
  lastObserver?.flush?.()
}

/** Rejects the caller's promise. */
export function rejectWaiter({ observer, resolve }: Waiter, error: Error): void {
  observer?.failed(error)
  resolve(lateRejection(error))
}

type Refused = Extract<CommandResult, { readonly refused: ErrorCode }>

function handleRefused(waiter: Waiter, { refused, details }: Refused): void {
  const instead = waiter.observer?.instead?.(refused, details)
  if (instead === undefined) {
    rejectWaiter(waiter, refusedAs(refused, details))
    return
  }
  // This waiter is finished. If the caller's signal aborts from now on, that concerns the replacing command.
  waiter.settled = true
  waiter.resolve(instead)
}

/**
 * Resolves the caller's promise with the result, converted by `map`. The conversion may throw, for example in a plugin
 * that reads a value. The command has taken effect nevertheless, so the error goes through `errorAfterEffect`. But if
 * one of the command's operations has failed, the command wrote nothing, and its error already says so.
 */
function mapped(waiter: Waiter, result: CommandResult): void {
  try {
    waiter.resolve(waiter.map?.(result))
  } catch (error) {
    const hasFailed = ('failed' in result && result.failed !== undefined) || ('ok' in result && !result.ok)
    rejectWaiter(waiter, hasFailed ? (error as Error) : errorAfterEffect(error, waiter.hasRequestId))
  }
}

/**
 * Returns the error for a command that has taken effect, but whose result cannot be converted. A `ConcordError` that
 * claims `not-applied` would be wrong, so it is wrapped in one with the outcome `unknown`.
 */
export function errorAfterEffect(error: unknown, hasRequestId: boolean): Error {
  if (!ConcordError.is(error) || error.outcome === 'unknown') return error as Error
  const { code, message, details } = error
  return new ConcordError(code, `the command took effect, and its answer cannot be given: ${message}`, {
    outcome: 'unknown',
    retryable: hasRequestId,
    cause: error,
    details,
  })
}

/** Rejects each of the waiters that was not answered early, with an error from `errorFor`. */
export function rejectAll(
  waiters: readonly Waiter[],
  errorFor: (hasRequestId: boolean) => Error,
  tally: Tally,
): void {
  for (const waiter of waiters) {
    if (waiter.settled) continue
    waiter.settled = true
    const error = errorFor(waiter.hasRequestId)
    tally.add(ConcordError.is(error) ? error.outcome : 'unknown')
    rejectWaiter(waiter, error)
  }
}

/** Rejects the waiters of `batch` whose deadline has passed, and updates `batch.earliestMs`. */
export function expireIn(
  batch: Awaiting,
  nowMs: number,
  errorFor: (hasRequestId: boolean) => Error,
  tally: Tally,
): void {
  if (batch.earliestMs > nowMs) return
  batch.earliestMs = Infinity
  for (const waiter of batch.waiters) {
    if (waiter.settled) continue
    if (waiter.deadlineMs > nowMs) batch.earliestMs = Math.min(batch.earliestMs, waiter.deadlineMs)
    else rejectAll([waiter], errorFor, tally)
  }
}

/** The timeout of a command that has been handed to the log, and so may still take effect. */
export function timedOut(hasRequestId: boolean): ConcordError {
  return new ConcordError('TIMEOUT', 'no quorum confirmed the write in time; it may still take effect', {
    retryable: hasRequestId,
  })
}

/** The timeout of a command that has not been handed to the log. */
export function notInTime(): ConcordError {
  return new ConcordError('TIMEOUT', 'the write was not started in time and will not happen', {
    outcome: 'not-applied',
    retryable: true,
  })
}

/**
 * What a node without a leader knows. `noLeader` puts it into the error, to tell an operator which voters to look for.
 */
export interface LeaderSearch {
  readonly role: string
  readonly term: number
  readonly voters: readonly NodeId[]
  /** The old voters of a membership change in progress; otherwise empty. */
  readonly outgoing: readonly NodeId[]
  /** What the node awaits from other nodes, such as a cluster to join. Completes the words "waits for". */
  readonly waitsFor: string | undefined
  /** Why another member has refused this node's data, if one has. */
  readonly dataRefusal: string | undefined
  /** A plugin manages the members. Default false. */
  readonly hasAutopilot?: boolean | undefined
}

/**
 * Advice for the operator of a cluster that may have lost its majority, if a plugin manages the members. That plugin
 * never guesses whether the missing voters are gone for good, so the operator has to act.
 */
export const LOST_MAJORITY =
  'If most voters are lost for good, stop all instances, so that new ones found a cluster from the newest backup, if they have one; or keep the data of a survivor with "npx --no-install concord-kv recover"'

/** Builds the error `NO_LEADER`. Its message begins with "no leader", followed by `circumstance`. */
export function noLeader(circumstance: string, search: LeaderSearch): ConcordError {
  const { role, term, voters, outgoing, waitsFor, dataRefusal } = search
  if (waitsFor !== undefined) {
    const standing = voters.length === 0 ? 'belongs to no cluster yet, and ' : ''
    const text = `no leader ${circumstance}; this node ${standing}waits for ${waitsFor}`
    return new ConcordError('NO_LEADER', text, { details: { role, term, voters } })
  }
  const needed = voters.length > 1 ? ', of which a majority must be running' : ''
  const among = voters.length === 0 ? 'no voters are known' : `voters are ${voters.join(', ')}${needed}`
  const change =
    outgoing.length === 0
      ? ''
      : `. An unfinished membership change also needs a majority of the old voters: ${outgoing.join(', ')}`
  const refused = dataRefusal === undefined ? '' : `. A member has refused this node with ${dataRefusal}`
  const remedy = search.hasAutopilot === true && voters.length > 1 ? `. ${LOST_MAJORITY}` : ''
  const text = `no leader ${circumstance}; this node is a ${role} in term ${term}, ${among}${change}${refused}${remedy}`
  return new ConcordError('NO_LEADER', text, { details: { role, term, voters } })
}

/** The error for a command whose result this node will never learn, because it has caught up from a snapshot. */
export function skippedBySnapshot(hasRequestId: boolean): ConcordError {
  const message =
    'this node was disconnected and has caught up from a snapshot; the write may have taken effect'
  return new ConcordError('CONNECTION_LOST', message, { retryable: hasRequestId })
}

/** The error for a command whose entry was dropped from the log by a new leader, if it cannot be sent again. */
export function overwritten(): ConcordError {
  return new ConcordError('LEADERSHIP_LOST', 'another leader took over before the write was replicated', {
    outcome: 'not-applied',
    retryable: true,
  })
}
