/**
 * Collects several changes of access tokens and roles into one transaction. Each change has to see the changes before
 * it, although none has been written yet. For example, if one change deletes a role, the next must not assign it. So a
 * `Draft` answers reads from its own pending writes first, and otherwise from this node's copy of the data.
 *
 * `add` takes in one change, and `request` returns the transaction. The transaction succeeds only if the keys that the
 * changes relied on still have the same revision. A key's revision changes with each write of the key, and is 0 if the
 * key does not exist.
 *
 * The transaction also compares the key `EPOCH`, which is rewritten by every change that takes a permission away. So it
 * fails if, for example, another node has revoked a token since the draft was made.
 */
import type {
  Entry,
  Key,
  PluginSpace,
  Revision,
  TxnOperation,
  TxnRequest,
  Value,
} from '../../engine/plugin.ts'
import { PREDEFINED, type Role } from './policy.ts'
import { EPOCH, ROLES, type RoleRecord, TOKENS, type TokenRecord } from './records.ts'
import { newSecret } from './token.ts'

type Write = Extract<TxnOperation, { readonly op: 'put' | 'delete' }>

/** What one change, such as the revocation of a token, adds to a draft. */
export interface Decided {
  /** The keys that the change relied on, with the revisions that they must still have. `EPOCH` need not be listed. */
  readonly seen?: TxnRequest['compare']
  /** Empty if there is nothing to change. */
  readonly writes: readonly Write[]
  /** True if any token loses a permission. */
  readonly removesPermissions: boolean
}

export class Draft {
  readonly #space: PluginSpace
  readonly #epoch: Revision
  readonly #compared = new Map<Key, Revision>()
  readonly #writes = new Map<Key, Write>()
  #removesPermissions = false
  /** The cache of `tokens()`. It is filled at the first call, and then kept up to date with the draft's writes. */
  #tokens: Map<string, TokenRecord> | undefined

  /**
   * @param space the keys of the plugin `auth`. `space.local` reads them synchronously from this node's copy.
   * @param epoch the revision of `EPOCH`. It must have been read before anything else that the changes rely on.
   */
  constructor(space: PluginSpace, epoch: Revision) {
    this.#space = space
    this.#epoch = epoch
  }

  get removesPermissions(): boolean {
    return this.#removesPermissions
  }

  /** Whether the draft writes or deletes this key. */
  changes(key: Key): boolean {
    return this.#writes.has(key)
  }

  get<T>(key: Key): T | undefined {
    const write = this.#writes.get(key)
    if (write === undefined) return this.#space.local.get<T>(key)
    return write.op === 'put' ? (write.value as T) : undefined
  }

  /**
   * Like `get`, but also returns the key's revision and its remaining seconds to live. A key that the draft writes has
   * no revision yet, and gets 0. That does no harm, because `add` ignores the revisions of such keys.
   */
  async getEntry<T>(key: Key): Promise<Pick<Entry<T>, 'value' | 'revision' | 'ttl'> | undefined> {
    const write = this.#writes.get(key)
    if (write === undefined) return this.#space.getEntry<T>(key, { consistency: 'eventual' })
    return write.op === 'put' ? { value: write.value as T, revision: 0, ttl: write.ttl ?? null } : undefined
  }

  /** Returns a predefined or stored role, or undefined if no role has this name. */
  readonly role = (name: string): Role | undefined => {
    const grants = (PREDEFINED.get(name) ?? this.get<RoleRecord>(ROLES + name))?.grants
    return grants && { name, grants }
  }

  /** All tokens, by their ids. The first call reads them all. */
  tokens(): ReadonlyMap<string, TokenRecord> {
    if (this.#tokens !== undefined) return this.#tokens
    this.#tokens = new Map()
    for (const { key, value } of this.#space.local.scan<TokenRecord>({ prefix: TOKENS }))
      this.#tokens.set(key.slice(TOKENS.length), value)
    for (const write of this.#writes.values()) this.#updateTokens(write)
    return this.#tokens
  }

  add({ seen = [], writes, removesPermissions }: Decided): void {
    // Skip a key that the draft already writes: the change has seen the draft's value, not the stored one.
    for (const { key, revision } of seen)
      if (!this.#writes.has(key) && !this.#compared.has(key)) this.#compared.set(key, revision)
    for (const write of writes) {
      this.#writes.set(write.key, write)
      this.#updateTokens(write)
    }
    this.#removesPermissions ||= removesPermissions
  }

  /** Returns the transaction for all changes that were added, or undefined if there is nothing to write. */
  request(): Pick<TxnRequest, 'compare' | 'success'> | undefined {
    if (this.#writes.size === 0) return undefined
    // Give `EPOCH` a new random value in two cases:
    // - Permissions are removed.
    // - The key does not exist yet. Restoring a backup can remove permissions, so a restore must change `EPOCH` too. If
    //   the key were missing both from the store and from the backup, a restore would leave it unchanged.
    const newEpoch = this.#removesPermissions || this.#epoch === 0 ? [put(EPOCH, newSecret())] : []
    const seen = Array.from(this.#compared, ([key, revision]) => ({ key, revision }))
    return {
      compare: [{ key: EPOCH, revision: this.#epoch }, ...seen],
      success: [...this.#writes.values(), ...newEpoch],
    }
  }

  #updateTokens(write: Write): void {
    if (!write.key.startsWith(TOKENS)) return
    const id = write.key.slice(TOKENS.length)
    if (write.op === 'put') this.#tokens?.set(id, write.value as TokenRecord)
    else this.#tokens?.delete(id)
  }
}

/** A condition for `Decided.seen`: the key must not exist. */
export const absent = (key: Key) => ({ key, revision: 0 })
/** @param ttl in seconds; default: the key does not expire. */
export const put = (key: Key, value: Value, ttl?: number): Write => ({ op: 'put', key, value, ttl })
export const remove = (key: Key): Write => ({ op: 'delete', key })
