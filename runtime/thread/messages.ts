/** What the application's thread and the node's thread tell each other, apart from the calls of the store. */
import type { MessagePort } from 'node:worker_threads'
import type { Closed } from '../../core/api/types.ts'
import { ConcordError, type ErrorCode, type Outcome, messageOf } from '../../core/errors.ts'
import type { StartAct } from '../lifecycle/accept-loss.ts'
import type { ConcordEvents } from '../lifecycle/embedded-node.ts'
import type { ConfigSource } from './config-source.ts'

/** The `workerData` of the node's thread. */
export interface ThreadStart {
  readonly source: ConfigSource
  readonly act: StartAct
  /** See `OwnershipParts`. */
  readonly hasSeenNode: boolean
}

export type ToThread =
  | { readonly kind: 'connect'; readonly port: MessagePort }
  | { readonly kind: 'reconfigure'; readonly source: ConfigSource }
  | { readonly kind: 'withdraw' }
  | { readonly kind: 'close' }

/** `restart` has a message of its own, for its error. `stopped` is derived from the message `nodeClosed`, or from the end of the thread. */
export type ForwardedEvent = Exclude<keyof ConcordEvents, 'restart' | 'stopped'>

export type FromThread =
  /** The thread runs the node from now on. */
  | { readonly kind: 'nodeOpened' }
  | { readonly kind: 'event'; readonly event: ForwardedEvent; readonly payload: object }
  | { readonly kind: 'restart'; readonly reason: string; readonly error: SentError }
  | { readonly kind: 'nodeClosed'; readonly closed: SentClosed }
  /** With `shared`, the thread has failed to take over. */
  | { readonly kind: 'refusal'; readonly error: SentError }
  /** A node answers: in this thread, or with `shared` in another process. */
  | { readonly kind: 'started' }
  /** The answer to each `reconfigure`, in their order. */
  | { readonly kind: 'reconfigured'; readonly error: SentError | undefined }
  /** Since `nodeOpened` or `started`, the thread has run out of work that would keep a process alive. */
  | { readonly kind: 'idle' }
  /** The last message. */
  | { readonly kind: 'ended'; readonly closed: SentClosed }

interface SentClosed {
  readonly reason: Closed['reason']
  readonly keptVote: Closed['keptVote']
  readonly unsaved: SentError | undefined
  readonly error: SentError | undefined
}

/** A message would keep only the text and the stack of an error. */
interface SentError {
  readonly name: string
  readonly message: string
  readonly stack: string | undefined
  readonly code: string | undefined
  /** Only for a `ConcordError`. */
  readonly facts: (Pick<ConcordError, 'retryable' | 'details'> & { readonly outcome: Outcome }) | undefined
  readonly cause: SentError | undefined
}

/** Causes may form a cycle. */
const MAX_CAUSES = 8

export const encodeClosed = ({
  reason,
  keptVote,
  unsaved,
  error,
}: Omit<Closed, 'error'> & { error?: unknown }): SentClosed => ({
  reason,
  keptVote,
  unsaved: unsaved === undefined ? undefined : encodeError(unsaved),
  error: error === undefined ? undefined : encodeError(error),
})

export const decodeClosed = ({ reason, keptVote, unsaved, error }: SentClosed): Closed => ({
  reason,
  ...(keptVote !== undefined && { keptVote }),
  ...(unsaved !== undefined && { unsaved: decodeError(unsaved) }),
  ...(error !== undefined && { error: decodeError(error) }),
})

export function encodeError(error: unknown, causesLeft = MAX_CAUSES): SentError {
  const { name, stack, code, cause } = Object(error) as Record<string, unknown>
  return {
    name: textOf(name) ?? 'Error',
    message: messageOf(error),
    stack: textOf(stack),
    code: textOf(code),
    facts: ConcordError.is(error)
      ? { outcome: error.outcome, retryable: error.retryable, details: cloned(error.details) }
      : undefined,
    cause: cause === undefined || causesLeft === 0 ? undefined : encodeError(cause, causesLeft - 1),
  }
}

export function decodeError({ name, message, stack, code, facts, cause }: SentError): Error {
  const options = cause === undefined ? {} : { cause: decodeError(cause) }
  const error =
    facts === undefined
      ? Object.assign(new Error(message, options), { name }, code !== undefined && { code })
      : new ConcordError(code as ErrorCode, message, { ...facts, ...options })
  if (stack !== undefined) error.stack = stack
  return error
}

const textOf = (value: unknown): string | undefined => (typeof value === 'string' ? value : undefined)

/** The details of a plugin's error may contain functions. */
function cloned<T>(details: T): T | undefined {
  try {
    return structuredClone(details)
  } catch {
    return undefined
  }
}
