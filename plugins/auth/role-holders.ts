/**
 * Takes a deleted role from its tokens. A token lists its roles by name, so a token that kept the name would get the
 * grants of any later role with that name.
 *
 * A role may have more tokens than fit into one transaction. So roles.ts first deletes the role, which ends its
 * permissions at once, and then has its name removed from the tokens. No token can gain the name in between, because
 * only a role that exists can be assigned.
 *
 * Tokens can still be left with the name, for example if the node stops halfway, or in the data of an old backup. So
 * roles.ts also asks for such tokens before it creates a role.
 */
import type { PluginSpace, Revision } from '../../engine/plugin.ts'
import type { Caller, Changes } from './changes.ts'
import { absent, type Draft, put } from './draft.ts'
import { PREDEFINED } from './policy.ts'
import { EPOCH, ROLES, TOKENS, type TokenRecord } from './records.ts'

/** Maximum number of tokens of one role that wait for their change at a time. */
const TOKENS_AT_ONCE = 2000

export class RoleHolders {
  readonly #space: PluginSpace
  readonly #changes: Changes
  /**
   * The plugin itself changes the tokens, in a queue of its own. The caller could not always do it, because it may have
   * deleted the role that made it an admin.
   */
  readonly #caller: Caller
  /** The cache of `ofMissingRole`: for each role that does not exist, the keys of the tokens that list it. */
  #lastScan: { readonly epoch: Revision; readonly keysByRole: ReadonlyMap<string, string[]> } | undefined

  constructor(space: PluginSpace, changes: Changes) {
    this.#space = space
    this.#changes = changes
    this.#caller = { space, key: 'holders of deleted roles', sources: [] }
  }

  /**
   * Returns the keys of the tokens that list `role` although it does not exist, by this node's state. The tokens are read
   * only once per epoch. That is enough, because every deletion of a role starts a new epoch.
   */
  ofMissingRole(role: string): readonly string[] {
    const epoch = this.#space.local.revision(EPOCH)
    if (this.#lastScan?.epoch !== epoch) this.#lastScan = { epoch, keysByRole: this.#scan() }
    return this.#lastScan.keysByRole.get(role) ?? []
  }

  #scan(): Map<string, string[]> {
    const { local } = this.#space
    const keysByRole = new Map<string, string[]>()
    for (const { key, value } of local.scan<TokenRecord>({ prefix: TOKENS })) {
      for (const role of value.roles) {
        if (PREDEFINED.has(role) || local.revision(ROLES + role) !== 0) continue
        keysByRole.getOrInsert(role, []).push(key)
      }
    }
    return keysByRole
  }

  /** Removes `role` from all tokens, unless a role of this name exists. Fails like a write. */
  async removeMissingRole(role: string): Promise<void> {
    // After this linearizable read, the node knows every token that got the role before its deletion.
    await this.#space.get(EPOCH)
    const keys = this.ofMissingRole(role)
    for (let at = 0; at < keys.length; at += TOKENS_AT_ONCE) {
      const someKeys = keys.slice(at, at + TOKENS_AT_ONCE)
      await Promise.all(
        someKeys.map((key) => this.#changes.enqueue(this.#caller, (draft) => withoutRole(draft, key, role))),
      )
    }
    // If all these tokens have expired, nothing was written. The epoch is then the same, and the cache still has them.
    if (keys.length > 0) this.#lastScan = undefined
  }
}

/** Decides the change of the token that is stored at `key`. */
async function withoutRole(draft: Draft, key: string, role: string) {
  const token = await draft.getEntry<TokenRecord>(key)
  if (token === undefined || !token.value.roles.includes(role) || draft.role(role) !== undefined)
    return { writes: [], removesPermissions: false, result: undefined }
  const roles = token.value.roles.filter((name) => name !== role)
  return {
    seen: [{ key, revision: token.revision }, absent(ROLES + role)],
    writes: [put(key, { ...token.value, roles }, token.ttl ?? undefined)],
    // Start a new epoch. A restore that brings the name back then changes the epoch too, which renews the cache.
    removesPermissions: true,
    result: undefined,
  }
}
