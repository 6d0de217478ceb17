/** Options in the config under `plugins.backup`. */
import { ConcordError, optionsSchema } from '../../core/plugin.ts'
import type { BackupPlace } from './targets/place.ts'

export interface S3Options {
  readonly bucket: string
  /** Folder in the bucket, such as `concord/`; slashes at its ends are optional. Default none. */
  readonly prefix?: string | undefined
  /** Endpoint of another S3-compatible service, with or without `https://`. Default Amazon S3. */
  readonly endpoint?: string | undefined
  /**
   * Region of the first request; the one that the service names for the bucket replaces it. Default: the region that the
   * AWS SDK finds, else `us-east-1`.
   */
  readonly region?: string | undefined
  /** True addresses the bucket as `HOST/BUCKET`, false as `BUCKET.HOST`. Default: true with `endpoint`, else false. */
  readonly forcePathStyle?: boolean | undefined
  /**
   * Options for the SDK's `S3Client`, such as `credentials` or `requestHandler`; never printed. With `region`, `endpoint`
   * or `forcePathStyle` in it, the start fails with `CONFIG_INVALID`. Default none.
   */
  readonly client?: object | undefined
  /**
   * Fields of the SDK's `PutObjectCommand` for every upload, such as `ServerSideEncryption`; never printed. Reads also get
   * the key of SSE-C, and all requests `ExpectedBucketOwner` and `RequestPayer`. With a field that Concord sets, such as
   * `Bucket`, `Key` or `Body`, the start fails with `CONFIG_INVALID`. Default none.
   */
  readonly upload?: object | undefined
  /** Time limit in ms for a request, and again for each MiB that it transfers; 100 to 3,600,000. Default 30,000. */
  readonly timeoutMs?: number | undefined
}

export interface BackupOptions {
  /** Directory for the backups. Default `backups` in the node's data directory. */
  readonly dir?: string | undefined
  /** Stores backups in an S3 bucket instead of a directory. */
  readonly s3?: S3Options | undefined
  /** Returns your own storage for backups; only in a config that is code. Called once, when the node starts. */
  readonly place?: (() => BackupPlace | Promise<BackupPlace>) | undefined
  /** Cron expression for scheduled backups, such as `0 3 * * *`. Default: backups only on request. */
  readonly schedule?: string | undefined
  /** Time zone of `schedule`, such as `Europe/Berlin`. Default UTC. */
  readonly timeZone?: string | undefined
  /** Also makes a backup after each change, at most once in this many ms, and less often for a large store; three of them are kept. 100 to 300,000. Default: off. */
  readonly afterChangeMs?: number | undefined
  /**
   * What a new cluster with `autopilot` begins with: the newest backup, for which it waits, or nothing. `drill` restores it too, and never changes the backup destination. Default `restore`.
   */
  readonly atFounding?: 'restore' | 'empty' | 'drill' | undefined
  /** Number of newest backups to keep. Default 10. */
  readonly keepCount?: number | undefined
  /** Also keeps all backups that are younger than this many days. Default 30. */
  readonly keepDays?: number | undefined
  /** Key with which backups are encrypted; at least 16 characters. Default: no encryption. */
  readonly key?: string | undefined
  /** File that contains the key, instead of `key`. */
  readonly keyFile?: string | undefined
  /** Previous keys, only to read older backups. */
  readonly oldKeys?: readonly string[] | undefined
  /** Compression level of zstd, from 1 (fastest) to 19 (smallest). Default 3. */
  readonly level?: number | undefined
}

export interface BackupConfig extends BackupOptions {
  readonly timeZone: string
  readonly keepCount: number
  readonly keepDays: number
  readonly oldKeys: readonly string[]
  readonly level: number
}

/** @param option its path below `plugins.backup`, or nothing for several options together. */
export function invalidOption(option: string, message: string): ConcordError {
  const path = ['plugins.backup', option].filter((part) => part !== '').join('.')
  return new ConcordError('CONFIG_INVALID', `${path}: ${message}`, {
    details: { problems: [{ path, message }] },
  })
}

export const DEFAULT_RETENTION = { keepCount: 10, keepDays: 30 } as const

const secret = { type: 'string', minLength: 16, 'x-secret': true } as const
const text = { type: 'string', minLength: 1 } as const

export const options = optionsSchema<BackupOptions, BackupConfig>({
  title: 'BackupOptions',
  type: 'object',
  description: 'Backup and restore of the whole cluster.',
  additionalProperties: false,
  properties: {
    dir: {
      ...text,
      description: 'Directory for the backups. Default `backups` in the data directory of the node.',
      'x-path': true,
      'x-env': 'CONCORD_BACKUP_DIR',
    },
    s3: {
      type: 'object',
      description: 'Stores backups in a bucket of S3 or an S3-compatible service instead of a directory.',
      additionalProperties: false,
      required: ['bucket'],
      properties: {
        bucket: {
          ...text,
          description: 'Name of an existing bucket.',
          'x-env': 'CONCORD_BACKUP_S3_BUCKET',
        },
        prefix: {
          type: 'string',
          description: 'Folder in the bucket, such as `concord/`; slashes at its ends are optional.',
        },
        endpoint: {
          ...text,
          description: 'Endpoint of another S3-compatible service. Default Amazon S3.',
          'x-env': 'CONCORD_BACKUP_S3_ENDPOINT',
        },
        region: {
          ...text,
          description:
            'Region of the first request; the one that the service names for the bucket replaces it. Default: the region that the AWS SDK finds, else `us-east-1`.',
        },
        forcePathStyle: {
          type: 'boolean',
          description:
            'True addresses the bucket as `HOST/BUCKET`, false as `BUCKET.HOST`. Default: true with `endpoint`, else false.',
        },
        client: {
          type: 'object',
          description:
            'Options for the `S3Client` of the AWS SDK, such as `credentials` or `requestHandler`.',
          'x-secret': true,
        },
        upload: {
          type: 'object',
          description: 'Fields of `PutObjectCommand` for every upload, such as `ServerSideEncryption`.',
          'x-secret': true,
        },
        timeoutMs: {
          type: 'integer',
          description: 'Time limit for a request, and again for each MiB that it transfers. Default 30,000.',
          minimum: 100,
          maximum: 3_600_000,
        },
      },
    },
    place: {
      description: 'A function that returns your own storage for backups; only in a config that is code.',
    },
    schedule: {
      ...text,
      description:
        'Cron expression for scheduled backups, such as `0 3 * * *`. Default: backups only on request.',
      'x-env': 'CONCORD_BACKUP_SCHEDULE',
    },
    timeZone: {
      ...text,
      description: 'Time zone of `schedule`, such as `Europe/Berlin`.',
      default: 'UTC',
    },
    afterChangeMs: {
      type: 'integer',
      description:
        'Also makes a backup after each change, at most once in this many ms, and less often for a large store; three of them are kept. Default: off.',
      minimum: 100,
      maximum: 300_000,
    },
    atFounding: {
      type: 'string',
      enum: ['restore', 'empty', 'drill'],
      description:
        'What a new cluster with `autopilot` begins with: the newest backup, for which it waits, or nothing. `drill` restores it too, and never changes the backup destination. Default `restore`.',
      'x-env': 'CONCORD_BACKUP_AT_FOUNDING',
    },
    keepCount: {
      type: 'integer',
      description: 'Number of newest backups to keep.',
      minimum: 1,
      maximum: 100_000,
      default: DEFAULT_RETENTION.keepCount,
    },
    keepDays: {
      type: 'number',
      description: 'Also keeps all backups that are younger than this many days.',
      minimum: 0,
      maximum: 36_500,
      default: DEFAULT_RETENTION.keepDays,
    },
    key: {
      ...secret,
      description: 'Key with which backups are encrypted (AES-256-GCM).',
      'x-env': 'CONCORD_BACKUP_KEY',
    },
    keyFile: {
      ...text,
      description: 'File that contains the key, instead of `key`. Surrounding whitespace is ignored.',
      'x-path': true,
      'x-env': 'CONCORD_BACKUP_KEY_FILE',
    },
    oldKeys: {
      type: 'array',
      items: secret,
      description: 'Previous keys, only to read older backups.',
      default: [],
      'x-secret': true,
    },
    level: {
      type: 'integer',
      description: 'Compression level of zstd, from 1 (fastest) to 19 (smallest).',
      minimum: 1,
      maximum: 19,
      default: 3,
    },
  },
})
