/** The command for a group of changes, and this node's tokens and roles as they will be after that command. */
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

export interface Decided {
  /** The keys on which the change was decided, in addition to the epoch. */
  readonly seen?: TxnRequest['compare']
  /** None: there is nothing to change. */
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
  /** By their ids. Read when they are first needed, and then kept up to date. */
  #tokens: Map<string, TokenRecord> | undefined

  /** @param epoch the revision of `EPOCH`, before anything else is read. */
  constructor(space: PluginSpace, epoch: Revision) {
    this.#space = space
    this.#epoch = epoch
  }

  get removesPermissions(): boolean {
    return this.#removesPermissions
  }

  changes(key: Key): boolean {
    return this.#writes.has(key)
  }

  get<T>(key: Key): T | undefined {
    const write = this.#writes.get(key)
    if (write === undefined) return this.#space.local.get<T>(key)
    return write.op === 'put' ? (write.value as T) : undefined
  }

  /** A key that the draft writes has the revision 0, which is never compared. */
  async getEntry<T>(key: Key): Promise<Pick<Entry<T>, 'value' | 'revision' | 'ttl'> | undefined> {
    const write = this.#writes.get(key)
    if (write === undefined) return this.#space.getEntry<T>(key, { consistency: 'eventual' })
    return write.op === 'put' ? { value: write.value as T, revision: 0, ttl: write.ttl ?? null } : undefined
  }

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
    for (const { key, revision } of seen)
      if (!this.#writes.has(key) && !this.#compared.has(key)) this.#compared.set(key, revision)
    for (const write of writes) {
      this.#writes.set(write.key, write)
      this.#updateTokens(write)
    }
    this.#removesPermissions ||= removesPermissions
  }

  /** Undefined: there is nothing to write. */
  request(): Pick<TxnRequest, 'compare' | 'success'> | undefined {
    if (this.#writes.size === 0) return undefined
    // A restore may bring back an epoch that was never set: it has to differ from the one before.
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

export const absent = (key: Key) => ({ key, revision: 0 })
/** @param ttl in seconds; default: the key does not expire. */
export const put = (key: Key, value: Value, ttl?: number): Write => ({ op: 'put', key, value, ttl })
export const remove = (key: Key): Write => ({ op: 'delete', key })
