/**
 * Access control. Tokens are replicated as hashes. They are checked when a call arrives, on every interface, and
 * again when its result is decided. A node that has lost contact to the leader refuses all tokens.
 */
import { OneAtATime } from '../../core/base/one-at-a-time.ts'
import { type Context, definePlugin, type Permission, type PluginSpace } from '../../core/plugin.ts'
import { type Caller, Changes } from './changes.ts'
import { commands } from './commands.ts'
import { createConfigToken, Tokens } from './tokens.ts'
import { Authorizer } from './authorizer.ts'
import { type AuthConfig, options } from './options.ts'
import { Draft } from './draft.ts'
import { KnownTokens } from './known-tokens.ts'
import type { AuthMethods } from './methods.ts'
import { operations } from './operations.ts'
import { endingTokens, LastAdmin } from './last-admin.ts'
import { BOOTSTRAP, EPOCH, HAD } from './records.ts'
import { Retries } from './retries.ts'
import { listRoles, Roles } from './roles.ts'
import { listTokens, mustFindToken, tokenRecords } from './token-reads.ts'
import { TokenUse } from './token-use.ts'
import { applicationIn, reportingService } from './reporting-service.ts'
import { allowing, type Grant, type Role, rulingsOf } from './policy.ts'
import { checkNewToken, checkOptions } from './service-input.ts'

export type { Grant, Role } from './policy.ts'
export type { AuthMethods, Forced, OfRole, OfToken, Question, RoleMethods, TokenMethods } from './methods.ts'

/** The input of `createToken`. */
export interface NewToken {
  /** Name for people and logs: lower-case letters, digits, dots, dashes, underscores; at most 63 characters. */
  readonly name: string
  /** Names of existing roles. Default none. */
  readonly roles?: readonly string[] | undefined
  /** Grants in addition to those of the roles. Default none. */
  readonly grants?: readonly Grant[] | undefined
  /** Seconds until the token expires, by the cluster's clock. Default: it does not expire. */
  readonly ttl?: number | undefined
}

/** A token without its secret. */
export interface TokenInfo {
  /** Permanent id; not secret. */
  readonly id: string
  /** The name given when the token was created. */
  readonly name: string
  /** Names of its roles. */
  readonly roles: readonly string[]
  /** The token's own grants, in addition to those of its roles. */
  readonly grants: readonly Grant[]
  /** Creation time in milliseconds since 1970, by the wall clock of the node that created the token. */
  readonly createdAt: number
  /** `token:ID` of the creator, or the kind of caller if it had no token. */
  readonly createdBy: string
  /** Seconds until the token expires; null: it does not expire. */
  readonly expiresIn: number | null
  /**
   * Last use in milliseconds since 1970, by the wall clock of the node that served it, accurate to a minute; null:
   * not used in the last 90 days.
   */
  readonly usedAt: number | null
}

/** The result of a permission check, and its reason. */
export interface Decision {
  /** Whether the caller has the permission. */
  readonly allowed: boolean
  /**
   * What gives the permission: `role editor`, or `grant` for one of the token's own; `trusted` for the application,
   * if the config exempts it from tokens; null: nothing does.
   */
  readonly by: string | null
  /** The prefix of the grant that gives the permission; null: no grant does. */
  readonly prefix: string | null
}

/** A key of this plugin's space, as stored in a backup. */
export interface SavedKey {
  /** The key within the space. */
  readonly key: string
  /** The stored value. */
  readonly value: unknown
}

/** A token that stops working because of a restore. */
export interface EndingToken {
  /** Permanent id; not secret. */
  readonly id: string
  /** The name given when the token was created. */
  readonly name: string
}

/**
 * The service behind `db.plugin('auth')`, for the application's own code: it needs no token. Each call rejects like a
 * write or a read of the store, with `INVALID_ARGUMENT` if a token or a role does not exist, and with
 * `CHANGE_REFUSED` where stated.
 */
export interface AuthService {
  /** Creates a token. Only this result contains the token's text. */
  createToken(token: NewToken, by?: string): Promise<TokenInfo & { readonly token: string }>
  /** All tokens, without their secrets. */
  listTokens(): Promise<TokenInfo[]>
  /**
   * Once the promise has resolved, no call of the token is applied any more; every node with contact to a leader
   * refuses the token within a second. Here and in the calls below, `id` may also be the token itself.
   *
   * @throws `INVALID_ARGUMENT` - `id` is the name of a token, not an id. `CHANGE_REFUSED` - no other token with the
   *   permission `admin` that does not expire would be left; `force` overrides this.
   */
  revokeToken(id: string, options?: { readonly force?: boolean }): Promise<{ readonly revoked: boolean }>
  /** Creates a new secret for the same id. The old secret remains valid for `overlap` seconds; default 0. */
  rotateToken(
    id: string,
    options?: { readonly overlap?: number },
  ): Promise<TokenInfo & { readonly token: string }>
  /** Assigns a role to the token, in addition to its other roles. Takes effect at once. */
  grantRole(id: string, role: string): Promise<void>
  /** Removes a role from the token. @throws `CHANGE_REFUSED` - as for `revokeToken`. */
  revokeRole(id: string, role: string, options?: { readonly force?: boolean }): Promise<void>
  /** Replaces the token's own grants. @throws `CHANGE_REFUSED` - as for `revokeToken`. */
  setGrants(id: string, grants: readonly Grant[], options?: { readonly force?: boolean }): Promise<void>
  /** @throws `CHANGE_REFUSED` - the role already exists. */
  createRole(name: string, grants: readonly Grant[]): Promise<Role>
  /**
   * Tokens with this role lose its grants.
   *
   * @throws `CHANGE_REFUSED` - the role is predefined; or as for `revokeToken`.
   */
  deleteRole(name: string, options?: { readonly force?: boolean }): Promise<{ readonly deleted: boolean }>
  /** All roles, including the predefined ones. */
  listRoles(): Promise<Role[]>
  /**
   * Creates the first token, with the role `admin`.
   *
   * @throws `CHANGE_REFUSED` - this cluster has already had its first token.
   */
  bootstrap(): Promise<TokenInfo & { readonly token: string }>
  /** Whether this cluster has ever had a token. Until then every call that needs one is refused. */
  hadTokens(): Promise<boolean>
  /** The config has a `bootstrapToken`, which is still being created. The node is not ready meanwhile. */
  awaitsFirstToken(): boolean
  /** The id of the token with this text, from this node's state, without waiting; undefined: no such token exists. */
  idOf(token: string): string | undefined
  /**
   * For plugins that restore backups: which tokens would stop working if these keys replaced all keys of auth.
   * Changes nothing.
   *
   * @throws `CHANGE_REFUSED` - no token with the permission `admin` that does not expire would be left.
   */
  judgeRestore(saved: Iterable<SavedKey>): Promise<EndingToken[]>
  /** Checks a permission in this node's state. @param token the token's text, or its id. */
  can(token: string, permission: Permission, key?: string): Promise<Decision>
  /**
   * The prefixes on which the token with this text has a permission, from this node's state, without waiting. `''` stands
   * for all keys. They may overlap. Empty if no such token exists.
   */
  prefixesOf(token: string, permission: Permission): string[]
}

/** The plugin. `plugins.auth` turns it on by its name; applications need not import it. */
export const auth = definePlugin({
  name: 'auth',
  version: '1.0.0',
  apiVersion: 1,
  options,
  callOptions: ['token'],
  operations,
  commands,
  setup(ctx: Context, config: AuthConfig): AuthService {
    const retries = new Retries(ctx)
    const use = new TokenUse(ctx, retries)
    const known = new KnownTokens(ctx.space.local)
    // Ends for good, because a restore may remove the record of the bootstrap.
    let isCreatingToken = config.bootstrapToken !== undefined
    const awaitsFirstToken = (): boolean => isCreatingToken && ctx.space.local.get(BOOTSTRAP) === undefined
    const shared: Shared = {
      known,
      changes: new Changes(ctx),
      lastAdmin: new LastAdmin(),
      listings: new OneAtATime(),
      awaitsFirstToken,
    }
    const tokens = new Tokens(ctx, applicationIn(ctx), shared.changes, shared.lastAdmin)
    const authorizer = new Authorizer(known, config, ctx, use)
    ctx.hooks.authorize.tap((request) => authorizer.authorize(request), { stage: -1000 })
    if (config.embedded === 'trusted')
      ctx.log.info(
        'calls of the application itself need no token, because plugins.auth.embedded is "trusted"',
      )
    if (config.staleReads) ctx.unsafe('staleReads: a node without contact to a leader accepts revoked tokens')

    ctx.onReady(() => {
      use.begin()
      if (config.bootstrapToken !== undefined)
        createConfigToken(config.bootstrapToken, tokens, retries, () => (isCreatingToken = false))
    })

    return reportingService((caller) => serviceOn(ctx, caller, shared), known, ctx)
  },
})

/** What the services of all callers on a node have in common. */
interface Shared {
  readonly known: KnownTokens
  readonly changes: Changes
  readonly lastAdmin: LastAdmin
  readonly listings: OneAtATime
  readonly awaitsFirstToken: () => boolean
}

/** The service, which reads and writes tokens and roles as `caller`. */
function serviceOn(
  ctx: Context,
  caller: Caller,
  { known, changes, lastAdmin, listings, awaitsFirstToken }: Shared,
): AuthService {
  const { space } = caller
  const tokens = new Tokens(ctx, caller, changes, lastAdmin)
  const roles = new Roles(caller, changes, lastAdmin)
  const recordOf = async (given: string) => {
    const epoch = await space.getEntry(EPOCH)
    return (await mustFindToken(new Draft(space, epoch?.revision ?? 0), given)).record
  }
  /** Catches up with the caller's consistency and deadline, and then shares one scan with the listings that wait. */
  const listed = async <R>(key: string, list: (space: PluginSpace) => Promise<R>): Promise<R> => {
    await space.get(EPOCH)
    return await listings.share(key, () => list(ctx.space))
  }
  return {
    createToken: async (token, by) => tokens.create(checkNewToken(token), by),
    listTokens: () => listed('tokens', listTokens),
    revokeToken: async (id, more) => tokens.revoke(id, checkOptions(more, 'force')),
    rotateToken: async (id, more) => tokens.rotate(id, checkOptions(more, 'overlap')),
    grantRole: (id, role) => tokens.grantRole(id, role),
    revokeRole: async (id, role, more) => tokens.revokeRole(id, role, checkOptions(more, 'force')),
    setGrants: async (id, grants, more) => tokens.setGrants(id, grants, checkOptions(more, 'force')),
    createRole: (name, grants) => roles.create(name, grants),
    deleteRole: async (name, more) => roles.delete(name, checkOptions(more, 'force')),
    listRoles: () => listed('roles', listRoles),
    bootstrap: () => tokens.bootstrap(),
    idOf: (token) => known.find(token)?.id,
    prefixesOf: (token, permission) =>
      (known.find(token)?.rulings ?? []).flatMap(({ grant }) =>
        grant.permissions.includes(permission) ? grant.prefix : [],
      ),
    hadTokens: async () => (await space.get(HAD)) !== undefined,
    awaitsFirstToken,
    judgeRestore: async (saved) => endingTokens(saved, await tokenRecords(space), known.role),
    can: async (token, permission, key) => {
      const rulings = known.find(token)?.rulings ?? rulingsOf(await recordOf(token), known.role)
      const ruling = allowing(rulings, { permission, key })
      return { allowed: ruling !== undefined, by: ruling?.by ?? null, prefix: ruling?.grant.prefix ?? null }
    },
  }
}

declare module '../../core/plugin.ts' {
  interface PluginRegistry {
    auth: typeof auth
  }
  interface TelemetryEvents {
    /**
     * The application has changed tokens or roles through `db.plugin('auth')`. Calls of `db.tokens` and `db.roles` emit
     * `call.finished` instead.
     */
    'auth.changed': {
      /** The name of the operation that makes the same change, such as `tokens.revoke`; or `tokens.bootstrap`. */
      readonly operation: string
      /** Ids of tokens, names of roles. */
      readonly target: string
      /** The user or service that the application names as the origin of the change; undefined when it names none. */
      readonly by: string | undefined
    }
  }
  // oxlint-disable-next-line typescript/no-empty-object-type
  interface StoreOperations extends AuthMethods {}
}
