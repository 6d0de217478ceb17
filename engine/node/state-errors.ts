/**
 * Builds the errors that tell users why a node cannot go on, and what they can do about it.
 *
 * `unusableStateError` explains why the node cannot use its log or snapshot: a plugin is missing or too old, the data
 * needs a newer Concord, bytes are damaged, or there is a bug. A slice is a plugin's part of the replicated state. To
 * retire a plugin means to remove its slice from that state.
 *
 * The other functions concern a node that has stopped. Calls to it fail with `STOPPED`, or with `restartingError` if a
 * new node is being started in its place.
 *
 * The new node must be a new "incarnation", with a new id and without the old data, in two cases:
 *
 * - The cluster has removed the node while it was away (`isRejoining`).
 * - The whole cluster has stopped for good, and a new cluster continues from its last backup (`hasEnded`).
 */
import { MalformedError, NEEDS_NEWER_VERSION, NewerFormatError } from '../../core/codec/bytes.ts'
import { ConcordError, messageOf } from '../../core/errors.ts'
import { UnsupportedByThisNode } from '../../core/machine/index.ts'
import { retireCommand } from '../../core/base/hints.ts'

/**
 * Turns an error from reading a snapshot or applying an entry into the error that the user sees.
 *
 * @param where what was being read, such as `snapshot at index 7` or `entry 12`.
 * @param dataDir the node's data directory, for the command that the message suggests.
 */
export function unusableStateError(error: unknown, where: string, dataDir?: string): Error {
  const message = `${where}: ${messageOf(error)}`
  // Return a `ConcordError` unchanged, except for `PLUGIN_FAILED`. Its message names the plugin but not the entry, so
  // it gets `where` as a prefix.
  if (ConcordError.is(error))
    return error.code === 'PLUGIN_FAILED'
      ? new ConcordError('PLUGIN_FAILED', message, { cause: error, details: error.details })
      : error
  if (error instanceof UnsupportedByThisNode) {
    const details = { ...error.lack }
    if (error.lack.kind !== 'slice')
      return new ConcordError('UNSUPPORTED', `${message}. ${NEEDS_NEWER_VERSION}`, { cause: error, details })
    const { name, found } = error.lack
    const text = `${where}: the store needs the plugin "${name}" on every member (${found} of its data), and this node has it off, or in an earlier version`
    return new ConcordError('SLICE_MISSING', `${text}. ${adviceFor(name, dataDir)}`, {
      cause: error,
      details,
    })
  }
  if (error instanceof NewerFormatError)
    return new ConcordError('UNSUPPORTED', `${where}: ${error.problem}. ${NEEDS_NEWER_VERSION}`, {
      cause: error,
    })
  if (error instanceof MalformedError) return new ConcordError('CORRUPTED', message, { cause: error })
  return new ConcordError('INTERNAL', message, { cause: error })
}

/** Tells the user how to start a node that lacks a plugin. The node needs it until the plugin's data is removed. */
const adviceFor = (plugin: string, dataDir: string | undefined): string =>
  `Turn the plugin on, in that version or a later one: plugins: { '${plugin}': true }. To remove the plugin, start the node with it, run "${retireCommand(plugin, dataDir)}", and turn it off. If it has been retired already, one start with the plugin is enough: the node then removes it from its own files`

/**
 * The error for calls that a node refuses because it has stopped, or is about to. If a failure has stopped the node,
 * the message and `details.reason` repeat that failure, because an error's `cause` is not sent to clients, and most
 * logs omit it.
 */
export function stoppedError(cause: unknown): ConcordError {
  const reason = ConcordError.is(cause) ? cause.details?.['reason'] : undefined
  const details = reason === undefined ? undefined : { reason }
  return new ConcordError('STOPPED', `this node has stopped${failureText(cause)}`, { cause, details })
}

/**
 * The error for a call whose node has failed with `cause`, and is being started again. It replaces `STOPPED`, which
 * would tell the caller to give up. The result is `CONNECTION_LOST` if the call may have taken effect, and otherwise
 * `NOT_READY`.
 *
 * @param stopped the `STOPPED` error with which the failed node has rejected the call, if the call got that far.
 */
export function restartingError(
  cause: Error,
  stopped?: Pick<ConcordError, 'outcome' | 'retryable'>,
): ConcordError {
  if (stopped?.outcome !== 'unknown')
    return new ConcordError('NOT_READY', `the node is starting again: ${cause.message}`, { cause })
  const text = `the node started again while the call was under way; it may have taken effect: ${cause.message}`
  return new ConcordError('CONNECTION_LOST', text, {
    outcome: 'unknown',
    retryable: stopped.retryable,
    cause,
  })
}

/**
 * Whether the error says that the node was removed while it was away. The node that replaces it joins the same cluster,
 * and so has the same history. Streams, such as watches, can therefore continue on the new node.
 */
export const isRejoining = (error: unknown): boolean =>
  ConcordError.is(error) && error.details?.['reason'] === 'removed'

/**
 * The error that stops a node whose cluster has ended. The node that replaces it belongs to another cluster, so streams
 * cannot continue there, and they end.
 */
export function endedError(clusterId: string): ConcordError {
  const text = `cluster ${clusterId} has ended with an orderly stop, and a new cluster continues from its last backup`
  return new ConcordError('NOT_READY', text, { details: { reason: 'ended' } })
}

export const hasEnded = (error: unknown): boolean =>
  ConcordError.is(error) && error.details?.['reason'] === 'ended'

export const needsNewIncarnation = (error: unknown): boolean => isRejoining(error) || hasEnded(error)

/**
 * Returns the words that follow "this node has stopped", or `''` if the node was simply closed. A `ConcordError` is
 * quoted. For any other error the text only points to the node's log, because its message may contain anything.
 */
export function failureText(cause: unknown): string {
  if (!ConcordError.is(cause)) return cause === undefined ? '' : ' with an unexpected error: see its log'
  return cause.code === 'STOPPED' ? '' : ` with ${cause.code}: ${cause.message}`
}

/** The error of an `eventual` read on a node that has no data to answer from. `waitsFor` comes from its status. */
export function noDataError(waitsFor: string | null, cause?: Error): ConcordError {
  const text = `this node has no copy of the data yet: it waits for ${waitsFor ?? 'a leader'}. Read when it is ready (await db.ready()), or on another node`
  return new ConcordError('NOT_READY', text, { cause })
}
