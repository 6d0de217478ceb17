/**
 * Explains to users why a node cannot continue with its log or snapshot: a plugin that is missing or too old
 * here, damaged bytes, or a bug.
 */
import { MalformedError, NEEDS_NEWER_VERSION, NewerFormatError } from '../../core/codec/bytes.ts'
import { ConcordError, messageOf } from '../../core/errors.ts'
import { UnsupportedByThisNode } from '../../core/machine/index.ts'
import { retireCommand } from '../../core/base/hints.ts'

/**
 * @param where what was being read: `snapshot at index 7`, `entry 12`.
 * @param dataDir the node's data directory, for the command that the message suggests.
 */
export function unusableStateError(error: unknown, where: string, dataDir?: string): Error {
  const message = `${where}: ${messageOf(error)}`
  // The error of a plugin names the plugin, but not the entry that it fails on.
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

/** The state contains data of a plugin, which is needed until that data has been removed. */
const adviceFor = (plugin: string, dataDir: string | undefined): string =>
  `Turn the plugin on, in that version or a later one: plugins: { '${plugin}': true }. To remove the plugin, start the node with it, run "${retireCommand(plugin, dataDir)}", and turn it off. If it has been retired already, one start with the plugin is enough: the node then removes it from its own files`

/**
 * For calls that a node refuses because it has stopped, or is about to. The message and `details.reason` repeat the failure,
 * because `cause` reaches neither a client nor most logs.
 */
export function stoppedError(cause: unknown): ConcordError {
  const reason = ConcordError.is(cause) ? cause.details?.['reason'] : undefined
  const details = reason === undefined ? undefined : { reason }
  return new ConcordError('STOPPED', `this node has stopped${failureText(cause)}`, { cause, details })
}

/** Replaces `STOPPED`, which tells a caller to give up, if another node follows the one that has failed with `cause`. */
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

/** Whether the node was removed while it was away. The next one has the same history, so streams continue there. */
export const isRejoining = (error: unknown): boolean =>
  ConcordError.is(error) && error.details?.['reason'] === 'removed'

/** Stops a node whose cluster has ended. The next one belongs to another cluster, so streams end. */
export function endedError(clusterId: string): ConcordError {
  const text = `cluster ${clusterId} has ended with an orderly stop, and a new cluster continues from its last backup`
  return new ConcordError('NOT_READY', text, { details: { reason: 'ended' } })
}

export const hasEnded = (error: unknown): boolean =>
  ConcordError.is(error) && error.details?.['reason'] === 'ended'

export const needsNewIncarnation = (error: unknown): boolean => isRejoining(error) || hasEnded(error)

/** Empty for a node that was closed. The message of an unexpected error may contain anything, so it stays in the log. */
export function failureText(cause: unknown): string {
  if (!ConcordError.is(cause)) return cause === undefined ? '' : ' with an unexpected error: see its log'
  return cause.code === 'STOPPED' ? '' : ` with ${cause.code}: ${cause.message}`
}
