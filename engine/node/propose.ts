/**
 * Decides whether this node takes a command, and gives its caller a promise of the result. `propose` checks a command
 * against the node's limits, and encodes it once. A command that it refuses changes nothing. An accepted command joins
 * the node's queue (proposals.ts) with a waiter, which stands for its caller (waiters.ts).
 */
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'
import type { Writer } from '../../core/codec/bytes.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import { type CommandResult, encodeInto } from '../../core/machine/index.ts'
import type { NodeState } from './node-state.ts'
import type { Proposals, QueuedWaiter } from './proposals.ts'
import { type CallDeadline, PostponedProposal } from './replicated-log.ts'
import { failureText, stoppedError } from './state-errors.ts'
import { type Observer, type Waiter, relay, rejectWaiter } from './waiters.ts'

/** How long a command of the node itself may wait to be applied. */
const INTERNAL_TIMEOUT_MS = 5000

/**
 * Checks and queues a command, and resolves with its result. Implements `ReplicatedLog.propose`.
 *
 * @param isInternal true for a command of the node itself. The limits of the queue, the disk and the memory then do not
 *   apply, and pacing.ts does not delay the answer.
 */
export function propose<R>(
  node: NodeState,
  encode: (writer: Writer) => void,
  deadline: CallDeadline,
  map: ((result: CommandResult) => R) | undefined,
  isInternal: boolean,
  observer?: Observer,
): Promise<R> {
  const { proposals, memory, commandRefusal } = node
  if (commandRefusal !== undefined) return rejected(commandRefusal, observer)
  if (!isInternal) {
    const refusal = proposals.isFullFor(deadline) ? overloadedError() : backlogRefusal(node)
    if (refusal !== undefined) return rejected(refusal, observer)
  }
  const { writer } = proposals
  let start: number
  try {
    start = encodeInto(writer, encode)
  } catch (error) {
    if (error instanceof PostponedProposal) return relay(error.instead(), observer) as Promise<R>
    return rejected(error, observer)
  }
  if (isInternal) return addWaiter(node, start, deadline, map, observer)
  // Checked after encoding, because the command itself may be larger than the free space.
  if (!node.hasSpaceFor(proposals.queuedBytes)) {
    writer.truncate(start)
    // The next turn may free space, or hand leadership to a node that has some.
    node.schedule()
    return rejected(noSpaceError(node), observer)
  }
  const bytes = writer.length - start
  const isRemembered = deadline.requestId !== undefined
  if (memory.isFarFromQuota(proposals.queuedBytes, isRemembered) || deadline.freesMemory === true)
    return node.pacing.pace(addWaiter(node, start, deadline, map, observer), bytes, deadline)
  let release: (() => void) | undefined
  try {
    release = memory.allocate(writer.buffer.subarray(start, writer.length))
  } catch (error) {
    writer.truncate(start)
    return rejected(error, observer)
  }
  const result = addWaiter(node, start, deadline, map, observer)
  return node.pacing.pace(release === undefined ? result : result.finally(release), bytes, deadline)
}

/** Implements `NodeState.proposeInternal`. */
export function proposeInternal<R>(
  node: NodeState,
  encode: (writer: Writer) => void,
  timeoutMs = INTERNAL_TIMEOUT_MS,
): Promise<R> {
  return propose<R>(node, encode, { deadlineMs: node.nowMs() + timeoutMs }, undefined, true)
}

/**
 * Like `proposeInternal`, but also works while the node drains (refuses new commands before it closes). This is for a
 * command that completes the handling of writes which the node has already accepted.
 */
export async function proposeFollowUp(
  node: NodeState,
  encode: (writer: Writer) => void,
  deadline: CallDeadline,
): Promise<unknown> {
  return addWaiter(node, encodeInto(node.proposals.writer, encode), deadline, undefined, undefined)
}

/** Registers the caller of the command that was encoded from `start` on. */
function addWaiter<R>(
  node: NodeState,
  start: number,
  deadline: CallDeadline,
  map: ((result: CommandResult) => R) | undefined,
  observer: Observer | undefined,
): Promise<R> {
  const { promise, resolve } = Promise.withResolvers<R>()
  const waiter: QueuedWaiter = {
    resolve: resolve as (result: unknown) => void,
    deadlineMs: deadline.deadlineMs,
    hasRequestId: deadline.requestId !== undefined,
    map,
    observer,
    bytes: 0,
    placed: false,
    settled: false,
    isUrgent: deadline.isUrgent === true,
  }
  node.proposals.add(start, waiter)
  node.schedule()
  if (deadline.signal !== undefined) abortBy(deadline.signal, node.proposals, waiter)
  return promise
}

/**
 * Rejects the waiter when the signal aborts. The listener is removed when the call ends, because one signal may be used
 * for a million calls.
 */
function abortBy(signal: AbortSignal, proposals: Proposals, waiter: Waiter): void {
  const abort = (): void => {
    if (waiter.settled) return
    const outcome = proposals.withdraw(waiter) ? 'not-applied' : 'unknown'
    rejectWaiter(waiter, new AbortError(signal.reason, outcome))
  }
  if (signal.aborted) return abort()
  addAbortListener(signal, abort)
  // Wrap `resolve`, because `finally` would make three more promises, and every write of a client has a signal.
  const { resolve } = waiter
  waiter.resolve = (result) => {
    removeAbortListener(signal, abort)
    resolve(result)
  }
}

/** Rejects the callers of all commands, because the node stops. */
export function failProposals(proposals: Proposals, cause: Error): void {
  const causeText = failureText(cause)
  const text = `the node stopped while the write was under way; it may have happened${causeText && `. The node has stopped${causeText}`}`
  proposals.failAll(
    () => stoppedError(cause),
    (hasRequestId) =>
      new ConcordError('STOPPED', text, {
        outcome: 'unknown',
        retryable: hasRequestId,
        cause,
      }),
  )
}

/** Returns the error for new writes if snapshots or the applying of entries have fallen too far behind the log. */
export function backlogRefusal({ snapshots, memory, applier }: NodeState): ConcordError | undefined {
  return applier.isBacklogFull ? overloadedError() : snapshots.refusal(memory.spareBytes)
}

function rejected(error: unknown, observer: Observer | undefined): Promise<never> {
  observer?.failed(error)
  return Promise.reject(error)
}

export const overloadedError = (): ConcordError =>
  new ConcordError('OVERLOADED', 'too many writes wait for the log; slow down and try again')

export function noSpaceError({ ports }: NodeState): ConcordError {
  const text =
    ports.log?.isOutOfFiles === true
      ? 'the log cannot be written: too many files are open; writes resume when some have been closed'
      : 'no space is left for the log; writes resume when space has been freed'
  return new ConcordError('STORAGE_FULL', text)
}
