/** The options under `plugins['audit-log']`. */
import { optionsSchema } from '../../core/plugin.ts'

export interface AuditOptions {
  /** Directory of the log. Default `audit` in the data directory of the node. */
  readonly dir?: string | undefined
  /** Size at which a new file is started. Default 100 MiB. */
  readonly rotateBytes?: number | undefined
  /** Number of days for which entries are kept. Default 90. */
  readonly retentionDays?: number | undefined
  /** Maximum size of all files. Beyond it the oldest are removed, even within `retentionDays`. At least 64 KiB. Default: no maximum. */
  readonly maxBytes?: number | undefined
  /**
   * Fraction of the reads, successful renewals and admitted limits that is logged: 0.01 is one in a hundred. Refused reads and downloads of backups are always logged.
   * Default 0.
   */
  readonly reads?: number | undefined
  /** Logs each message of `publish`, with its channel as the key. Refused ones are always logged. Default false. */
  readonly messages?: boolean | undefined
  /** Logs successful calls on the items of caches like other reads and writes. `clear` and refusals are always logged. Default false. */
  readonly cacheItems?: boolean | undefined
  /** Logs each call that a rate limit admits, instead of counting it as a read. Resets and refusals are always logged. Default false. */
  readonly limits?: boolean | undefined
  /** Writes keys, and the users of manual entries, in plain text instead of as pseudonyms. Default false. */
  readonly plainKeys?: boolean | undefined
  /** The key that signs the entries. Default: none, and plain hashes, which an attacker can recompute. */
  readonly key?: string | undefined
  /** Previous keys, only to verify older entries. */
  readonly oldKeys?: readonly string[] | undefined
  /**
   * When entries are on disk. `answers`: before a call that may write is answered. `interval`: within a second; they
   * are written to the file within milliseconds. `never`: when the operating system writes them. Default `interval`.
   */
  readonly sync?: 'answers' | 'interval' | 'never' | undefined
  /** Refuses writes while the log cannot be written. Default false. */
  readonly failClosed?: boolean | undefined
  /** Maximum size of the entries that wait for the disk. Further entries are dropped and counted. Default 16 MiB. */
  readonly queueBytes?: number | undefined
  /** Time after which a disk that does not respond is treated as failed. Default 5000. */
  readonly deadlineMs?: number | undefined
  /** Interval at which the hash of the newest entry is stored in the key-value store; 0: never. Default 0. */
  readonly anchorMs?: number | undefined
}

export interface AuditConfig {
  readonly dir?: string | undefined
  readonly rotateBytes: number
  readonly retentionDays: number
  readonly maxBytes?: number | undefined
  readonly reads: number
  readonly messages: boolean
  readonly cacheItems: boolean
  readonly limits: boolean
  readonly plainKeys: boolean
  readonly key?: string | undefined
  readonly oldKeys: readonly string[]
  readonly sync: 'answers' | 'interval' | 'never'
  readonly failClosed: boolean
  readonly queueBytes: number
  readonly deadlineMs: number
  readonly anchorMs: number
}

const secret = { type: 'string', minLength: 16, 'x-secret': true } as const

export const options = optionsSchema<AuditOptions, AuditConfig>({
  title: 'AuditLogOptions',
  type: 'object',
  description: 'A tamper-evident log of writes and refused calls.',
  additionalProperties: false,
  properties: {
    dir: {
      type: 'string',
      minLength: 1,
      description: 'Directory of the log. Default `audit` in the data directory of the node.',
      'x-path': true,
      'x-env': 'CONCORD_AUDIT_LOG_DIR',
    },
    rotateBytes: {
      type: 'integer',
      description: 'Size at which a new file is started.',
      minimum: 4096,
      maximum: 1_099_511_627_776,
      default: 104_857_600,
      'x-unit': 'bytes',
    },
    retentionDays: {
      type: 'integer',
      description: 'Number of days for which entries are kept.',
      minimum: 1,
      maximum: 36_500,
      default: 90,
    },
    maxBytes: {
      type: 'integer',
      description:
        'Maximum size of all files. Beyond it the oldest are removed, even within `retentionDays`.',
      minimum: 65_536,
      maximum: 1_125_899_906_842_624,
      'x-unit': 'bytes',
    },
    reads: {
      type: 'number',
      description:
        'Fraction of the reads, successful renewals and admitted limits that is logged: 0.01 is one in a hundred. Refused reads and downloads of backups are always logged.',
      minimum: 0,
      maximum: 1,
      default: 0,
    },
    messages: {
      type: 'boolean',
      description:
        'Logs each message of `publish`, with its channel as the key. Refused ones are always logged.',
      default: false,
    },
    cacheItems: {
      type: 'boolean',
      description:
        'Logs successful calls on the items of caches like other reads and writes. `clear` and refusals are always logged.',
      default: false,
    },
    limits: {
      type: 'boolean',
      description:
        'Logs each call that a rate limit admits, instead of counting it as a read. Resets and refusals are always logged.',
      default: false,
    },
    plainKeys: {
      type: 'boolean',
      description: 'Writes keys, and the users of manual entries, in plain text instead of as pseudonyms.',
      default: false,
    },
    key: {
      ...secret,
      description:
        'The key that signs the entries. Without it, they have plain hashes, which an attacker can recompute.',
      'x-env': 'CONCORD_AUDIT_LOG_KEY',
    },
    oldKeys: {
      type: 'array',
      items: secret,
      description: 'Previous keys, only to verify older entries.',
      default: [],
      'x-secret': true,
    },
    sync: {
      type: 'string',
      enum: ['answers', 'interval', 'never'],
      description:
        'When entries are on disk: before a call that may write is answered (`answers`), within a second (`interval`), or when the operating system writes them (`never`).',
      default: 'interval',
    },
    failClosed: {
      type: 'boolean',
      description: 'Refuses writes while the log cannot be written.',
      default: false,
      'x-env': 'CONCORD_AUDIT_LOG_FAIL_CLOSED',
    },
    queueBytes: {
      type: 'integer',
      description:
        'Maximum size of the entries that wait for the disk. Further entries are dropped and counted.',
      minimum: 65_536,
      maximum: 1_073_741_824,
      default: 16_777_216,
      'x-unit': 'bytes',
    },
    deadlineMs: {
      type: 'integer',
      description: 'Time after which a disk that does not respond is treated as failed.',
      minimum: 100,
      maximum: 600_000,
      default: 5000,
      'x-unit': 'milliseconds',
    },
    anchorMs: {
      type: 'integer',
      description:
        'Interval at which the hash of the newest entry is stored in the key-value store; 0: never.',
      minimum: 0,
      maximum: 86_400_000,
      default: 0,
      'x-unit': 'milliseconds',
    },
  },
})
