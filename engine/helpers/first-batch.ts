/**
 * The time limit of the first batch of a snapshot watch. The node's read has a deadline, but a watch also waits for a node or for
 * other snapshots, and is opened again after a failure. A `timeoutMs` that the caller has given limits all of that together.
 */
import { ConcordError } from '../../core/errors.ts'

/** Time added to the limit, so that the node's own error arrives first. That error names the cause, such as `NO_LEADER`. */
export const GRACE_MS = 100

interface Timed {
  readonly timeoutMs?: number | undefined
}

/**
 * The `timeoutMs` of a call of the operation `name`, or of its store. Undefined if neither has one, and for all other streams.
 *
 * @param input may be invalid; the node then refuses the call.
 */
export function firstBatchMs(name: string, input: unknown, defaults: Timed): number | undefined {
  if (name !== 'watch') return undefined
  const { snapshot, timeoutMs = defaults.timeoutMs } = Object(input) as Timed & {
    readonly snapshot?: unknown
  }
  return snapshot === true && typeof timeoutMs === 'number' && timeoutMs > 0 ? timeoutMs : undefined
}

export const noFirstBatch = (timeoutMs: number): ConcordError =>
  new ConcordError('TIMEOUT', `watch: the snapshot has not begun within ${timeoutMs} ms`, {
    outcome: 'not-applied',
    retryable: true,
  })
