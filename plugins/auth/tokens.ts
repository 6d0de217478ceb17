/** Creates, changes and revokes tokens, on every node at once. A token is selected by its id, or by itself. */
import { type Context, type PluginSpace, ConcordError } from '../../core/plugin.ts'
import { absent, change, has, put, changeRefused, remove } from './changes.ts'
import type { NewToken, TokenInfo } from './index.ts'
import type { KnownTokens } from './known-tokens.ts'
import { checkAdminRemains } from './last-admin.ts'
import { checkGrants, checkName, checkSeconds, type Grant, type Rights } from './policy.ts'
import { BOOTSTRAP, ENDS, HAD, OLD, TOKENS, type TokenRecord } from './records.ts'
import { checkRoleExists } from './roles.ts'
import { hashOf, idIn, makeToken, newSecret, parseToken, textOf, type Token } from './token.ts'
import { infoOf, type TokenReads } from './token-reads.ts'
import { usesOf } from './token-use.ts'
import type { Retries } from './retries.ts'

export class Tokens {
  readonly #ctx: Context
  readonly #space: PluginSpace
  readonly #known: KnownTokens
  readonly #reads: TokenReads

  /** @param space the plugin's own, or that of an operation, whose writes need the rights of its caller. */
  constructor(ctx: Context, space: PluginSpace, known: KnownTokens, reads: TokenReads) {
    this.#ctx = ctx
    this.#space = space
    this.#known = known
    this.#reads = reads
  }

  create(given: NewToken, by = 'the application'): Promise<Shown> {
    return this.#create(makeToken(), given, by)
  }

  async #create(token: Token, given: NewToken, by: string): Promise<Shown> {
    const { ttl } = given
    checkSeconds(ttl, 'ttl')
    const plain = await this.#recordOf(token, given, by)
    const record: TokenRecord = ttl === undefined ? plain : { ...plain, expires: true }
    await change(this.#space, async () => {
      if (await has(this.#space, TOKENS + token.id))
        throw changeRefused('a token with this id already exists')
      for (const role of record.roles) await checkRoleExists(this.#space, role)
      return {
        seen: [absent(TOKENS + token.id)],
        writes: [
          put(TOKENS + token.id, record, ttl),
          put(HAD, true),
          ...(ttl === undefined ? [] : [put(ENDS + token.id, true, ttl)]),
        ],
        removesPermissions: false,
      }
    })
    this.#ctx.log.info({ id: token.id, name: record.name, by }, 'token created')
    return { ...infoOf(token.id, record, ttl ?? null, null), token: textOf(token) }
  }

  async #recordOf({ secret }: Token, given: NewToken, by: string): Promise<TokenRecord> {
    const { name, roles = [], grants = [] } = given
    return {
      name: checkName(name, 'name'),
      hash: new Uint8Array(hashOf(secret)),
      roles: [...new Set(roles)],
      grants: checkGrants(grants, 'grants'),
      createdAt: this.#ctx.clock.wallMs(),
      createdBy: by,
    }
  }

  async revoke(given: string, { force = false } = {}): Promise<{ readonly revoked: boolean }> {
    const id = idIn(given)
    let name: string | undefined
    await change(this.#space, async () => {
      name = (await this.#reads.find(given))?.record.name
      if (name === undefined) {
        // The command that removed the token also caused every pending call to be checked again.
        await this.#reads.checkIsNotName(given)
        return undefined
      }
      if (!force) await this.#checkAdminRemains(id, undefined)
      const keys = [TOKENS + id, OLD + id, ENDS + id, ...usesOf(this.#space, id)]
      return { writes: keys.map(remove), removesPermissions: true }
    })
    if (name !== undefined) this.#ctx.log.info({ id, name }, 'token revoked')
    return { revoked: name !== undefined }
  }

  async rotate(given: string, { overlap = 0 } = {}): Promise<Shown> {
    const id = idIn(given)
    checkSeconds(overlap === 0 ? undefined : overlap, 'overlap')
    const secret = newSecret()
    let rotated!: { record: TokenRecord; ttl: number | null }
    await change(this.#space, async () => {
      const { record, ttl, seen } = await this.#reads.mustFind(given)
      rotated = { record: { ...record, hash: new Uint8Array(hashOf(secret)) }, ttl }
      // Without an overlap an earlier secret becomes invalid, too, even if its own overlap has not ended.
      const old = overlap > 0 ? put(OLD + id, record.hash, overlap) : remove(OLD + id)
      return {
        seen,
        writes: [old, put(TOKENS + id, rotated.record, ttl ?? undefined)],
        removesPermissions: true,
      }
    })
    this.#ctx.log.info({ id, name: rotated.record.name, overlap }, 'token rotated')
    return { ...infoOf(id, rotated.record, rotated.ttl, null), token: textOf({ id, secret }) }
  }

  async grantRole(given: string, role: string): Promise<void> {
    const id = idIn(given)
    await change(this.#space, async () => {
      await checkRoleExists(this.#space, role)
      const { record, ttl, seen } = await this.#reads.mustFind(given)
      const changed = { ...record, roles: [...new Set([...record.roles, role])] }
      return { seen, writes: [put(TOKENS + id, changed, ttl ?? undefined)], removesPermissions: false }
    })
  }

  async revokeRole(given: string, role: string, { force = false } = {}): Promise<void> {
    const id = idIn(given)
    await change(this.#space, async () => {
      const { record, ttl, seen } = await this.#reads.mustFind(given)
      const changed = { ...record, roles: record.roles.filter((name) => name !== role) }
      if (!force) await this.#checkAdminRemains(id, changed)
      return { seen, writes: [put(TOKENS + id, changed, ttl ?? undefined)], removesPermissions: true }
    })
  }

  async setGrants(given: string, grants: readonly Grant[], { force = false } = {}): Promise<void> {
    const id = idIn(given)
    const checked = checkGrants(grants, 'grants')
    await change(this.#space, async () => {
      const { record, ttl, seen } = await this.#reads.mustFind(given)
      const changed = { ...record, grants: checked }
      if (!force) await this.#checkAdminRemains(id, changed)
      return { seen, writes: [put(TOKENS + id, changed, ttl ?? undefined)], removesPermissions: true }
    })
  }

  /**
   * Succeeds once in a cluster, however often and on whichever node it is called: one command writes both the marker
   * and the token.
   */
  async bootstrap(text?: string): Promise<Shown> {
    const token = text === undefined ? makeToken() : parseToken(text)!
    const record = await this.#recordOf(token, { name: 'bootstrap', roles: ['admin'] }, 'bootstrap')
    await change(this.#space, async () => {
      if (await has(this.#space, BOOTSTRAP)) {
        throw changeRefused(
          'this cluster has already had its first token; creating others requires a token with the permission admin',
        )
      }
      const mark = put(BOOTSTRAP, { at: this.#ctx.clock.wallMs(), id: token.id })
      return {
        seen: [absent(BOOTSTRAP)],
        writes: [mark, put(HAD, true), put(TOKENS + token.id, record)],
        removesPermissions: false,
      }
    })
    this.#ctx.log.info({ id: token.id, name: record.name, by: 'bootstrap' }, 'token created')
    const changed = this.#ctx.telemetry.event('auth.changed')
    if (changed.isWanted) changed.emit({ operation: 'tokens.bootstrap', target: token.id, by: undefined })
    return { ...infoOf(token.id, record, null, null), token: textOf(token) }
  }

  #checkAdminRemains = async (token: string, as: Rights | undefined): Promise<void> =>
    checkAdminRemains(await this.#reads.list(), this.#known.role, { token, as })
}

type Shown = TokenInfo & { readonly token: string }

/** Delay before the next attempt, in milliseconds. */
const RETRY_MS = 1000

/** Creates the cluster's first token from the config, and retries until this or another node has done so. */
export function createConfigToken(text: string, tokens: Tokens, retries: Retries): void {
  tokens.bootstrap(text).catch((error: unknown) => {
    if (ConcordError.is(error) && error.code === 'CHANGE_REFUSED') return
    retries.after(RETRY_MS, () => createConfigToken(text, tokens, retries))
  })
}
