/** The methods that the plugin adds to the store as `db.audit`. */
import type { CallOptions } from '../../engine/plugin.ts'
import type { Problem } from './chain/verify.ts'

/**
 * One entry of the audit log. Most entries record one call to the store. Your application can also add entries of its
 * own with `db.audit.log`. Fields that do not apply to an entry are absent.
 *
 * By default, the log hides store keys and the user names that you pass to `db.audit.log`. It writes a pseudonym (a
 * hash made with a secret) in their place, in the fields that end in `_hash` or `_hashes`. With the plugin's option
 * `plainKeys`, it writes them in plain text instead. The fields `user`, `token_name`, `target` and `metadata` are
 * always plain text.
 */
export interface AuditEntry {
  /** The version of the format in which the entry was written. */
  readonly v: number
  /** The sequence number of the entry. The first entry of a log has the number 1. */
  readonly seq: number
  /** Hash of the previous entry. */
  readonly prev: string
  /** Hash of this entry. */
  readonly hash: string
  /** If the log is signed, this identifies the secret that signed the entry. It has nothing to do with store keys. */
  readonly key_id?: string
  /** When the call ended, in UTC (ISO 8601). */
  readonly timestamp: string
  /** A UUID that identifies this entry. */
  readonly event_id: string
  /**
   * The name of the operation, such as `put`, `cluster.removeMember` or `tokens.create`. Entries that the log writes
   * about itself have names that start with `audit.`.
   */
  readonly operation: string
  /** Whether the call succeeded. A conditional write counts as `ok` even if its condition did not hold. */
  readonly result: 'ok' | 'error'
  /** Error code of a failed call. */
  readonly code?: string
  /**
   * Says whether a failed call had an effect. `not-applied` means that it had none, and `unknown` means that it may
   * have been applied despite the error.
   */
  readonly outcome?: 'not-applied' | 'unknown'
  /**
   * The access token that made the call, written as `token:ID`. If your application passes the name of a creator to
   * `db.plugin('auth').createToken`, this field has that name, in plain text.
   */
  readonly user?: string
  /** The name of that access token. Several tokens may have the same name. */
  readonly token_name?: string
  /** The user name that your application passed to `db.audit.log` as `user`. Present only with `plainKeys`. */
  readonly on_behalf_of?: string
  /** The pseudonym of that user name. */
  readonly on_behalf_of_hash?: string
  /**
   * Where the call came from: the `application` in the node's process, a `client` in another process, or a `plugin`
   * such as the HTTP API.
   */
  readonly via?: 'application' | 'client' | 'plugin'
  /**
   * If a plugin made this call as one step of a larger operation, this is the name of that operation. The operation
   * also has an entry of its own.
   */
  readonly within?: string
  /**
   * What the call acted on, if that is not a store key. Examples are a cluster member, the id of a token, or the name
   * of a role. What the application names, such as a rate limit or a channel, is here only with `plainKeys`.
   */
  readonly target?: string
  /** The node on which the call was made. */
  readonly node: string
  /** The store key that the call acted on. Present only with `plainKeys`. */
  readonly key?: string
  /** The pseudonym of that store key, or of a `target` that the application has named. */
  readonly key_hash?: string
  /**
   * The store keys of a call that acted on several. Present only with `plainKeys`. A write that has a `revision` lists
   * only the keys that it changed.
   */
  readonly keys?: readonly string[]
  /** The pseudonyms of those store keys. */
  readonly key_hashes?: readonly string[]
  /** The prefix of the keys to which a restore or an index was limited. Present only with `plainKeys`. */
  readonly prefix?: string
  /** The pseudonym of that prefix. */
  readonly prefix_hash?: string
  /** Present if the call was a dry run, which only reports what would change. */
  readonly dry_run?: true
  /** Present if a write succeeded but changed no key, for example because its condition did not hold. */
  readonly unchanged?: true
  /**
   * The revision of the change that the call made, or of the data that it read. It is absent if a write changed
   * nothing.
   */
  readonly revision?: number
  /** Present if the write set a TTL. The written data may have expired since then, because expiry is not logged. */
  readonly has_ttl?: true
  /** The TTL that the call set, in seconds. It is absent if the call gave different TTLs to different keys. */
  readonly ttl_seconds?: number
  /** Present if the plugin `compression` compressed a value that the call wrote. */
  readonly compressed?: true
  /** The id of the trace that the call belongs to, from its W3C trace context. */
  readonly trace_id?: string
  /** The span id from the call's W3C trace context. */
  readonly span_id?: string
  /**
   * Further details, which depend on who wrote the entry:
   *
   * - In an entry from `db.audit.log`, this is the `metadata` that your application passed.
   * - In other entries, Concord fills it in. For example, if only one read in a hundred is logged, each logged read has
   *   `{ sampled: 0.01 }`.
   */
  readonly metadata?: Readonly<Record<string, unknown>>
}

/**
 * Selects entries of the audit log. An entry must match all the fields that you give, so an empty filter matches every
 * entry.
 */
export interface AuditFilter {
  /** Matches the entries of this operation, such as `put` or `tokens.create`. */
  readonly operation?: string
  /**
   * Matches entries from this time on. Pass a `Date` or an ISO 8601 string. A string without an offset is read as UTC,
   * and a date without a time means the start of that day.
   */
  readonly from?: Date | string
  /** Matches entries up to this time, which has the same format as `from`. */
  readonly to?: Date | string
  /**
   * Matches the calls of a token, given as `token:ID` or by its name, or the entries that the application wrote with
   * this `user`. A name finds only entries that have the field `token_name`.
   */
  readonly user?: string
  /** Matches only successful calls (`ok`), or only failed calls (`error`). */
  readonly result?: 'ok' | 'error'
  /**
   * Matches entries whose key or `prefix` is this text, or that are about the lock with this name. This also works if
   * the log hides keys behind pseudonyms.
   *
   * It also matches each restore that included this key, even if the key's value stayed the same. If you pass the key's
   * pseudonym, that works only for restores of all keys.
   */
  readonly key?: string
}

/** The entries that `db.audit.query` finds, which you read with `for await`. */
export interface AuditEntries extends AsyncIterable<AuditEntry> {
  /**
   * Reads the remaining entries into an array.
   *
   * @throws `BATCH_TOO_LARGE` - the entries take more than 32 MiB.
   */
  toArray(): Promise<AuditEntry[]>
}

/** The result of `db.audit.verify`, which says whether the audit log has been tampered with. */
export interface AuditReport {
  /**
   * `intact` means that no entry is changed or missing. `incomplete` means that the process ended while it was writing
   * the last entry, and that all other entries are intact. `altered` means that the check found problems, which are
   * listed in `problems`.
   */
  readonly result: 'intact' | 'incomplete' | 'altered'
  /** Number of entries that were read. */
  readonly entries: number
  /** The time of the oldest entry, or null if the log is empty. */
  readonly from: string | null
  /** The time of the newest entry, or null if the log is empty. */
  readonly to: string | null
  /**
   * The time of the incomplete last entry, or null if no entry is incomplete. If the entry breaks off before its
   * timestamp, this is the time of the entry before it.
   */
  readonly incompleteAt: string | null
  /**
   * The sequence number and hash of the newest entry. Save them somewhere else, and pass them to a later `verify` as
   * `head`. That check then notices if someone has cut entries off the end of the log.
   */
  readonly head: { readonly seq: number; readonly hash: string }
  /** The problems that were found, at most 100. */
  readonly problems: readonly Problem[]
}

/** Result of `db.audit.stats`. */
export interface AuditStats {
  /** Directory of the log. */
  readonly dir: string
  /** The file to which entries are being written, or null if there is none yet. */
  readonly file: string | null
  /** Size of the current file in bytes. */
  readonly fileBytes: number
  /** Number of files. */
  readonly files: number
  /** Size of all files in bytes. */
  readonly bytes: number
  /** The number of entries that could not be written since the node started, for example because the disk was full. */
  readonly lost: number
  /** Says why the log cannot be written, or warns that it is running out of space. It is null if all is well. */
  readonly trouble: string | null
}

/**
 * An entry that your application adds to the audit log with `db.audit.log`. Each string can have at most 1024
 * characters.
 */
export interface ManualEntry {
  /** What was done, such as `login`. */
  readonly operation: string
  /** The key that the action concerned. */
  readonly key?: string | undefined
  /** The user for whom the application acted. */
  readonly user?: string | undefined
  /** Whether the action succeeded. Default `ok`. */
  readonly result?: 'ok' | 'error' | undefined
  /**
   * Any further data, up to 16,384 characters when written as JSON. It goes into the log unchanged, so keep stored
   * values and secrets out of it.
   */
  readonly metadata?: unknown
}

/**
 * The methods of `db.audit`. Each node has its own audit log, and these methods work on the log of the node that you
 * call.
 *
 * If the plugin `auth` is on, all methods except `log` and `heartbeat` need the permission `admin`. Without that
 * permission, they reject with `UNAUTHORIZED` or `FORBIDDEN`.
 */
export interface AuditMethods {
  /**
   * Adds an entry of your own to the audit log, for example to record that a user has logged in.
   *
   * @throws `INVALID_ARGUMENT` - a field is invalid or too long.
   * @throws `NOT_READY` - the plugin's option `failClosed` is on, and the log has no room for the entry.
   */
  log(entry: ManualEntry & CallOptions): Promise<void>
  /**
   * Searches this node's audit log, and returns the matching entries, newest first. You get at most `limit` entries
   * (default 100).
   *
   * @throws `INVALID_ARGUMENT` - a filter is invalid.
   */
  query(filter?: AuditFilter & { readonly limit?: number | undefined } & CallOptions): AuditEntries
  /**
   * Streams the matching entries, oldest first, as lines that you can write to a file. Each line includes its line
   * ending. The format `jsonl` (the default) gives the entries exactly as they were written, and `csv` is for
   * spreadsheets.
   *
   * @throws `INVALID_ARGUMENT` - a filter is invalid.
   */
  export(
    filter?: AuditFilter & { readonly format?: 'jsonl' | 'csv' | undefined } & CallOptions,
  ): AsyncIterable<string>
  /**
   * Checks this node's whole audit log, and reports any entries that were altered, removed, moved or added.
   *
   * A log whose newest entries were cut off still looks valid. To detect such a cut, save the report's `head`, which
   * identifies the newest entry. Pass `head.seq` and `head.hash` to the next check as `head: 'SEQ:HASH'`. The check
   * then notices if that entry is missing or has changed.
   *
   * Checking a large log takes long, so the default `timeoutMs` of this call is one day.
   *
   * @throws `INVALID_ARGUMENT` - `head` does not have the form `SEQ:HASH`.
   */
  verify(options?: { readonly head?: string } & CallOptions): Promise<AuditReport>
  /** Returns the size of this node's audit log, and says whether there is trouble writing it. */
  stats(options?: CallOptions): Promise<AuditStats>
  /**
   * Starts a new file for the audit log, and returns the name of that file.
   *
   * @throws `NOT_READY` - the log cannot be written.
   */
  rotate(options?: CallOptions): Promise<{ readonly file: string | null }>
  /**
   * Removes log files, and returns their names. The call removes files that are more than `retentionDays` days old, and
   * then the oldest files if the log exceeds `maxBytes`. Both are options of the plugin.
   *
   * @throws `NOT_READY` - the log cannot be written.
   */
  cleanup(options?: CallOptions): Promise<{ readonly removed: readonly string[] }>
  /**
   * Frees disk space by removing the oldest log files, until the remaining files take at most `maxBytes`. It returns
   * the names of the removed files, and records each removal in the log as `audit.removed`. It works even if the disk
   * is full.
   *
   * @throws `INVALID_ARGUMENT` - `maxBytes` is negative, or is not a whole number.
   * @throws `NOT_READY` - the log cannot be written. Some files may already have been removed.
   */
  prune(
    options: { readonly maxBytes: number } & CallOptions,
  ): Promise<{ readonly removed: readonly string[] }>
  /**
   * Keeps a key from expiring, without filling the audit log with renewals. The log treats this call as a read, and by
   * default does not record reads. The Socket.IO adapter uses this method, and applications need not call it.
   *
   * First store the key with a TTL, and with a value such as `{ concordHeartbeat: 30 }`. Each call then resets the
   * key's TTL to that number of seconds. You need the permissions `read` and `write` on the key.
   *
   * Nothing changes, and `renewed` is false, in these cases:
   *
   * - The key is missing, or its value does not have this form.
   * - The key never expires.
   * - The call would shorten the TTL, for example from 60 seconds to 30.
   */
  heartbeat(options: { readonly key: string } & CallOptions): Promise<{ readonly renewed: boolean }>
  /**
   * Tells this node to accept its audit log as it is now, although entries are missing.
   *
   * The node regularly saves the hash of its newest log entry outside of the log. This saved hash is called an anchor.
   *
   * If that entry later disappears from the log, the node reports an error and stops saving anchors. Once you have
   * looked into the loss, call this method. The node then saves anchors again.
   */
  accept(options?: CallOptions): Promise<void>
}
