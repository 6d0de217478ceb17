/** Linearizable reads of tokens, for the calls that list and change them. */
import { ConcordError, type PluginSpace, type TxnRequest, quote } from '../../core/plugin.ts'
import { has } from './changes.ts'
import type { TokenInfo } from './index.ts'
import { ENDS, EPOCH, HAD, OLD, TOKENS, type TokenRecord } from './records.ts'
import { hashOf, isSameHash, parseToken, type Token } from './token.ts'
import { lastUses } from './token-use.ts'

/** Maximum number of tokens that `list` returns. */
const MAX_TOKENS_LISTED = 100_000
/** Maximum number of ids in an error message. */
const MAX_IDS_NAMED = 3

/** A token, and the compare that detects a concurrent change of it. */
export interface Found {
  readonly record: TokenRecord
  readonly ttl: number | null
  readonly seen: TxnRequest['compare']
}

export class TokenReads {
  readonly #space: PluginSpace

  constructor(space: PluginSpace) {
    this.#space = space
  }

  /** Whether this cluster has ever had a token. */
  hadAny(): Promise<boolean> {
    return has(this.#space, HAD)
  }

  async list(): Promise<TokenInfo[]> {
    await this.#space.get(EPOCH) // a linearizable read: this node has now applied everything acknowledged earlier
    const used = await lastUses(this.#space)
    const found: TokenInfo[] = []
    for await (const { key } of this.#space.scan({ prefix: TOKENS, limit: MAX_TOKENS_LISTED })) {
      const id = key.slice(TOKENS.length)
      const token = await this.find(id, { consistency: 'eventual' })
      if (token !== undefined) found.push(infoOf(id, token.record, token.ttl, used.get(id) ?? null))
    }
    return found
  }

  /** All token records, by their ids. */
  async records(): Promise<Map<string, TokenRecord>> {
    const found = new Map<string, TokenRecord>()
    for (const { id } of await this.list()) {
      const token = await this.find(id, { consistency: 'eventual' })
      if (token !== undefined) found.set(id, token.record)
    }
    return found
  }

  /** @param given an id, or a complete token: then its secret must be valid, too. */
  async find(given: string, options?: { readonly consistency: 'eventual' }): Promise<Found | undefined> {
    const token = parseToken(given)
    const id = token?.id ?? given
    const entry = await this.#space.getEntry<TokenRecord>(TOKENS + id, options)
    if (entry === undefined) return undefined
    const { key, revision, value: record } = entry
    if (token !== undefined && !(await this.#hasSecret(token, record))) return undefined
    const seen = [{ key, revision }]
    if (record.expires !== true) return { record, ttl: null, seen }
    const ends = await this.#space.getEntry(ENDS + id, options)
    return ends && { record, ttl: ends.ttl, seen }
  }

  /** A secret that a rotation has replaced must not select the token that has the new one. */
  async #hasSecret({ id, secret }: Token, record: TokenRecord): Promise<boolean> {
    const hash = hashOf(secret)
    return isSameHash(hash, record.hash) || isSameHash(hash, await this.#space.get<Uint8Array>(OLD + id))
  }

  async mustFind(id: string): Promise<Found> {
    const found = await this.find(id)
    if (found !== undefined) return found
    await this.checkIsNotName(id)
    throw noToken(id)
  }

  /** Throws an error that explains the mistake if `id` is the name of an existing token. */
  async checkIsNotName(id: string): Promise<void> {
    const named = (await this.list()).filter(({ name }) => name === id)
    if (named.length === 0) return
    const ids = named.slice(0, MAX_IDS_NAMED).map((token) => token.id)
    throw noToken(id, `; it is the name of ${ids.join(', ')}`)
  }
}

/** The message never quotes a secret, because errors are logged. @param hint appended to the message. */
export function noToken(id: string, hint = ''): ConcordError {
  const token = parseToken(id)
  const text =
    token === undefined
      ? `no token has the id ${quote(id)}${hint}`
      : `the given token (id ${JSON.stringify(token.id)}) is unknown, has expired, or was revoked or rotated`
  return new ConcordError('INVALID_ARGUMENT', text)
}

export function infoOf(
  id: string,
  record: TokenRecord,
  ttl: number | null,
  usedAt: number | null,
): TokenInfo {
  const { name, roles, grants, createdAt, createdBy } = record
  return { id, name, roles, grants, createdAt, createdBy, expiresIn: ttl, usedAt }
}
