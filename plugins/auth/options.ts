/** Options in the config under `plugins.auth`. */
import { optionsSchema } from '../../engine/plugin.ts'
import type { WithDefaults } from '../with-defaults.ts'
import { MAX_LENGTH } from './token.ts'

export interface AuthOptions {
  /**
   * Decides whether the application that has opened the node needs a token for its own calls. With `token`, it needs
   * one like any other caller. With `trusted`, it needs none. Default `token`.
   */
  readonly embedded?: 'token' | 'trusted' | undefined
  /**
   * How long a node keeps accepting tokens after it has lost contact with the leader, or with PostgreSQL. After that,
   * the node cannot tell whether a token has been revoked, so calls that use a token fail with `NOT_READY`. The node
   * still answers requests for its status and its list of members. In milliseconds. Default 1000.
   */
  readonly staleMs?: number | undefined
  /**
   * If true, a node keeps accepting tokens however long it has been without a leader, instead of stopping after
   * `staleMs`. The risk is that it accepts tokens that were revoked in the meantime. Default false.
   */
  readonly staleReads?: boolean | undefined
  /**
   * A token of your choice that the node creates as the first token of the cluster, with the role `admin`. A cluster
   * creates such a token only once, and ignores this option afterwards. Write `sk_concord_` and at least 32 random
   * letters and digits, at most 512 characters in all.
   */
  readonly bootstrapToken?: string
}

export type AuthConfig = WithDefaults<AuthOptions, 'bootstrapToken'>

export const options = optionsSchema<AuthOptions, AuthConfig>({
  title: 'AuthOptions',
  type: 'object',
  description: 'Access control with tokens, roles and grants.',
  additionalProperties: false,
  properties: {
    embedded: {
      type: 'string',
      enum: ['token', 'trusted'],
      description:
        'Decides whether your application needs a token for calls on the store that it got from `open()`. With `token`, it needs one like any other caller. With `trusted`, it needs none.',
      default: 'token',
      'x-env': 'CONCORD_AUTH_EMBEDDED',
    },
    staleMs: {
      type: 'integer',
      description:
        'How long a node keeps accepting tokens after it has lost contact with the leader, or with PostgreSQL. After that, the node cannot tell whether a token has been revoked, so calls that use a token fail with `NOT_READY`. The node still answers requests for its status and its list of members.',
      minimum: 100,
      maximum: 3_600_000,
      default: 1000,
      'x-unit': 'milliseconds',
      'x-env': 'CONCORD_AUTH_STALE_MS',
    },
    staleReads: {
      type: 'boolean',
      description:
        'Normally a node stops accepting tokens when it has had no contact with the leader for `plugins.auth.staleMs`. If true, the node keeps accepting them. The risk is that it accepts tokens that were revoked in the meantime.',
      default: false,
      'x-env': 'CONCORD_AUTH_STALE_READS',
    },
    bootstrapToken: {
      type: 'string',
      description:
        'A token of your choice that the node creates as the first token of the cluster, with the role `admin`. A cluster creates such a token only once, and ignores this option afterwards.',
      minLength: 43,
      maxLength: MAX_LENGTH,
      pattern: '^sk_concord_[A-Za-z0-9._~-]{32,}$',
      'x-expected': `"sk_concord_" and at least 32 letters, digits, dots, dashes, underscores; at most ${MAX_LENGTH} characters in all`,
      'x-secret': true,
      'x-env': 'CONCORD_BOOTSTRAP_TOKEN',
    },
  },
})
