/** Reads of tokens, for the calls that list and change them. */
import {
  ConcordError,
  type PluginSpace,
  type ReadOptions,
  type TxnRequest,
  quote,
} from '../../engine/plugin.ts'
import type { Draft } from './draft.ts'
import type { TokenInfo } from './index.ts'
import { isName } from './policy.ts'
import { ENDS, OLD, TOKENS, type TokenRecord } from './records.ts'
import { hashOf, isSameHash, parseToken, type Token } from './token.ts'
import { lastUses } from './token-use.ts'

/** Maximum number of tokens that are listed. */
const MAX_TOKENS_LISTED = 100_000
/** Maximum number of ids in an error message. */
const MAX_IDS_NAMED = 3

/** A token, and the compare that detects a concurrent change of it. */
export interface Found {
  readonly record: TokenRecord
  readonly ttl: number | null
  readonly seen: TxnRequest['compare']
}

/** The plugin's space, or a draft of it. */
type Source = Pick<Draft, 'getEntry'>

type Listed = Pick<Found, 'record' | 'ttl'> & { readonly id: string }

/** All tokens, with the seconds until they expire. */
async function allTokens(space: PluginSpace, options?: ReadOptions): Promise<Listed[]> {
  const found: Listed[] = []
  for await (const { key, value } of space.scan<TokenRecord>({
    ...options,
    prefix: TOKENS,
    limit: MAX_TOKENS_LISTED,
  })) {
    const id = key.slice(TOKENS.length)
    const ttl =
      value.expires === true ? (await space.getEntry(ENDS + id, { consistency: 'eventual' }))?.ttl : null
    if (ttl !== undefined) found.push({ id, record: value, ttl })
  }
  return found
}

/** Lists the tokens from this node's own state. */
export async function listTokens(space: PluginSpace): Promise<TokenInfo[]> {
  const tokens = await allTokens(space, { consistency: 'eventual' })
  const used = await lastUses(space)
  return tokens.map(({ id, record, ttl }) => infoOf(id, record, ttl, used.get(id) ?? null))
}

/** All token records, by their ids. */
export const tokenRecords = async (space: PluginSpace): Promise<Map<string, TokenRecord>> =>
  new Map((await allTokens(space)).map(({ id, record }) => [id, record]))

/** @param given an id, or a complete token: then its secret must be valid, too. */
export async function findToken(source: Source, given: string): Promise<Found | undefined> {
  const token = parseToken(given)
  const id = token?.id ?? given
  const entry = await source.getEntry<TokenRecord>(TOKENS + id)
  if (entry === undefined) return undefined
  const { revision, value: record } = entry
  if (token !== undefined && !(await hasSecret(source, token, record))) return undefined
  const seen = [{ key: TOKENS + id, revision }]
  if (record.expires !== true) return { record, ttl: null, seen }
  const ends = await source.getEntry(ENDS + id)
  return ends && { record, ttl: ends.ttl, seen }
}

/** A secret that a rotation has replaced must not select the token that has the new one. */
async function hasSecret(source: Source, { id, secret }: Token, record: TokenRecord): Promise<boolean> {
  const hash = hashOf(secret)
  return (
    isSameHash(hash, record.hash) || isSameHash(hash, (await source.getEntry<Uint8Array>(OLD + id))?.value)
  )
}

export async function mustFindToken(draft: Draft, given: string): Promise<Found> {
  const found = await findToken(draft, given)
  if (found !== undefined) return found
  checkIsNotName(draft, given)
  throw noToken(given)
}

/** Throws an error that explains the mistake if `id` is the name of an existing token. */
export function checkIsNotName(draft: Draft, id: string): void {
  // Few ids have the form of a name, so most need no look at other tokens.
  if (!isName(id)) return
  const ids: string[] = []
  draft.tokens().forEach(({ name }, named) => name === id && ids.push(named))
  if (ids.length > 0) throw noToken(id, `; it is the name of ${ids.slice(0, MAX_IDS_NAMED).join(', ')}`)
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
