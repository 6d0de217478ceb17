/** Options in the config under `plugins.auth`. */
import { optionsSchema } from '../../core/plugin.ts'

export interface AuthOptions {
  /** Whether calls of the application itself need a token (`token`) or not (`trusted`). Default `token`. */
  readonly embedded?: 'token' | 'trusted' | undefined
  /** After this many ms without contact to a leader, or to PostgreSQL, the node refuses all tokens, except for its status and members. Default 1000. */
  readonly staleMs?: number | undefined
  /** Accepts tokens however long the node has had no leader, even tokens revoked in the meantime. Default false. */
  readonly staleReads?: boolean | undefined
  /** The first token of the cluster, with the role `admin`. Ignored once the cluster has had a bootstrap token. */
  readonly bootstrapToken?: string | undefined
}

export interface AuthConfig {
  readonly embedded: 'token' | 'trusted'
  readonly staleMs: number
  readonly staleReads: boolean
  readonly bootstrapToken?: string | undefined
}

export const options = optionsSchema<AuthOptions, AuthConfig>({
  title: 'AuthOptions',
  type: 'object',
  description: 'Access control with tokens, roles and grants.',
  additionalProperties: false,
  properties: {
    embedded: {
      type: 'string',
      enum: ['token', 'trusted'],
      description: 'Whether calls of the application itself need a token (`token`) or not (`trusted`).',
      default: 'token',
      'x-env': 'CONCORD_AUTH_EMBEDDED',
    },
    staleMs: {
      type: 'integer',
      description:
        'After this time without contact to a leader, or to PostgreSQL, the node refuses all tokens, except for its status and members.',
      minimum: 100,
      maximum: 3_600_000,
      default: 1000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_AUTH_STALE_MS',
    },
    staleReads: {
      type: 'boolean',
      description:
        'Accepts tokens however long the node has had no leader, even tokens revoked in the meantime.',
      default: false,
      'x-env': 'CONCORD_AUTH_STALE_READS',
    },
    bootstrapToken: {
      type: 'string',
      description:
        'The first token of the cluster, with the role `admin`. Ignored once the cluster has had a bootstrap token.',
      minLength: 43,
      pattern: '^sk_concord_[A-Za-z0-9._~-]{32,}$',
      'x-expected': '"sk_concord_" and at least 32 letters, digits, dots, dashes, underscores',
      'x-secret': true,
      'x-env': 'CONCORD_BOOTSTRAP_TOKEN',
    },
  },
})
