/**
 * Defines the control messages between two threads. With `thread: true`, the node runs on a worker thread (worker.ts),
 * which the application's thread starts, watches and closes (node-thread.ts). Reads and writes of the store are not
 * among these messages, because they travel over a connection of their own.
 *
 * Some messages exist only for the option `shared`. With that option, several processes use one node. One of them runs
 * it, and another takes over when that one ends. So the worker thread may run the node at once, later or never.
 *
 * The file also converts errors to plain data and back. A message between threads would drop an error's own fields,
 * such as `code`, and a `ConcordError` would arrive as an ordinary `Error`.
 */
import type { MessagePort } from 'node:worker_threads'
import type { Closed } from '../../core/api/status.ts'
import { ConcordError, type ErrorCode, type Outcome, messageOf } from '../../core/errors.ts'
import type { StartAct } from '../lifecycle/accept-loss.ts'
import type { ConcordEvents } from '../lifecycle/embedded-node.ts'
import type { ConfigSource } from './config-source.ts'

/** The `workerData` of the node's thread. */
export interface ThreadStart {
  /** Where the thread gets its config from: a file to load, or a copy of the config object. */
  readonly source: ConfigSource
  /** The second argument of `open`, with options that apply only to one start of the node. */
  readonly act: StartAct
  /** With `shared`: this process has used the data directory before, so the data must exist. */
  readonly hasSeenNode: boolean
}

/** What the application's thread sends to the node's thread. */
export type ToThread =
  /** Without `shared`: hands over a port, through which the application will read and write the store. */
  | { readonly kind: 'connect'; readonly port: MessagePort }
  /** With `shared`: asks the thread to use a new config. */
  | { readonly kind: 'reconfigure'; readonly source: ConfigSource }
  /** With `shared`: this process is closing, and must take over only if no other process does. */
  | { readonly kind: 'holdBack' }
  /** Closes the node if the thread runs it, and ends the thread. */
  | { readonly kind: 'close' }

/**
 * The events of the node that are passed on unchanged, in the message `event`. Two events are handled differently:
 * - `restart` has a message of its own, because its error must be encoded.
 * - `stopped` is not sent. The application's thread emits it when the message `nodeClosed` arrives or the worker ends.
 */
export type ForwardedEvent = Exclude<keyof ConcordEvents, 'restart' | 'stopped'>

/** What the node's thread sends to the application's thread. */
export type FromThread =
  /** The thread runs the node from now on. */
  | { readonly kind: 'nodeOpened' }
  | { readonly kind: 'event'; readonly event: ForwardedEvent; readonly payload: object }
  | { readonly kind: 'restart'; readonly reason: string; readonly error: SentError }
  | { readonly kind: 'nodeClosed'; readonly closed: SentClosed }
  /** With `shared`: the thread has tried to take over the node, and has failed. */
  | { readonly kind: 'refusal'; readonly error: SentError }
  /** The start is complete, and a node answers. It runs on this thread or, with `shared`, in another process. */
  | { readonly kind: 'started' }
  /** Answers one `reconfigure`. The answers come in the order of the requests. */
  | { readonly kind: 'reconfigured'; readonly error: SentError | undefined }
  /**
   * The thread has run out of work that would keep a process alive, such as an HTTP server. The application's thread
   * can then unref the worker, so that the process is free to exit.
   */
  | { readonly kind: 'idle' }
  /** The thread is about to end, and says why. This is its last message. */
  | { readonly kind: 'ended'; readonly closed: SentClosed }

/** How a node has ended: a `Closed` whose errors are encoded. */
interface SentClosed {
  readonly reason: Closed['reason']
  /** Set if the closing node could not make another member a voter of the cluster in its place. Says why. */
  readonly keptVote: Closed['keptVote']
  /** Set if the final backup of a closing node was not stored. */
  readonly unsaved: SentError | undefined
  /** The error that stopped the node, if it did not close on request. */
  readonly error: SentError | undefined
}

/** An error as plain data, from which `decodeError` builds an error again. */
interface SentError {
  readonly name: string
  readonly message: string
  readonly stack: string | undefined
  readonly code: string | undefined
  /** The further fields of a `ConcordError`. Undefined for any other error. */
  readonly facts: (Pick<ConcordError, 'retryable' | 'details'> & { readonly outcome: Outcome }) | undefined
  readonly cause: SentError | undefined
}

/** How far `encodeError` follows a chain of `cause` fields. It needs a limit, because the causes may form a cycle. */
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

/**
 * Copies an error's details, or returns undefined if they cannot be sent to a thread. For example, the details of a
 * plugin's error may contain functions.
 */
function cloned<T>(details: T): T | undefined {
  try {
    return structuredClone(details)
  } catch {
    return undefined
  }
}
