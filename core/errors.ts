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

/** Every code, with its default `outcome` and `retryable`. docs/errors.md is generated from this table. */
export const ERROR_CODES = {
  // Invalid input
  /** The key is not a string of 1 to 1024 bytes of UTF-8. */
  INVALID_KEY: never,
  /** The value cannot be stored, such as a function, a class instance or a cycle. */
  INVALID_VALUE: never,
  /** `ttl` is not a number of seconds above 0 and within 100 years. */
  INVALID_TTL: never,
  /** An option is unknown, has an invalid value, or belongs to a plugin that is off. */
  INVALID_OPTION: never,
  /** Another argument is invalid, or refers to something that does not exist. */
  INVALID_ARGUMENT: never,
  /** The encoded value exceeds `limits.valueBytes`. */
  VALUE_TOO_LARGE: never,
  /** The call has more operations than `limits.batch`, or too many bytes in its request or result. Split it. */
  BATCH_TOO_LARGE: never,

  // Access control
  /** The token is missing, unknown, expired or revoked. */
  UNAUTHORIZED: never,
  /** The caller lacks a permission, or a plugin denied access. */
  FORBIDDEN: never,
  /** Permissions changed between the authorization of a write and its application. */
  RIGHTS_CHANGED: later,

  // Refused by the replicated state
  /** The `requestId` was already used for a different call. */
  REQUEST_ID_REUSED: never,
  /** The store remembers `requests.max` request ids. Each is freed after `requests.keepMs`. */
  REQUEST_TABLE_FULL: later,
  /** The store has reached the highest possible revision. */
  REVISION_EXHAUSTED: never,
  /** A member lacks a plugin that the command or the data needs, or the plugin's slice was retired. */
  SLICE_MISSING: never,
  /** The config has a value for a replicated setting that this version does not support. */
  SETTING_REFUSED: never,
  /** Two keys would have the same value in a unique index. */
  NOT_UNIQUE: never,
  /** A plugin refused the change. The message has the reason. */
  RULE_BROKEN: never,
  /** The key of the write's `guard` was deleted, has expired, or was created again. */
  GUARD_FAILED: never,

  // Locks
  /** Other callers held the lock, or waited in front, until `waitMs` had passed. */
  LOCK_HELD: later,
  /** The lock, or the run of a schedule, was not renewed in time, or its key was removed. Another caller may hold it now. */
  LOCK_LOST: never,

  // State of the cluster or node
  /** No leader is known: an election is in progress, or a majority or PostgreSQL is unreachable. */
  NO_LEADER: later,
  /** The request needs the leader, and was not forwarded to it. */
  NOT_LEADER: later,
  /** An administrative change conflicts with the current state, such as another membership change in progress. */
  CHANGE_REFUSED: later,
  /** The node is starting, has not joined a cluster or caught up, awaits a backup, is leaving, or needs a member that does not respond. */
  NOT_READY: later,
  /** A queue of the node or of a client, or the budget for reads, is full. Slow down. */
  OVERLOADED: later,
  /** Other callers kept changing the key until the deadline, or another backup is in progress. */
  CONFLICT: later,
  /** The volume has no space, or the process has too many open files. */
  STORAGE_FULL: later,
  /** The write would exceed the quota of the memory or the volume, or its share for rate limits. Delete keys, raise `limits.memoryBytes` or enlarge the volume. */
  MEMORY_FULL: later,
  /** The store was closed, or its node has stopped. */
  STOPPED: never,

  // Interrupted calls
  /** The deadline (`timeoutMs`) passed. */
  TIMEOUT: unknown,
  /** Another leader took over before the write was confirmed. */
  LEADERSHIP_LOST: unknown,
  /** The connection to the node or the leader was lost during the call. */
  CONNECTION_LOST: unknown,

  // Iterators and watches
  /** The snapshot of an iterator was released: it was idle, or too much changed. Continue after the last key. */
  SNAPSHOT_TOO_OLD: later,
  /** The changes after the revision were deleted, or a restore has replaced the keys. Read the current state, and continue from its revision. */
  COMPACTED: never,
  /** The store has never reached the revision, or has lost it: it is another store, or its data was replaced. */
  REVISION_UNKNOWN: never,

  // Files and identity
  /** A data file or a backup is damaged. `concord fsck` checks a data directory. */
  CORRUPTED: never,
  /** The node's state differs from the majority's, or the leader lacks writes that it has committed: keep its data, and start it on an empty directory. On PostgreSQL, also: the database has lost writes, or the store was dropped. */
  DIVERGED: never,
  /** A disk, or the storage for backups, failed. A node whose own files fail stops. */
  STORAGE_FAILED: unknown,
  /** Another node or plugin has the directory open. To share a node between processes, use `open({ shared: true })`. */
  DIRECTORY_LOCKED: later,
  /** The data directory belongs to another node or cluster than the config names, or the store in PostgreSQL was replaced under a running process. */
  IDENTITY_MISMATCH: never,
  /** The node was removed from its cluster. It can rejoin with an empty directory. */
  NODE_REMOVED: never,
  /** The data or the call needs a newer version of Concord, the call needs Raft, the node's config omits the cluster's `auth`, or a plugin transforms a value that the call needs as it is stored. */
  UNSUPPORTED: never,

  // Config and connections
  /** The named config file does not exist, or none was found in mode `production`. */
  CONFIG_NOT_FOUND: never,
  /** The config file cannot be read, parsed or run, exports no object, has an unsupported name, or is one of two. */
  CONFIG_NOT_LOADED: never,
  /** The config has invalid options. The message names them, and `details.problems`, if present, lists all. */
  CONFIG_INVALID: never,
  /** Another process listens on the port. */
  ADDRESS_IN_USE: later,
  /** No node was reached at the directory or URL, or `open` cannot connect to PostgreSQL. */
  CANNOT_CONNECT: later,

  // Plugins
  /** No plugin has this name, or its package was not found. */
  PLUGIN_UNKNOWN: never,
  /** The plugin is off on this node. The message says how to turn it on. */
  PLUGIN_NOT_ENABLED: never,
  /** A plugin breaks the contract: an invalid definition, a tap after `setup`, a circular dependency. */
  PLUGIN_INVALID: never,
  /** A plugin threw an error, which is the `cause`. `details` has `plugin`, and `hook`, `step` or `command`. */
  PLUGIN_FAILED: never,
  /** A step of a plugin exceeded `pluginTimeoutMs`. `details` has `plugin` and `step`. */
  PLUGIN_TIMEOUT: never,

  // Bugs
  /** A bug in Concord. If it occurs in the state machine, the node stops. */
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

/** Enough to recognize a name or a key. */
const QUOTED_LENGTH = 100

/** The bound of a whole message, and of one text in the `details` of an error or in a line of the log. */
const MAX_MESSAGE_LENGTH = 8192

/** The first 100 characters of a longer text, and `…`: for a caller's name in a path, or in the `details` of an error. */
export const abridge = (text: string): string =>
  text.length <= QUOTED_LENGTH ? text : `${text.slice(0, QUOTED_LENGTH).toWellFormed()}…`

/**
 * Cuts the middle out of a message beyond `MAX_MESSAGE_LENGTH`: its start names the subject, and its end says what was
 * expected. For messages that contain a caller's text without `quote`, such as those of plugins and libraries.
 */
export function boundMessage(message: string): string {
  if (message.length <= MAX_MESSAGE_LENGTH) return message
  const kept = MAX_MESSAGE_LENGTH / 2 - 32
  const gap = `… (${message.length - 2 * kept} more characters) …`
  return `${message.slice(0, kept)}${gap}${message.slice(-kept)}`.toWellFormed()
}

/** Returns the same object, unless one of its texts is longer than a message may be. */
function boundDetails(details: ErrorOptions['details']): ErrorOptions['details'] {
  const isLong = (one: unknown): one is string => typeof one === 'string' && one.length > MAX_MESSAGE_LENGTH
  if (!details || !Object.values(details).some(isLong)) return details
  return Object.fromEntries(
    Object.entries(details).map(([name, one]) => [name, isLong(one) ? abridge(one) : one]),
  )
}

/** The defaults of a code. A plugin in JavaScript may pass an unknown one, which has none. */
function kindOf(code: string, message: string, { outcome, retryable }: ErrorOptions): ErrorKind {
  if (Object.hasOwn(ERROR_CODES, code)) return ERROR_CODES[code as ErrorCode]
  if (outcome !== undefined && retryable !== undefined) return { outcome, retryable }
  throw new TypeError(
    `the code of a ConcordError: found ${JSON.stringify(abridge(messageOf(code)))}, expected one of ERROR_CODES, such as RULE_BROKEN. Put your own reason into details.reason. The message was: ${messageOf(message)}`,
  )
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

  /** @throws `TypeError` - `code` is not in `ERROR_CODES`. A plugin gives its own reason in `details.reason`. */
  constructor(code: ErrorCode, message: string, options: ErrorOptions = {}) {
    const usual = deeperStack()
    // A plugin in JavaScript may pass anything.
    const text = typeof message === 'string' ? boundMessage(message) : message
    super(text, options.cause === undefined ? undefined : { cause: options.cause })
    limitStack(usual)
    const kind = kindOf(code, text, options)
    this.code = code
    this.outcome = options.outcome ?? kind.outcome
    this.retryable = options.retryable ?? (this.outcome === kind.outcome ? kind.retryable : false)
    this.details = boundDetails(options.details)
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
  if (code === 'GUARD_FAILED') {
    const { key, createRevision } = details
    const text = `the guard does not hold: no key ${JSON.stringify(key)} with createRevision ${String(createRevision)} exists`
    return new ConcordError(code, text, { details })
  }
  if (code === 'COMPACTED') {
    const text = `the call with this request id took effect at revision ${String(details['revision'])}, and is not repeated. Its result has a value that compactHistory has deleted`
    // Not `not-applied`, which would invite the caller to make the call again under another id.
    return new ConcordError(code, text, { outcome: 'unknown', details })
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
