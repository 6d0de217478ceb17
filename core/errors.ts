/**
 * Defines the errors that Concord's calls fail with: `ConcordError`, `AbortError`, and the table of all error codes.
 * HTTP, the CLI and metrics use the same codes.
 *
 * After a failure, a caller needs to know two things, so each `ConcordError` states both:
 * - `outcome` says whether the operation took effect. It is `not-applied` if it certainly did not. It is `unknown` if
 *   the operation may have been applied or may still be applied, for example after a timeout.
 * - `retryable` says whether the same call can be made again unchanged.
 *
 * With the outcome `unknown`, a retry could apply a write twice. To prevent that, give the call a `requestId`, an id by
 * which the store recognizes a write that it has already applied.
 *
 * If a write's condition, such as `ifRevision`, is not met, the call reports that in its result, and does not fail. A
 * `guard` that does not hold is an error, though.
 *
 * The file also has helpers that bound the length of error messages, and `refusedAs`. That function builds the error
 * for a command (a write in the Raft log) that the replicated state machine has refused to apply.
 */
import { hideCredentials } from './credentials.ts'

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

// The three kinds in the table: retrying does not help, retrying later may help, and the outcome is unknown.
const never = { outcome: 'not-applied', retryable: false } as const
const later = { outcome: 'not-applied', retryable: true } as const
const unknown = { outcome: 'unknown', retryable: false } as const

/** Every code, with its default `outcome` and `retryable`. docs/errors.md is generated from this table. */
export const ERROR_CODES = {
  // Invalid input
  /** The key is not a string of 1 to 1024 bytes of UTF-8. */
  INVALID_KEY: never,
  /**
   * The value cannot be stored, for example because it is a function or a class instance, or contains a circular
   * reference.
   */
  INVALID_VALUE: never,
  /** The `ttl` is invalid. It must be a number of seconds that is greater than 0 and at most 100 years. */
  INVALID_TTL: never,
  /** An option is unknown, has an invalid value, or belongs to a plugin that is off. */
  INVALID_OPTION: never,
  /**
   * An argument is invalid, or refers to something that does not exist. Invalid keys, values, TTLs and options have
   * their own codes.
   */
  INVALID_ARGUMENT: never,
  /** The encoded value exceeds `limits.valueBytes`. */
  VALUE_TOO_LARGE: never,
  /**
   * The call has more operations than `limits.batch` allows, or its request or its result has too many bytes. Split
   * it into smaller calls.
   */
  BATCH_TOO_LARGE: never,

  // Access control
  /** The access token is missing, unknown, expired or revoked. */
  UNAUTHORIZED: never,
  /** The caller lacks a permission, or a plugin denied access. */
  FORBIDDEN: never,
  /**
   * Permissions were changed after the write had been authorized, but before it was applied. If you try again, the
   * write is checked against the new permissions.
   */
  RIGHTS_CHANGED: later,

  // Refused by the replicated state
  /** The `requestId` was already used for a different call. */
  REQUEST_ID_REUSED: never,
  /**
   * The store cannot accept a new `requestId`, because it already remembers as many ids as `requests.max` allows.
   * Each id is forgotten after `requests.keepMs`, which makes room again.
   */
  REQUEST_TABLE_FULL: later,
  /** The store has reached the highest possible revision. */
  REVISION_EXHAUSTED: never,
  /**
   * The call or the stored data needs a plugin that is missing on a member of the cluster. The code is also used if
   * the plugin's slice (its part of the replicated state) was removed with `concord plugin retire`.
   */
  SLICE_MISSING: never,
  /**
   * The config gives an unsupported value to a setting that all members share, such as `limits.batch`. This version
   * of Concord cannot use that value.
   */
  SETTING_REFUSED: never,
  /** The write was refused because two keys would then have the same value in a unique index. */
  NOT_UNIQUE: never,
  /** A plugin refused the change. The message gives the reason. */
  RULE_BROKEN: never,
  /**
   * The write has a `guard`, which allows it only while a certain key exists, such as the key of a lock. That key has
   * been deleted, has expired, or has been created anew.
   */
  GUARD_FAILED: never,

  // Locks
  /** The lock could not be acquired within `waitMs`, because other callers held it or were ahead in the queue. */
  LOCK_HELD: later,
  /**
   * You no longer hold the lock, because it was not renewed in time or its key was removed. Another caller may hold
   * it now. A run of a scheduled job can be lost in the same way.
   */
  LOCK_LOST: never,

  // State of the cluster or node
  /**
   * The node knows of no leader. Either an election is in progress, or the node cannot reach a majority of the
   * cluster. For a store in PostgreSQL, the code means that the database is unreachable.
   */
  NO_LEADER: later,
  /** Only the leader can handle this request, but it reached another node, which did not forward it. */
  NOT_LEADER: later,
  /**
   * An administrative change is not possible in the current state. For example, you cannot change the members while
   * another change of the members is in progress.
   */
  CHANGE_REFUSED: later,
  /**
   * The node cannot serve the call at the moment. It may still be starting, joining a cluster, catching up or waiting
   * for a backup, or it may be leaving its cluster. The code is also used if the call needs an answer from a member
   * that does not respond.
   */
  NOT_READY: later,
  /**
   * Calls are arriving faster than they can be handled. A queue in the node or in the client is full, or running
   * reads have used up their memory (`limits.readBytes`). Slow down, and try again.
   */
  OVERLOADED: later,
  /**
   * The call could not finish before its deadline, because other callers kept changing the same key. A backup fails
   * with this code if another backup is in progress.
   */
  CONFLICT: later,
  /** The disk volume is full, or the process has too many open files. */
  STORAGE_FULL: later,
  /**
   * The write would exceed the quota of the store, which depends on the memory and on the size of the disk volume.
   * Rate limits also fail with this code when their counters have filled their share of the quota. Delete keys, raise
   * `limits.memoryBytes`, or enlarge the volume. On PostgreSQL, a process also fails with this code if its container or
   * heap cannot hold the data.
   */
  MEMORY_FULL: later,
  /** The store was closed, or its node has stopped. */
  STOPPED: never,

  // Interrupted calls
  /** The call did not finish before its deadline (`timeoutMs`). */
  TIMEOUT: unknown,
  /** Another leader took over before the write was confirmed. */
  LEADERSHIP_LOST: unknown,
  /** The connection to the node or the leader was lost during the call. */
  CONNECTION_LOST: unknown,

  // Iterators and watches
  /**
   * An iterator can no longer show the data as it was at its start. Either the iterator was idle for too long, or too
   * much data has changed meanwhile. Start a new iterator after the last key that you received.
   */
  SNAPSHOT_TOO_OLD: later,
  /**
   * The store can no longer deliver the changes after the revision that you asked for. Those changes have been
   * deleted, or a restore has replaced the keys. Read the current data, and continue from the revision of that read.
   */
  COMPACTED: never,
  /**
   * The store has never reached the revision that you asked for, or has lost it. Either the revision comes from
   * another store, or the data of this store has been replaced.
   */
  REVISION_UNKNOWN: never,

  // Files and identity
  /** A data file or a backup is damaged. `concord fsck` checks a data directory. */
  CORRUPTED: never,
  /**
   * The data of this node disagrees with its cluster. Either it differs from the data of the majority, or the node
   * has committed writes that the leader lacks. Keep a copy of the data directory, and start the node on an empty
   * directory. For a store in PostgreSQL, the code can also mean that the database has lost writes, or that the store
   * was dropped.
   */
  DIVERGED: never,
  /**
   * Reading or writing failed on a disk, or on the storage that holds the backups. If the failure affects the node's
   * own files, the node stops.
   */
  STORAGE_FAILED: unknown,
  /**
   * Another node or plugin already has the directory open. To share a node between processes, use
   * `open({ shared: true })`.
   */
  DIRECTORY_LOCKED: later,
  /**
   * The data directory belongs to a different node or cluster than the config says. For a store in PostgreSQL, the
   * code means that the store was replaced while this process was running.
   */
  IDENTITY_MISMATCH: never,
  /** The node was removed from its cluster. To let it join again, start it with an empty data directory. */
  NODE_REMOVED: never,
  /**
   * This node cannot do what was asked, and the message says why. Often the data or the call needs a newer version of
   * Concord. The code is also used if you make a call that needs Raft on a store in PostgreSQL, or if the cluster has
   * access tokens but this node's config leaves out the plugin `auth`. Another cause is that a plugin transforms a
   * value, for example by encrypting it, and the call has to work on the value as it is stored.
   */
  UNSUPPORTED: never,

  // Config and connections
  /**
   * The config file that you named does not exist. In the mode `production`, the code is also used if you named no
   * file and Concord found none.
   */
  CONFIG_NOT_FOUND: never,
  /**
   * The config file cannot be read, parsed or run, or it does not export an object. The code is also used if the file
   * has an unsupported name, or if there is more than one config in the same directory.
   */
  CONFIG_NOT_LOADED: never,
  /**
   * The config has invalid options, which the message names. If the error has `details.problems`, that field lists
   * every problem.
   */
  CONFIG_INVALID: never,
  /** Another process is already listening on the port. */
  ADDRESS_IN_USE: later,
  /**
   * No node could be reached at the given data directory or URL. `open()` fails with this code if it cannot connect
   * to PostgreSQL.
   */
  CANNOT_CONNECT: later,

  // Plugins
  /** No plugin has this name, or its package was not found. */
  PLUGIN_UNKNOWN: never,
  /** The plugin is off on this node. The message says how to turn it on. */
  PLUGIN_NOT_ENABLED: never,
  /**
   * A plugin breaks the rules for plugins. For example, its definition is invalid, it registers a hook function after
   * its `setup` has ended, or it has a circular dependency.
   */
  PLUGIN_INVALID: never,
  /**
   * A plugin threw an error, which you find in `cause`. `details.plugin` names the plugin. Where it failed is in
   * `details.hook`, `details.step` or `details.command`.
   */
  PLUGIN_FAILED: never,
  /**
   * A plugin took longer than `pluginTimeoutMs` for one step of starting or stopping. `details.plugin` names the
   * plugin, and `details.step` names the step.
   */
  PLUGIN_TIMEOUT: never,

  // Bugs
  /**
   * Concord has run into a bug of its own. If this happens while the node is applying a write to its data, the node
   * stops.
   */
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

/** Marks a `ConcordError`. The symbol is registered, so that all copies of this package in a process share it. */
const BRAND = Symbol.for('concord-kv.error')

/**
 * How many stack frames Concord's own functions may take between the application's call and the creation of an error.
 */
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
    // The application has made the limit read-only, for example by freezing `Error`.
  }
}

/** How many characters `abridge` keeps. This is enough to recognize a name or a key. */
const QUOTED_LENGTH = 100

/**
 * The most characters in an error message. It also limits each string field of `details`, and strings that are logged.
 */
const MAX_MESSAGE_LENGTH = 8192

/**
 * Shortens a text of more than 100 characters to the first 100 and `…`. Use it when an error's message or `details`
 * repeat a name that the caller has supplied, which could have any length.
 */
export const abridge = (text: string): string =>
  text.length <= QUOTED_LENGTH ? text : `${text.slice(0, QUOTED_LENGTH).toWellFormed()}…`

/**
 * Makes a message fit for a log. It hides credentials, such as the password of a URL, and shortens a message that is
 * longer than `MAX_MESSAGE_LENGTH`. It cuts out the middle, because the start names the subject, and the end says what
 * was expected. Messages from plugins and libraries need this, because they may repeat a caller's text without `quote`.
 */
export function boundMessage(text: string): string {
  const message = hideCredentials(text)
  if (message.length <= MAX_MESSAGE_LENGTH) return message
  const endLength = MAX_MESSAGE_LENGTH / 2 - 32
  const gap = `… (${message.length - 2 * endLength} more characters) …`
  return `${message.slice(0, endLength)}${gap}${message.slice(-endLength)}`.toWellFormed()
}

/**
 * Abridges each string field that is longer than `MAX_MESSAGE_LENGTH`, in a copy. Returns `details` itself if there is
 * none.
 */
function boundDetails(details: ErrorOptions['details']): ErrorOptions['details'] {
  const isLong = (detail: unknown): detail is string =>
    typeof detail === 'string' && detail.length > MAX_MESSAGE_LENGTH
  if (!details || !Object.values(details).some(isLong)) return details
  return Object.fromEntries(
    Object.entries(details).map(([name, detail]) => [name, isLong(detail) ? abridge(detail) : detail]),
  )
}

/**
 * Returns the default `outcome` and `retryable` of a code. A plugin written in JavaScript may pass an unknown code,
 * which has no defaults. That is accepted only if the options give both fields.
 */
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

/** How `refusedAs` begins the message for these codes. The texts are fixed, so they are the same on every node. */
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

/**
 * Builds the error for a command that the state machine has refused, from the code and details of the refusal. The
 * refused command has changed nothing.
 */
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
    // The call is a retry, and its first attempt was applied. The outcome `not-applied` would invite the caller to make
    // the call again under another id.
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

/**
 * The details of `NOT_UNIQUE` and `RULE_BROKEN`. If `why` is set, it is the reason for which a plugin has refused the
 * write to `key`. Otherwise `key` would get the same value as the key `other` in the unique index `index`.
 */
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
