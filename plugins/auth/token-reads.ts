/**
 * Reads stored access tokens for the calls that list and change them. (The check of each call's own token uses a cache
 * instead, in known-tokens.ts.)
 *
 * A token's text consists of an id and a secret. The token also has a name, which is only for display and need not be
 * unique. These keys in the plugin's own key space describe a token:
 *
 * - `TOKENS + id` holds its record, with the hash of the secret.
 * - `ENDS + id` exists if the token has a time to live. Once this key has expired, the token counts as gone, even if
 *   its record is still there.
 * - `OLD + id` holds the hash of the previous secret, while that secret remains valid after a rotation.
 *
 * A change reads through a `Draft`, which shows these keys as they will be after the earlier changes that share its
 * transaction.
 */
import {
  ConcordError,
  type PluginSpace,
  type ReadOptions,
  type TxnRequest,
  quote,
} from '../../engine/plugin.ts'
import type { Draft } from './draft.ts'
import type { TokenInfo } from './index.ts'
import { isName, shownGrants } from './policy.ts'
import { BOOTSTRAP, ENDS, OLD, TOKENS, type TokenRecord } from './records.ts'
import { hashOf, isGenerated, isId, isSameHash, tokenIn, tokensIn, type Token } from './token.ts'
import { lastUses } from './token-use.ts'

/** Maximum number of tokens that are listed. */
const MAX_TOKENS_LISTED = 100_000
/** Maximum number of ids in an error message. */
const MAX_IDS_NAMED = 3
/** An unknown id that is longer than this is not quoted, because it may be a secret that lacks its prefix. */
const MAX_QUOTED_LENGTH = 31

/** A token that was found. */
export interface Found {
  readonly record: TokenRecord
  /** The seconds until the token expires, or null if it does not expire. */
  readonly ttl: number | null
  /** A condition for a transaction, which fails if the token's record has changed since this read. */
  readonly seen: TxnRequest['compare']
}

/** The plugin's space, or a draft of it. */
type Source = Pick<Draft, 'getEntry'>

type Listed = Pick<Found, 'record' | 'ttl'> & { readonly id: string }

/** All tokens, with the seconds until they expire. */
async function allTokens(space: PluginSpace, options?: ReadOptions): Promise<Listed[]> {
  const tokens: Listed[] = []
  for await (const { key, value } of space.scan<TokenRecord>({
    ...options,
    prefix: TOKENS,
    limit: MAX_TOKENS_LISTED,
  })) {
    const id = key.slice(TOKENS.length)
    const ttl =
      value.expires === true ? (await space.getEntry(ENDS + id, { consistency: 'eventual' }))?.ttl : null
    // `ttl` is undefined if the key `ENDS` is gone, which means that the token has expired.
    if (ttl !== undefined) tokens.push({ id, record: value, ttl })
  }
  return tokens
}

/** Lists the tokens from this node's own state. */
export async function listTokens(space: PluginSpace, nowMs: number): Promise<TokenInfo[]> {
  const tokens = await allTokens(space, { consistency: 'eventual' })
  const used = await lastUses(space, nowMs)
  return tokens.map(({ id, record, ttl }) => infoOf(id, record, ttl, used.get(id) ?? null))
}

/** All token records, by their ids. */
export const tokenRecords = async (space: PluginSpace): Promise<Map<string, TokenRecord>> =>
  new Map((await allTokens(space)).map(({ id, record }) => [id, record]))

/**
 * Returns the token, or undefined if it does not exist or has expired.
 *
 * @param idOrToken an id, or the complete text of a token. In the second case the secret must be valid, too.
 * @throws `INVALID_ARGUMENT` - the text has several tokens. A change of only the first would go unnoticed.
 */
export async function findToken(source: Source, idOrToken: string): Promise<Found | undefined> {
  const [token, ...others] = tokensIn(idOrToken)
  if (others.length > 0) {
    const text = `id: found ${others.length + 1} tokens, expected one; make a call for each`
    throw new ConcordError('INVALID_ARGUMENT', text)
  }
  const id = token?.id ?? idOrToken
  const entry = await source.getEntry<TokenRecord>(TOKENS + id)
  if (entry === undefined) return undefined
  const { revision, value: record } = entry
  if (token !== undefined && !(await hasSecret(source, token, record))) return undefined
  const seen = [{ key: TOKENS + id, revision }]
  if (record.expires !== true) return { record, ttl: null, seen }
  const ends = await source.getEntry(ENDS + id)
  return ends && { record, ttl: ends.ttl, seen }
}

/**
 * Whether the secret is the token's current one, or its previous one that is still valid. Without this check, a token's
 * outdated text would still find the token, because a rotation keeps the id.
 */
async function hasSecret(source: Source, { id, secret }: Token, record: TokenRecord): Promise<boolean> {
  const hash = hashOf(secret)
  return (
    isSameHash(hash, record.hash) || isSameHash(hash, (await source.getEntry<Uint8Array>(OLD + id))?.value)
  )
}

/** Like `findToken`, but throws `INVALID_ARGUMENT` if there is no such token. */
export async function mustFindToken(draft: Draft, idOrToken: string): Promise<Found> {
  const token = await findToken(draft, idOrToken)
  if (token !== undefined) return token
  checkCanNameToken(draft, idOrToken)
  throw noToken(idOrToken)
}

/**
 * For a text with which no token was found. Throws `INVALID_ARGUMENT` if the text cannot have named a token in the past
 * either, such as an id with a line end or a token that is cut off. The token that the caller meant is then still valid.
 */
export function checkCanNameToken(draft: Draft, idOrToken: string): void {
  const token = tokenIn(idOrToken)
  if (token === undefined) {
    checkIsNotName(draft, idOrToken)
    if (isId(idOrToken)) return
    throw noToken(idOrToken, '; an id has exactly 12 letters, digits, dashes or underscores')
  }
  const isFromConfig = token.id === draft.get<{ readonly id: string }>(BOOTSTRAP)?.id
  if (!isGenerated(token) && !isFromConfig)
    throw noToken(idOrToken, '; it does not have the form of a token, so check that it was copied whole')
}

/** Throws an error that explains the mistake if `id` is the name of an existing token. */
function checkIsNotName(draft: Draft, id: string): void {
  // A valid name has no capital letters, while most ids have some. So this test usually avoids reading all tokens.
  if (!isName(id)) return
  const ids: string[] = []
  draft.tokens().forEach(({ name }, named) => name === id && ids.push(named))
  if (ids.length > 0) throw noToken(id, `; it is the name of ${ids.slice(0, MAX_IDS_NAMED).join(', ')}`)
}

/**
 * Returns the error for a token that was not found. If `id` is the complete text of a token, the message leaves out the
 * secret, because errors are logged.
 *
 * @param hint appended to the message.
 */
export function noToken(id: string, hint = ''): ConcordError {
  const token = tokenIn(id)
  const shownId = id.length > MAX_QUOTED_LENGTH ? `that was given (${id.length} characters)` : quote(id)
  const text =
    token === undefined
      ? `no token has the id ${shownId}`
      : `the given token (id ${JSON.stringify(token.id)}) is unknown, has expired, or was revoked or rotated`
  return new ConcordError('INVALID_ARGUMENT', text + hint)
}

export function infoOf(
  id: string,
  record: TokenRecord,
  ttl: number | null,
  usedAt: number | null,
): TokenInfo {
  const { name, roles, grants, createdAt, createdBy } = record
  return { id, name, roles, grants: shownGrants(grants), createdAt, createdBy, expiresIn: ttl, usedAt }
}
