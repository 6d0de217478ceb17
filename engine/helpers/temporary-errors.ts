/**
 * The causes of errors that may pass by themselves. A retry loop names the causes that it waits out, so a new code is
 * added here once. Plugins go by `retryable` and `outcome` of an error, which `ERROR_CODES` sets.
 */
import type { ConcordError, ErrorCode } from '../../core/errors.ts'

export const CAUSES = {
  /** An election is in progress, or the request reached a former leader. */
  noLeader: ['NO_LEADER', 'NOT_LEADER'],
  overloaded: ['OVERLOADED'],
  /** The call was cut off from the node or leader that had it, and may have been applied. */
  connectionLost: ['CONNECTION_LOST', 'LEADERSHIP_LOST'],
  timedOut: ['TIMEOUT'],
  /** The node cannot be reached, is still starting, or has stopped. */
  nodeUnavailable: ['CANNOT_CONNECT', 'NOT_READY', 'STOPPED'],
  storageUnavailable: ['STORAGE_FAILED', 'STORAGE_FULL'],
} as const satisfies Record<string, readonly ErrorCode[]>

type Cause = keyof typeof CAUSES

/** How a loop differs from its causes. The comment on its set gives the reason for each code. */
interface Differences<C extends Cause> {
  readonly except?: readonly (typeof CAUSES)[C][number][]
  readonly also?: readonly ErrorCode[]
}

export function codesOf<C extends Cause>(
  causes: readonly C[],
  { except = [], also = [] }: Differences<NoInfer<C>> = {},
): ReadonlySet<ErrorCode> {
  const codes = new Set<ErrorCode>([
    ...causes.flatMap((cause): readonly ErrorCode[] => CAUSES[cause]),
    ...also,
  ])
  for (const code of except) codes.delete(code)
  return codes
}

/**
 * The errors `STOPPED` that a client has received from its node. That node may start again, whereas a store that the
 * application has closed stays closed.
 */
export const stoppedByNode = new WeakSet<Error>()

/** The errors such as `NOT_READY` that a client has received from a node which was ready when it sent them. */
export const fromReadyNode = new WeakSet<Error>()

/**
 * Whether a plugin has marked an error as being about the call alone. The code `NOT_READY` normally says that the node
 * is unavailable, but for an archived backup every node would give the same answer.
 */
export const isNodeFine = (error: ConcordError | undefined): boolean =>
  error?.details?.['isNodeFine'] === true
