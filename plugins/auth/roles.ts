/** Roles, stored in the plugin's replicated space. */
import { ConcordError, didYouMeanOption, type PluginSpace, quote } from '../../core/plugin.ts'
import { absent, change, has, put, changeRefused, remove } from './changes.ts'
import type { KnownTokens } from './known-tokens.ts'
import { checkAdminRemains } from './last-admin.ts'
import { checkGrants, checkName, type Grant, PREDEFINED, type Role } from './policy.ts'
import { EPOCH, ROLES, type RoleRecord } from './records.ts'
import type { TokenReads } from './token-reads.ts'

export class Roles {
  readonly #space: PluginSpace
  readonly #known: KnownTokens
  readonly #tokens: TokenReads

  constructor(space: PluginSpace, known: KnownTokens, tokens: TokenReads) {
    this.#space = space
    this.#known = known
    this.#tokens = tokens
  }

  async create(name: string, grants: readonly Grant[]): Promise<Role> {
    checkName(name, 'name')
    const record: RoleRecord = { grants: checkGrants(grants, 'grants') }
    await change(this.#space, async () => {
      if (PREDEFINED.has(name) || (await has(this.#space, ROLES + name)))
        throw changeRefused(`the role ${name} already exists`)
      return { seen: [absent(ROLES + name)], writes: [put(ROLES + name, record)], removesPermissions: false }
    })
    return { name, grants: record.grants }
  }

  async delete(name: string, { force = false } = {}): Promise<{ readonly deleted: boolean }> {
    checkName(name, 'name')
    if (PREDEFINED.has(name)) throw changeRefused(`the role ${name} is predefined and cannot be deleted`)
    let deleted = false
    await change(this.#space, async () => {
      deleted = await has(this.#space, ROLES + name)
      if (!deleted) return undefined
      if (!force) checkAdminRemains(await this.#tokens.list(), this.#known.role, { role: name })
      return { writes: [remove(ROLES + name)], removesPermissions: true }
    })
    return { deleted }
  }

  /** All roles, the predefined ones first. */
  async list(): Promise<Role[]> {
    await this.#space.get(EPOCH) // a linearizable read: this node has now applied everything acknowledged earlier
    // Copies, because a caller that changed these objects would change the permissions of tokens.
    const found = structuredClone([...PREDEFINED.values()])
    for await (const { key, value } of this.#space.scan<RoleRecord>({ prefix: ROLES })) {
      found.push({ name: key.slice(ROLES.length), grants: value.grants })
    }
    return found
  }
}

/** @throws `INVALID_ARGUMENT` - no role has this name. */
export async function checkRoleExists(space: PluginSpace, name: string): Promise<void> {
  if (PREDEFINED.has(name) || (await has(space, ROLES + name))) return
  const names = [...PREDEFINED.keys()]
  for await (const { key } of space.scan({ prefix: ROLES })) names.push(key.slice(ROLES.length))
  const meant = didYouMeanOption(name, names)
  throw new ConcordError(
    'INVALID_ARGUMENT',
    `there is no role ${quote(name)}${meant === '' ? '' : `.${meant}`}`,
  )
}
