/** Types of the operations of `db.backup`. */
import type { CallOptions } from '../../engine/plugin.ts'

/** Describes one backup, as `db.backup.create` and `db.backup.list` return it. */
export interface BackupInfo {
  /** The file name of the backup, which you pass to `verify` and `restore`. */
  readonly name: string
  /** Size of the file in bytes. */
  readonly sizeBytes: number
  /** When the backup was started, as an ISO 8601 date. */
  readonly createdAt: string
  /** The revision that the store had when the backup was made. It is null if the file's header cannot be read. */
  readonly revision: number | null
  /** The number of your own keys in the backup. The keys of plugins are not counted. */
  readonly keys: number | null
  /** Name of the node that created the backup. */
  readonly node: string | null
  /**
   * The id of the cluster that created the backup, which `db.status()` shows as `clusterId`. It is null if the file's
   * header cannot be read, or contains no id.
   */
  readonly cluster: string | null
  /** The version of Concord that created the backup. */
  readonly version: string | null
  /** True if the backup is encrypted, so that you need its encryption key to restore it. */
  readonly isEncrypted: boolean
  /**
   * Says why the backup cannot be used, or is null if no problem is known. A listing checks only the beginning and the
   * end of the file, and adds what earlier verifications on this node have found. To check the whole file, call
   * `verify`.
   */
  readonly problem: string | null
}

/** The result of `db.backup.verify`. */
export interface BackupReport {
  /** Name of the backup. */
  readonly name: string
  /** True if the whole file is readable and unchanged. */
  readonly isValid: boolean
  /** Says what is wrong with the backup, or is null if the backup is valid. */
  readonly problem: string | null
  /** The number of your own keys that were read from the backup. The keys of plugins are not counted. */
  readonly keys: number
}

/** Says which backup `db.backup.restore` restores, and how. */
export interface RestoreRequest {
  /** The name of the backup, as `db.backup.list` returns it. */
  readonly name: string
  /**
   * Restores only the keys that start with this prefix, which must not be empty. By default, everything is restored
   * except tokens and roles, which need `withAuth`.
   */
  readonly prefix?: string
  /**
   * If true, the backup's tokens and roles replace the current ones. Tokens that you have revoked since the backup
   * become valid again. You cannot combine this option with `prefix`. So that you are not locked out, the restore is
   * refused if the backup has no permanent (non-expiring) token with the permission `admin`. A backup from before
   * `auth` was turned on has no tokens or roles, so the current ones stay. Default false.
   */
  readonly withAuth?: boolean
  /**
   * If true, each key gets the TTL that it had left when the backup was made. By default, that TTL is reduced by the
   * backup's age. For example, if a key had 3 hours left and the backup is 2 hours old, the key is restored with 1 hour
   * by default, and with 3 hours if you set this option.
   */
  readonly keepTtl?: boolean
  /**
   * If true, a node with an encryption key accepts an unencrypted backup. By default such a node refuses the backup
   * with `INVALID_ARGUMENT`, because anyone who can write to the backup destination could have forged the file.
   */
  readonly allowUnencrypted?: boolean
  /** If true, the call changes nothing, and only reports what would change. Default false. */
  readonly dryRun?: boolean
}

/** The result of `db.backup.restore`. */
export interface RestoreReport {
  /** Name of the backup. */
  readonly name: string
  /** True if this was a dry run, which changed nothing. */
  readonly dryRun: boolean
  /** The number of your own keys that were restored from the backup. The keys of plugins are not counted. */
  readonly restored: number
  /**
   * The number of your own keys that were removed (only under `prefix`, if you gave one). A dry run and a real
   * restore count differently. Suppose that the restore deletes 2 keys and replaces 8:
   *
   * - A dry run counts only the deleted keys, and reports 2.
   * - A real restore also counts the replaced keys, and reports 10.
   */
  readonly removed: number
  /** The number of keys that were not restored, because their TTL has run out since the backup was made. */
  readonly expired: number
  /** The number of keys that the restore would add. Only a dry run reports it. */
  readonly added?: number | undefined
  /**
   * The number of keys whose value or expiry the restore would change. An expiry that moves by less than about a second
   * does not count. Only a dry run reports it.
   */
  readonly changed?: number | undefined
  /**
   * The names of the paused schedules (`db.schedule`) that the restore would resume, because the backup does not have
   * them as paused. Only a dry run reports them, and only if there are any.
   */
  readonly resumedSchedules?: readonly string[] | undefined
  /** The names of the schedules that the restore would pause. They are reported like `resumedSchedules`. */
  readonly pausedSchedules?: readonly string[] | undefined
  /**
   * The tokens that stop working, because the backup does not contain them or has a different secret for them. Present
   * only if you set `withAuth`.
   */
  readonly endedTokens?: readonly { readonly id: string; readonly name: string }[] | undefined
  /**
   * Lists the plugins whose data in the backup does not take effect, such as the indexes of a plugin that is off on
   * this node, and the plugins that have to keep their current data. Each `message` explains why.
   * Absent if there are none, or if you restored only a `prefix`.
   */
  readonly leftOut?: readonly { readonly plugin: string; readonly message: string }[] | undefined
  /** The new revision that all restored keys have. It is null in a dry run. */
  readonly revision: number | null
}

/** Lets one call of `db.backup` use a different directory than the config specifies. */
interface AtPath {
  /**
   * A directory on this machine to use instead of the backup destination in the config. You can pass it only if you got
   * `db` from `open()` without the option `shared`.
   *
   * Otherwise the call rejects with `INVALID_ARGUMENT`. A relative path is resolved against the working directory.
   * `db.backup.create` creates the directory if it is missing.
   */
  readonly path?: string
}

export interface BackupMethods {
  /**
   * Creates a backup, which is a consistent snapshot of all your keys and of the data of plugins. Writes can continue
   * while it is made. The backup leaves out the internal records of the plugins `audit-log` and `backup`.
   *
   * @example
   * ```ts
   * const { name } = await db.backup.create()
   * const { isValid, problem } = await db.backup.verify({ name })
   * if (!isValid) console.error(problem)
   * ```
   */
  create(options?: AtPath & CallOptions): Promise<BackupInfo>
  /** Returns all backups, beginning with the newest. */
  list(options?: AtPath & CallOptions): Promise<readonly BackupInfo[]>
  /** Reads a backup from beginning to end, and reports whether it is intact. */
  verify(options: { readonly name: string } & AtPath & CallOptions): Promise<BackupReport>
  /**
   * Replaces the current keys with the keys of a backup. The replacement is one atomic change, which all members of the
   * cluster apply at the same revision. Nothing is changed until the whole file has been read and verified.
   */
  restore(options: RestoreRequest & AtPath & CallOptions): Promise<RestoreReport>
  /** Streams the bytes of a backup file, so that you can store a copy elsewhere. */
  download(options: { readonly name: string }): AsyncIterable<Uint8Array>
  /**
   * Uploads a backup file, one part per call. Pass the part as `bytes`, and its offset in the file as `at`. Wait for
   * each call to resolve before you send the next part, and set `isLast` on the last one. If the complete file is
   * valid, it then appears in the list of backups.
   *
   * If you need the file for only one `restore`, set `isTemporary` on the first part, and the node does not keep the
   * file.
   *
   * The HTTP API does not use parts, and takes the whole file in a single request.
   */
  upload(options: {
    readonly name: string
    readonly at: number
    readonly bytes: Uint8Array
    readonly isLast?: boolean | undefined
    /**
     * Set this on the first part if you need the file for only one `restore`. The file is then neither listed nor
     * stored with the backups. This node deletes it after you have restored it, or after a minute if you do not.
     * A restore with `dryRun` also deletes it. Default false.
     */
    readonly isTemporary?: boolean | undefined
  }): Promise<{ readonly name: string }>
  /**
   * Deletes old backups that this cluster has created, and returns their names. It keeps the newest `keepCount`
   * backups, and also every backup that is younger than `keepDays` days. Both options default to the values in the
   * config. So to keep just the newest three backups, you must pass both: `{ keepCount: 3, keepDays: 0 }`.
   *
   * Damaged backups do not count towards `keepCount`, and the newest intact backup is always kept.
   *
   * To delete the old backups of another cluster instead, pass that cluster's id as `cluster`. You can find the id in
   * the result of `db.backup.list`.
   */
  cleanup(
    options?: {
      readonly keepCount?: number
      readonly keepDays?: number
      readonly cluster?: string
    } & AtPath &
      CallOptions,
  ): Promise<{ readonly removed: readonly string[] }>
}
