/** The records of auth in its replicated space, and their keys. */
import type { Grant, Permissions } from './policy.ts'

/** Changes whenever a token loses a permission: see `CallRequest.decidedBy`. */
export const EPOCH = 'epoch'
/** Exists once the first token has been created, which can happen only once. */
export const BOOTSTRAP = 'bootstrap'
/** Exists from the first token on, even after that token was removed. */
export const HAD = 'had'

/** Prefixes of keys that belong to one token each, followed by its id. */
export const TOKENS = 'token/'
/** The hash of the secret before the last rotation, while that secret is still valid. */
export const OLD = 'old/'
/** Exists until the token expires. It is never rewritten, so that no change can extend the TTL of a token. */
export const ENDS = 'ends/'
/** When a node last saw the token: `used/ID/NODE`. */
export const USED = 'used/'

/** Followed by the role's name. */
export const ROLES = 'role/'

/** A token as it is stored, without its secret. */
export interface TokenRecord extends Permissions {
  readonly name: string
  readonly hash: Uint8Array
  /** By the wall clock; only for display. */
  readonly createdAt: number
  readonly createdBy: string
  /** The token is invalid as soon as `ENDS` has expired, even if this record still exists. */
  readonly expires?: boolean
}

export interface RoleRecord {
  readonly grants: readonly Grant[]
}
