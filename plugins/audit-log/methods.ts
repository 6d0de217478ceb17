/** The methods that the plugin adds to the store as `db.audit`. */
import type { CallOptions } from '../../core/plugin.ts'
import type { Problem } from './chain/verify.ts'

/** One entry of the log. Fields that do not apply are absent. */
export interface AuditEntry {
  /** Version of the line format. */
  readonly v: number
  /** Sequence number of the entry; the first has 1. */
  readonly seq: number
  /** Hash of the previous entry. */
  readonly prev: string
  /** Hash of this entry. */
  readonly hash: string
  /** Id of the key that signed the entry. */
  readonly key_id?: string
  /** When the call ended, in UTC (ISO 8601). */
  readonly timestamp: string
  /** A UUID. */
  readonly event_id: string
  /**
   * Name of the operation, such as `put`, `cluster.removeMember` or `tokens.create`; `audit.…` for entries that the log
   * writes about itself.
   */
  readonly operation: string
  /** How the call ended. A conditional write whose condition does not hold is `ok`. */
  readonly result: 'ok' | 'error'
  /** Error code of a failed call. */
  readonly code?: string
  /** Whether a failed call may have been applied: `unknown` if so. */
  readonly outcome?: 'not-applied' | 'unknown'
  /** The caller, as `token:ID`. */
  readonly user?: string
  /** Only in manual entries: the user for whom the application acted. */
  readonly on_behalf_of?: string
  /** Pseudonym of that user. */
  readonly on_behalf_of_hash?: string
  /** Origin of the call: the application in this process, a client in another one, or a plugin such as the HTTP API. */
  readonly via?: 'application' | 'client' | 'plugin'
  /** The plugin operation that made this call for its caller. It has its own entry. */
  readonly within?: string
  /** What the call refers to, other than keys: a member, the id of a token, the name of a role. */
  readonly target?: string
  /** The node on which the call was made. */
  readonly node: string
  /** The key, if `plainKeys` is set. */
  readonly key?: string
  /** Pseudonym of the key. */
  readonly key_hash?: string
  /** The keys of a call on several keys, if `plainKeys` is set. */
  readonly keys?: readonly string[]
  /** Pseudonyms of these keys. */
  readonly key_hashes?: readonly string[]
  /** Revision of the change, or of the data that was read. Absent if nothing was changed. */
  readonly revision?: number
  /** The write set a time to live: its keys may have expired since, which has no entry. */
  readonly has_ttl?: true
  /** The TTL that the call set, in seconds. Absent if it set several different ones. */
  readonly ttl_seconds?: number
  /** The plugin `compression` has compressed a value of the write. */
  readonly compressed?: true
  /** Trace id of the W3C trace context. */
  readonly trace_id?: string
  /** Span id of the W3C trace context. */
  readonly span_id?: string
  /** Additional data: that of a manual entry, or the fraction of reads that is logged. */
  readonly metadata?: Readonly<Record<string, unknown>>
}

/** Selects entries. A filter that is omitted matches all entries. */
export interface AuditFilter {
  /** Name of the operation, as in the entry. */
  readonly operation?: string | undefined
  /** Earliest time: a `Date`, or ISO 8601. Text without an offset is in UTC, and a date alone means the start of that day. */
  readonly from?: Date | string | undefined
  /** Latest time, in the same format. */
  readonly to?: Date | string | undefined
  /** The caller, or the user for whom the application acted. */
  readonly user?: string | undefined
  /** How the call ended. */
  readonly result?: 'ok' | 'error' | undefined
  /** A key that the entry contains, in plain text or as a pseudonym. */
  readonly key?: string | undefined
}

/** The entries that a search finds. */
export interface AuditEntries extends AsyncIterable<AuditEntry> {
  /** Reads the remaining entries into an array. @throws `BATCH_TOO_LARGE` - they take more than 32 MiB. */
  toArray(): Promise<AuditEntry[]>
}

/** Result of a verification of the log. */
export interface AuditReport {
  /** `incomplete`: the last entry was being written when the process ended; all others are intact. */
  readonly result: 'intact' | 'incomplete' | 'altered'
  /** Number of entries that were read. */
  readonly entries: number
  /** Time of the oldest entry; null if the log is empty. */
  readonly from: string | null
  /** Time of the newest entry; null if the log is empty. */
  readonly to: string | null
  /**
   * Time of the incomplete entry, or of the previous one if its time was not written; null if no entry is incomplete.
   */
  readonly incompleteAt: string | null
  /**
   * Sequence number and hash of the newest entry. Keep them elsewhere to find out later whether entries were cut off.
   */
  readonly head: { readonly seq: number; readonly hash: string }
  /** The problems that were found, at most 100. */
  readonly problems: readonly Problem[]
}

/** Result of `db.audit.stats`. */
export interface AuditStats {
  /** Directory of the log. */
  readonly dir: string
  /** Current file; null if there is none yet. */
  readonly file: string | null
  /** Size of the current file in bytes. */
  readonly fileBytes: number
  /** Number of files. */
  readonly files: number
  /** Size of all files in bytes. */
  readonly bytes: number
  /** Number of entries lost since the node started. */
  readonly lost: number
  /** Why the log cannot be written, or a warning that it is running out of space; otherwise null. */
  readonly trouble: string | null
}

/** An entry that the application writes itself. Each text has at most 1024 characters. */
export interface ManualEntry {
  /** What was done, such as `login`. */
  readonly operation: string
  /** The key that it refers to. */
  readonly key?: string | undefined
  /** The user for whom the application acted. */
  readonly user?: string | undefined
  /** How it ended. Default `ok`. */
  readonly result?: 'ok' | 'error' | undefined
  /**
   * Additional data, at most 16,384 characters as JSON. It is written unchanged: leave out stored values and secrets.
   */
  readonly metadata?: unknown
}

/**
 * The audit log of the node that is called, as `db.audit`; each node has its own. If `auth` is enabled, all methods
 * except `log` and `heartbeat` need the permission `admin`, and reject with `UNAUTHORIZED` or `FORBIDDEN` without it.
 */
export interface AuditMethods {
  /** Writes an entry. @throws `INVALID_ARGUMENT` - a field is invalid or too long. */
  log(entry: ManualEntry & CallOptions): Promise<void>
  /** Searches entries, newest first; the default `limit` is 100. @throws `INVALID_ARGUMENT` - a filter is invalid. */
  query(filter?: AuditFilter & { readonly limit?: number | undefined } & CallOptions): AuditEntries
  /**
   * Exports entries as lines of a file, oldest first and including line ends: `jsonl` (default) as they were written,
   * or `csv` for spreadsheets.
   *
   * @throws `INVALID_ARGUMENT` - a filter is invalid.
   */
  export(
    filter?: AuditFilter & { readonly format?: 'jsonl' | 'csv' | undefined } & CallOptions,
  ): AsyncIterable<string>
  /**
   * Verifies the whole log, and reports entries that were altered, removed, moved or added.
   *
   * @param options `head`: the `head` of an earlier report as `SEQ:HASH`, with which the log is compared, too.
   * @throws `INVALID_ARGUMENT` - `head` has another form.
   */
  verify(options?: { readonly head?: string | undefined } & CallOptions): Promise<AuditReport>
  /** Returns the size and the state of the log. */
  stats(options?: CallOptions): Promise<AuditStats>
  /** Starts a new file, and returns its name. @throws `NOT_READY` - the log cannot be written. */
  rotate(options?: CallOptions): Promise<{ readonly file: string | null }>
  /**
   * Removes the files whose retention period has expired, and those beyond the option `maxBytes`, and returns their names.
   *
   * @throws `NOT_READY` - the log cannot be written.
   */
  cleanup(options?: CallOptions): Promise<{ readonly removed: readonly string[] }>
  /**
   * Removes the oldest files until the others take at most `maxBytes`, and returns their names. Each gets an entry
   * `audit.removed`. It also works on a full volume.
   *
   * @throws `INVALID_ARGUMENT` - `maxBytes` is not a whole number from 0.
   * @throws `NOT_READY` - the log cannot be written; files may have been removed.
   */
  prune(
    options: { readonly maxBytes: number } & CallOptions,
  ): Promise<{ readonly removed: readonly string[] }>
  /**
   * A step of the adapter for Socket.IO, which applications need not call. Extends the TTL of a key whose value is
   * `{ concordHeartbeat: SECONDS }` to those seconds, and is logged like a read. For any other key, and for one with a longer TTL
   * or none, `renewed` is false and nothing changes. Needs `read` and `write` on the key.
   */
  heartbeat(options: { readonly key: string } & CallOptions): Promise<{ readonly renewed: boolean }>
  /** Accepts the log in its current state after entries were removed. Until then, no new anchor is stored. */
  accept(options?: CallOptions): Promise<void>
}
