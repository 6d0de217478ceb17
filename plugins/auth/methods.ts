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
import type { CallOptions, GuardedOptions, Permission } from '../../engine/plugin.ts'
import type { Decision, NewToken, TokenInfo } from './index.ts'
import type { Grant, Role } from './policy.ts'

/** `db.tokens`. */
export interface TokenMethods {
  /** Returns all tokens, without their secrets. */
  list(options?: CallOptions): Promise<TokenInfo[]>
  /**
   * Creates an access token. The field `token` of the result is the secret string that clients must send. Save it,
   * because you cannot get it again. `createdBy` records which token made this call.
   *
   * @throws `INVALID_ARGUMENT` - a field is invalid, or one of the roles does not exist. Nothing was changed.
   */
  create(token: NewToken & GuardedOptions): Promise<TokenInfo & { readonly token: string }>
  /**
   * Revokes a token. Writes with that token are refused as soon as this call resolves. Reads and other calls are
   * refused within a second, on every node that is in contact with the cluster's leader. In the result, `revoked` is
   * false if there is no such token.
   *
   * @throws `CHANGE_REFUSED` - the change would leave no permanent (non-expiring) token with the permission `admin`.
   *   Nothing was changed. Pass `force: true` to make the change anyway.
   * @throws `INVALID_ARGUMENT` - `id` cannot be a token's id or secret string. It may be the token's name, or have a
   *   line end. Nothing was changed.
   */
  revoke(input: OfToken & Forced & GuardedOptions): Promise<{ readonly revoked: boolean }>
  /**
   * Gives a token a new secret, and keeps its id and permissions. The field `token` of the result is the new string
   * that clients must send. Save it, because you cannot get it again.
   *
   * The old secret stays valid for `overlap` seconds, which gives clients time to switch. With the default of 0, it
   * stops working at once.
   */
  rotate(
    input: OfToken & { readonly overlap?: number | undefined } & GuardedOptions,
  ): Promise<TokenInfo & { readonly token: string }>
  /**
   * Replaces the grants that were given to a token directly. A grant is a set of permissions on a key prefix. The token
   * keeps its roles, and the permissions that they give it.
   *
   * @throws `CHANGE_REFUSED` - the change would leave no permanent (non-expiring) token with the permission `admin`.
   *   Nothing was changed. Pass `force: true` to make the change anyway.
   */
  grant(input: OfToken & { readonly grants: readonly Grant[] } & Forced & GuardedOptions): Promise<void>
}

/** `db.roles`. */
export interface RoleMethods {
  /** Returns all roles, beginning with the predefined ones: `admin`, `editor`, `viewer` and `none`. */
  list(options?: CallOptions): Promise<Role[]>
  /**
   * Creates a role, which is a named set of permissions that you can assign to tokens.
   *
   * @throws `CHANGE_REFUSED` - a role with this name already exists. Nothing was changed.
   */
  create(role: Role & GuardedOptions): Promise<Role>
  /**
   * Replaces the grants of a role. The change takes effect at once for all tokens that have the role.
   *
   * @throws `INVALID_ARGUMENT` - the role does not exist.
   * @throws `CHANGE_REFUSED` - the role is one of the predefined roles, which cannot be changed.
   * @throws `CHANGE_REFUSED` - the change would leave no permanent (non-expiring) token with the permission `admin`.
   *   Nothing was changed. Pass `force: true` to make the change anyway.
   */
  update(input: OfRole & { readonly grants: readonly Grant[] } & Forced & GuardedOptions): Promise<Role>
  /**
   * Deletes a role, and removes it from all tokens. The tokens do not get it back if a role with the same name is
   * created. `deleted` is false if the role did not exist.
   *
   * @throws `CHANGE_REFUSED` - the role is one of the predefined roles, which cannot be deleted.
   * @throws `CHANGE_REFUSED` - the change would leave no permanent (non-expiring) token with the permission `admin`.
   *   Nothing was changed. Pass `force: true` to make the change anyway.
   */
  delete(input: OfRole & Forced & GuardedOptions): Promise<{ readonly deleted: boolean }>
  /**
   * Assigns a role to a token, which keeps its other roles. The change takes effect at once.
   *
   * @throws `INVALID_ARGUMENT` - the role does not exist.
   */
  grant(input: OfRole & OfToken & GuardedOptions): Promise<void>
  /**
   * Removes a role from a token.
   *
   * @throws `INVALID_ARGUMENT` - the role does not exist, and the token does not list it either.
   * @throws `CHANGE_REFUSED` - the change would leave no permanent (non-expiring) token with the permission `admin`.
   *   Nothing was changed. Pass `force: true` to make the change anyway.
   */
  revoke(input: OfRole & OfToken & Forced & GuardedOptions): Promise<void>
}

/** Says which token a call applies to. */
export interface OfToken {
  /**
   * The id of the token, as `db.tokens.list` returns it. For a valid token, you can also pass the secret string. The
   * token's name is not accepted.
   */
  readonly id: string
}

/** Says which role a call applies to. */
export interface OfRole {
  /** The role's name. */
  readonly role: string
}

/** The option that overrides the protection against locking yourself out. */
export interface Forced {
  /**
   * Allows the call even if the store would lose its last non-expiring token with the permission `admin`. By default,
   * such a call fails with `CHANGE_REFUSED`.
   */
  readonly force?: boolean | undefined
}

/** Says which permission `db.canI` checks, and on what. */
export interface Question {
  /** The permission to check. */
  readonly permission: Permission
  /**
   * The key on which to check the permission. Without a key, the check is for calls on the cluster itself, such as
   * reading its status or changing its members.
   */
  readonly key?: string
}

/** The methods that auth adds to a store. */
export interface AuthMethods {
  /** Creates, lists, changes and revokes access tokens. */
  readonly tokens: TokenMethods
  /** Manages roles, which are named sets of permissions that you can assign to tokens. */
  readonly roles: RoleMethods
  /**
   * Checks whether your token has the given permission. If so, the result also names the role or grant that provides
   * the permission. Any valid token may call this method.
   */
  canI(question: Question & CallOptions): Promise<Decision>
}
