/** Types of the operations of `db.backup`. */
import type { CallOptions } from '../../core/plugin.ts'

/** A backup in the result of `list`. */
export interface BackupInfo {
  /** File name; pass it to `verify` and `restore`. */
  readonly name: string
  /** Size of the file in bytes. */
  readonly sizeBytes: number
  /** When the backup was started, as an ISO 8601 date. */
  readonly createdAt: string
  /** Revision of the store in the backup; null if the header cannot be read. */
  readonly revision: number | null
  /** Number of users' keys in the backup. */
  readonly keys: number | null
  /** Name of the node that created the backup. */
  readonly node: string | null
  /** Id of that node's cluster, as `clusterId` in `db.status()`; null if the header cannot be read, or has none. */
  readonly cluster: string | null
  /** Version of Concord on that node. */
  readonly version: string | null
  /** True if a restore needs the encryption key. */
  readonly isEncrypted: boolean
  /** Why the backup cannot be used; null if neither its header and trailer nor a verification on this node show a problem. */
  readonly problem: string | null
}

/** The result of `verify`. */
export interface BackupReport {
  /** Name of the backup. */
  readonly name: string
  /** True if the whole file is readable and unchanged. */
  readonly isValid: boolean
  /** The error; null if there is none. */
  readonly problem: string | null
  /** Number of users' keys that were read. */
  readonly keys: number
}

/** The input of `restore`. */
export interface RestoreRequest {
  /** Name of a backup, as in the result of `list`. */
  readonly name: string
  /**
   * Restores only keys that start with this prefix. Default: all keys, including those of plugins; tokens and roles
   * only with `withAuth`.
   */
  readonly prefix?: string | undefined
  /**
   * Also replaces tokens and roles. Refused together with `prefix`, and if the backup has no permanent token with the
   * permission `admin`. Default false.
   */
  readonly withAuth?: boolean | undefined
  /** Keys keep the TTL that they had left when the backup was created. Default: the time since then is subtracted. */
  readonly keepTtl?: boolean | undefined
  /** Changes nothing, and reports what would change. Default false. */
  readonly dryRun?: boolean | undefined
}

/** The result of `restore`. */
export interface RestoreReport {
  /** Name of the backup. */
  readonly name: string
  /** True if nothing was changed. */
  readonly dryRun: boolean
  /** Number of users' keys in the store that come from the backup. */
  readonly restored: number
  /** Number of keys that existed before the restore; in a dry run, the number of keys that would be deleted. */
  readonly removed: number
  /** Number of keys left out because they have expired since the backup. */
  readonly expired: number
  /** In a dry run: number of keys that would be added. */
  readonly added?: number | undefined
  /** In a dry run: number of keys whose value would change. */
  readonly changed?: number | undefined
  /** With `withAuth`: tokens that stop working, because the backup lacks them or has another secret for them. */
  readonly endedTokens?: readonly { readonly id: string; readonly name: string }[] | undefined
  /**
   * Data of plugins in the backup that is not in force after the restore; absent if there is none, and with `prefix`.
   */
  readonly leftOut?: readonly { readonly plugin: string; readonly message: string }[] | undefined
  /** Reasons to doubt the backup, such as that it is not encrypted although a key is configured; absent if there is none. */
  readonly warnings?: readonly string[] | undefined
  /** Revision of all restored keys; null in a dry run. */
  readonly revision: number | null
}

/** Another directory for one call. */
interface AtPath {
  /**
   * A directory on this machine, relative to the working directory, instead of the destination in the config; `create`
   * makes it. Only on a node that `open` runs without `shared`: any other store rejects with
   * `INVALID_ARGUMENT`.
   */
  readonly path?: string | undefined
}

export interface BackupMethods {
  /**
   * Creates a backup: a consistent snapshot of all keys of users and plugins, while writes continue. The keys that
   * the plugins `audit-log` and `backup` keep for themselves are left out.
   *
   * @example
   * ```ts
   * const { name } = await db.backup.create()
   * const { isValid, problem } = await db.backup.verify({ name })
   * if (!isValid) console.error(problem)
   * ```
   */
  create(options?: AtPath & CallOptions): Promise<BackupInfo>
  /** All backups, the newest first. */
  list(options?: AtPath & CallOptions): Promise<readonly BackupInfo[]>
  /** Reads a whole backup and checks it. */
  verify(options: { readonly name: string } & AtPath & CallOptions): Promise<BackupReport>
  /**
   * Replaces the current keys with those of a backup, on all members at one revision. Changes nothing until the whole
   * file has been read and verified.
   */
  restore(options: RestoreRequest & AtPath & CallOptions): Promise<RestoreReport>
  /** The bytes of a backup file, to store it elsewhere. */
  download(options: { readonly name: string }): AsyncIterable<Uint8Array>
  /**
   * Uploads a backup file in parts. `at` is the offset of `bytes` in the file; send the next part when this call has
   * resolved. After the last part the backup is listed, if the file is valid. Over HTTP an upload is a single
   * request. With `isTemporary` in the first part, the file serves one `restore`, and is not kept.
   */
  upload(options: {
    readonly name: string
    readonly at: number
    readonly bytes: Uint8Array
    readonly isLast?: boolean | undefined
    /**
     * In the first part: the file is neither listed nor stored with the backups. This node deletes it after one `restore`
     * of its name, or after a minute without one. Default false.
     */
    readonly isTemporary?: boolean | undefined
  }): Promise<{ readonly name: string }>
  /**
   * Deletes old backups that this cluster has created, by the given rules or those of the config. Only backups that pass
   * verification count for the rules, and the newest of them is always kept. With `cluster`, the id of another cluster
   * as in the result of `list`, it deletes old backups of that one instead.
   */
  cleanup(
    options?: {
      readonly keepCount?: number | undefined
      readonly keepDays?: number | undefined
      readonly cluster?: string | undefined
    } & AtPath &
      CallOptions,
  ): Promise<{ readonly removed: readonly string[] }>
}
