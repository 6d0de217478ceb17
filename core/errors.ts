/**
 * Every error code of Concord in one table, with whether the operation may have been applied, and whether the same
 * call can be made again. HTTP, the CLI and metrics use the same codes.
 *
 * A condition that is not met is a result, not an error. With the outcome `unknown`, the operation may have been
 * applied, may still be applied, or never will be; only a `requestId` makes a retry safe then.
 */

/**
 * Whether the operation was applied. `not-applied`: it was not, and never will be. `unknown`: it may have been, or
 * may still be.
 */
export type Outcome = 'not-applied' | 'unknown'

interface ErrorKind {
  readonly outcome: Outcome
  /** Whether the same call may succeed when it is made again unchanged. */
  readonly retryable: boolean
}

const never = { outcome: 'not-applied', retryable: false } as const
const later = { outcome: 'not-applied', retryable: true } as const
const unknown = { outcome: 'unknown', retryable: false } as const

/** Every code, with the outcome that it has by default, and whether the same call can then be made again. */
export const ERROR_CODES = {
  // Invalid input. Nothing was sent.
  INVALID_KEY: never,
  INVALID_VALUE: never,
  INVALID_TTL: never,
  INVALID_OPTION: never,
  INVALID_ARGUMENT: never,
  VALUE_TOO_LARGE: never,
  BATCH_TOO_LARGE: never,
  // Authentication and authorization.
  UNAUTHORIZED: never,
  FORBIDDEN: never,
  RIGHTS_CHANGED: later,
  // Decided by the state machine: the same on every node.
  REQUEST_ID_REUSED: never,
  REQUEST_TABLE_FULL: later,
  REVISION_EXHAUSTED: never,
  SLICE_MISSING: never,
  SETTING_REFUSED: never,
  NOT_UNIQUE: never,
  RULE_BROKEN: never,
  // The state of the cluster or of this node. Nothing was proposed.
  NO_LEADER: later,
  NOT_LEADER: later,
  CHANGE_REFUSED: later,
  NOT_READY: later,
  OVERLOADED: later,
  CONFLICT: later,
  STORAGE_FULL: later,
  MEMORY_FULL: later,
  STOPPED: never,
  // The write may have been proposed.
  TIMEOUT: unknown,
  LEADERSHIP_LOST: unknown,
  CONNECTION_LOST: unknown,
  // Reading many keys as of one moment.
  SNAPSHOT_TOO_OLD: later,
  // The changes after the requested revision have been dropped. Read the current state instead, and continue from its
  // revision.
  COMPACTED: never,
  // The store has never reached the requested revision.
  REVISION_UNKNOWN: never,
  // The node's own files and configuration.
  CORRUPTED: never,
  DIVERGED: never,
  STORAGE_FAILED: unknown,
  DIRECTORY_LOCKED: later,
  IDENTITY_MISMATCH: never,
  NODE_REMOVED: never,
  // Written by a newer version of Concord.
  UNSUPPORTED: never,
  CONFIG_NOT_FOUND: never,
  CONFIG_NOT_LOADED: never,
  CONFIG_INVALID: never,
  ADDRESS_IN_USE: later,
  CANNOT_CONNECT: later,
  // Plugins.
  PLUGIN_UNKNOWN: never,
  PLUGIN_NOT_ENABLED: never,
  PLUGIN_INVALID: never,
  PLUGIN_FAILED: never,
  PLUGIN_TIMEOUT: never,
  // A bug in Concord. When it occurs in the state machine, the node stops.
  INTERNAL: unknown,
} as const satisfies Record<string, ErrorKind>

/** The codes that `ConcordError.code` can have. */
export type ErrorCode = keyof typeof ERROR_CODES

/** The optional fields of an error. */
export interface ErrorOptions {
  /** Default: the code's. */
  readonly outcome?: Outcome | undefined
  /** Default: the code's; false when `outcome` differs from the code's. */
  readonly retryable?: boolean | undefined
  /** The error that caused this one; not sent to other processes. */
  readonly cause?: unknown
  /** Facts for programs. Never contains a value or a secret. */
  readonly details?: Readonly<Record<string, unknown>> | undefined
}

const BRAND = Symbol.for('concord-kv.error')

/** Maximum number of Concord's own functions between a call and the error that it creates. */
const OWN_FRAMES = 20

/** Raises the stack limit so that the next stack includes the caller's code. Returns the previous limit. */
function deeperStack(): number {
  const { stackTraceLimit } = Error
  limitStack(stackTraceLimit > 0 ? stackTraceLimit + OWN_FRAMES : stackTraceLimit)
  return stackTraceLimit
}

function limitStack(frames: number): void {
  try {
    Error.stackTraceLimit = frames
  } catch {
    // The application has frozen it.
  }
}

/** The class of all errors that Concord rejects with, besides `AbortError`. */
export class ConcordError extends Error {
  override readonly name = 'ConcordError'
  /** One of `ERROR_CODES`. */
  readonly code: ErrorCode
  /** Whether the operation was applied. `not-applied`: certainly not. `unknown`: it may have been, or may still be. */
  readonly outcome: Outcome
  /**
   * True when the same call can safely be made again: nothing was applied, or its `requestId` prevents a second
   * application.
   */
  readonly retryable: boolean
  /** Facts for programs: the field, what was found, what was expected. Never contains a value or a secret. */
  readonly details: Readonly<Record<string, unknown>> | undefined

  constructor(code: ErrorCode, message: string, options: ErrorOptions = {}) {
    const usual = deeperStack()
    super(message, options.cause === undefined ? undefined : { cause: options.cause })
    limitStack(usual)
    const kind: ErrorKind = ERROR_CODES[code]
    this.code = code
    this.outcome = options.outcome ?? kind.outcome
    this.retryable = options.retryable ?? (this.outcome === kind.outcome ? kind.retryable : false)
    this.details = options.details
    Object.defineProperty(this, BRAND, { value: true })
  }

  /** True for errors of any copy of this package in the process; `instanceof` only recognizes those of its own copy. */
  static is(error: unknown): error is ConcordError {
    try {
      return typeof error === 'object' && error !== null && (error as { [BRAND]?: unknown })[BRAND] === true
    } catch {
      return false // a foreign object that throws when it is read
    }
  }

  /** Without the stack and the cause. */
  toJSON(): Record<string, unknown> {
    const { code, message, outcome, retryable, details } = this
    return details === undefined
      ? { code, message, outcome, retryable }
      : { code, message, outcome, retryable, details }
  }
}

/** The message of any thrown value. Any value can be thrown, and reading it may throw again. */
export function messageOf(error: unknown): string {
  try {
    return String(error instanceof Error ? error.message : error)
  } catch {
    return 'an error that cannot be read'
  }
}

/** The messages of refusals by the state machine: the same on every node. */
const REFUSALS: Partial<Record<ErrorCode, string>> = {
  REQUEST_ID_REUSED: 'the request id belongs to another call',
  REQUEST_TABLE_FULL: 'the table of request ids is full; try again when older ids have expired',
  REVISION_EXHAUSTED: 'the store has no revisions left',
  BATCH_TOO_LARGE: 'too many operations in one command',
  VALUE_TOO_LARGE: 'the value is larger than the cluster allows',
  RIGHTS_CHANGED: 'permissions have changed since the call was authorized',
  SLICE_MISSING: 'the slice is not part of the state, or was retired',
  INVALID_ARGUMENT: 'the command refers to something that does not exist',
}

/** The error of a command that the machine refused. Nothing was changed. */
export function refusedAs(code: ErrorCode, details: Readonly<Record<string, unknown>>): ConcordError {
  if (code === 'NOT_UNIQUE' || code === 'RULE_BROKEN') {
    return new ConcordError(code, brokenRule(details as unknown as BrokenRule), { details })
  }
  if (code === 'PLUGIN_FAILED') {
    const { why, ...facts } = details
    return new ConcordError(code, `${String(why)}; nothing was applied`, {
      outcome: 'not-applied',
      details: facts,
    })
  }
  const facts = Object.entries(details).map(([name, value]) => `${name} ${String(value)}`)
  return new ConcordError(code, [REFUSALS[code] ?? code, ...facts].join(', '), { details })
}

/** `key` would get the same value as `other`, which the index does not allow; or `why`: the reason that a plugin gives. */
interface BrokenRule {
  readonly key: string
  readonly index: string
  readonly other: string
  readonly why?: string
}

function brokenRule({ key, index, other, why }: BrokenRule): string {
  const named = JSON.stringify(key)
  return why === undefined
    ? `${named} would have the same value as ${JSON.stringify(other)}, and the index ${JSON.stringify(index)} is unique`
    : `${named}: ${why}`
}

/** Thrown when the signal of a call aborts it: `name` is `AbortError`, `cause` the reason. */
export class AbortError extends Error {
  override readonly name = 'AbortError'
  readonly code = 'ABORT_ERR'
  /** As in `ConcordError`. */
  readonly outcome: Outcome

  constructor(reason: unknown, outcome: Outcome) {
    super(
      outcome === 'unknown'
        ? 'the call was aborted, and may still take effect'
        : 'the call was aborted, and has no effect',
      { cause: reason },
    )
    this.outcome = outcome
  }
}
