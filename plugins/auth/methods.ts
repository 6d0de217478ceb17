/**
 * The methods that auth adds to every store, on a node in this process and through `connect`. Each call except `canI`
 * needs a token with the permission `admin` on the cluster. In addition to the errors listed for each method, every
 * call can reject with:
 *
 * - `PLUGIN_NOT_ENABLED`: auth is off; the message has the config line that turns it on.
 * - `UNAUTHORIZED`, `FORBIDDEN`: the token is missing, unknown, or lacks the permission. Nothing was changed.
 * - `INVALID_ARGUMENT`: a field is invalid, or no token has the id. Nothing was changed.
 * - `TIMEOUT` and other errors of the store: see their `outcome`.
 */
import type { CallOptions, GuardedOptions, Permission } from '../../core/plugin.ts'
import type { Decision, NewToken, TokenInfo } from './index.ts'
import type { Grant, Role } from './policy.ts'

/** `db.tokens`. */
export interface TokenMethods {
  /** All tokens, without their secrets. */
  list(options?: CallOptions): Promise<TokenInfo[]>
  /**
   * Creates a token. `token` in the result is its text, which is returned only this once; `createdBy` names the token
   * of the caller.
   *
   * @throws `INVALID_ARGUMENT` - also if a role does not exist. Nothing was changed.
   */
  create(token: NewToken & GuardedOptions): Promise<TokenInfo & { readonly token: string }>
  /**
   * Revokes a token. Once the promise has resolved, no call of the token is applied any more; every node with contact
   * to a leader refuses the token within a second. `revoked` is false for an unknown token.
   *
   * @throws `CHANGE_REFUSED` - no other token with the permission `admin` that does not expire would be left; `force`
   *   overrides this. `INVALID_ARGUMENT` - `id` is the name of a token, not an id. Nothing was changed.
   */
  revoke(input: OfToken & Forced & GuardedOptions): Promise<{ readonly revoked: boolean }>
  /**
   * Creates a new secret for the same id: `token` in the result, which is returned only this once. The old secret
   * remains valid for `overlap` seconds; with the default 0 it becomes invalid at once.
   */
  rotate(
    input: OfToken & { readonly overlap?: number | undefined } & GuardedOptions,
  ): Promise<TokenInfo & { readonly token: string }>
  /**
   * Replaces the token's own grants; those of its roles are unchanged.
   *
   * @throws `CHANGE_REFUSED` - as for `revoke`.
   */
  grant(input: OfToken & { readonly grants: readonly Grant[] } & Forced & GuardedOptions): Promise<void>
}

/** `db.roles`. */
export interface RoleMethods {
  /** All roles, the predefined ones first. */
  list(options?: CallOptions): Promise<Role[]>
  /** Creates a role. @throws `CHANGE_REFUSED` - the role already exists. Nothing was changed. */
  create(role: Role & GuardedOptions): Promise<Role>
  /**
   * Deletes a role; tokens with this role lose its grants. `deleted` is false if the role did not exist.
   *
   * @throws `CHANGE_REFUSED` - the role is predefined, or as for `tokens.revoke`. Nothing was changed.
   */
  delete(input: OfRole & Forced & GuardedOptions): Promise<{ readonly deleted: boolean }>
  /**
   * Assigns a role to a token, in addition to its other roles. Takes effect at once.
   *
   * @throws `INVALID_ARGUMENT` - the role does not exist.
   */
  grant(input: OfRole & OfToken & GuardedOptions): Promise<void>
  /** Removes a role from a token. @throws `CHANGE_REFUSED` - as for `tokens.revoke`. Nothing was changed. */
  revoke(input: OfRole & OfToken & Forced & GuardedOptions): Promise<void>
}

/** Selects a token. */
export interface OfToken {
  /** The token's id, as in `tokens.list`, or the token itself while it is valid; not its name. */
  readonly id: string
}

/** Selects a role. */
export interface OfRole {
  /** The role's name. */
  readonly role: string
}

/** For calls that may remove the last `admin` token. */
export interface Forced {
  /** Makes the change even if no permanent `admin` token is left. Default false: `CHANGE_REFUSED`. */
  readonly force?: boolean | undefined
}

/** The input of `canI`. */
export interface Question {
  /** The permission to check. */
  readonly permission: Permission
  /** The key on which to check it. Default: the cluster. */
  readonly key?: string | undefined
}

/** The methods that auth adds to a store. */
export interface AuthMethods {
  /** Tokens, each with roles and grants. */
  readonly tokens: TokenMethods
  /** Named lists of grants. */
  readonly roles: RoleMethods
  /**
   * Whether the token of the call has a permission, and which role or grant gives it. Every valid token may call
   * this.
   */
  canI(question: Question & CallOptions): Promise<Decision>
}
