/**
 * A token is `sk_concord_ID.SECRET`: an id of 72 random bits by which it is found, and a secret of 256 random bits.
 * Only the SHA-256 of the secret is stored: with this much randomness a slow hash would add no protection.
 */
// A namespace import, because a named import of `hash` fails on versions of Node.js that lack it, before the error that
// names the required version.
import * as crypto from 'node:crypto'

const PREFIX = 'sk_concord_'
const ID_BYTES = 9
const SECRET_BYTES = 32
const ID = /^[\w-]{12}$/
const GENERATED = /^([\w-]{12})\.([\w-]{43})$/
const PASTED = new RegExp(`${PREFIX}([\\w.~-]{2,})`, 'g')
/** Maximum length of a token, in characters. */
export const MAX_LENGTH = 512

export interface Token {
  readonly id: string
  readonly secret: string
}

export const makeToken = (): Token => ({ id: makeId(), secret: newSecret() })

/** Never begins with a dash, which the command line would parse as an option. */
function makeId(): string {
  for (;;) {
    const id = crypto.randomBytes(ID_BYTES).toString('base64url')
    if (!id.startsWith('-')) return id
  }
}

export const newSecret = (): string => crypto.randomBytes(SECRET_BYTES).toString('base64url')

export const textOf = ({ id, secret }: Token): string => `${PREFIX}${id}.${secret}`

/**
 * A token created elsewhere, for bootstrapping, has no id and is found by its hash. Undefined: the text is not a
 * token.
 */
export const parseToken = (text: string): Token | undefined =>
  isToken(text) ? tokenOf(text.slice(PREFIX.length)) : undefined

/** @param rest the text after the prefix. */
function tokenOf(rest: string): Token {
  const generated = GENERATED.exec(rest)
  if (generated !== null) return { id: generated[1]!, secret: generated[2]! }
  return { id: idFromSecret(rest), secret: rest }
}

const idFromSecret = (secret: string): string => hashOf(secret).toString('base64url').slice(0, 12)

/**
 * Finds the token in a text that names the token to change. A pasted token often has a space, a line end, quotes or
 * "Bearer" around it. A token that is cut off counts too, so that its secret is not taken for an id and shown.
 */
export function tokenIn(idOrToken: string): Token | undefined {
  return tokensIn(idOrToken)[0]
}

/** Like `tokenIn`, but finds all tokens in the text. */
export const tokensIn = (text: string): Token[] =>
  Array.from(text.matchAll(PASTED), ([, rest]) => tokenOf(rest!))

/** Whether the text has the form of a token's id. */
export const isId = (text: string): boolean => ID.test(text)

/** Whether the token has the form of those that Concord generates. Only a token from the config can have another. */
export const isGenerated = ({ id, secret }: Token): boolean => id !== idFromSecret(secret)

/** The id of the token in the text; any other text is taken for an id. Never returns a secret. */
export const idIn = (idOrToken: string): string => tokenIn(idOrToken)?.id ?? idOrToken

/** Checks only the form of the text, without computing a hash. */
export const isToken = (text: unknown): boolean =>
  typeof text === 'string' &&
  text.startsWith(PREFIX) &&
  text.length <= MAX_LENGTH &&
  text.length >= PREFIX.length + SECRET_BYTES

/** Converts from hex, which takes a third of the time of a digest that `node:crypto` returns as bytes. */
export const hashOf = (secret: string): Buffer => Buffer.from(crypto.hash('sha256', secret, 'hex'), 'hex')

const NO_HASH = Buffer.alloc(32)

/** Takes the same time if there is nothing to compare with. */
export function isSameHash(hash: Uint8Array, expected: Uint8Array | undefined): boolean {
  const isSame = crypto.timingSafeEqual(hash, expected ?? NO_HASH)
  return isSame && expected !== undefined
}

/** The time does not depend on where the texts differ: one connection may carry the tokens of several callers. */
export function isSameText(text: string, expected: string): boolean {
  if (text.length !== expected.length) return false
  let difference = 0
  for (let at = 0; at < text.length; at++) difference |= text.charCodeAt(at) ^ expected.charCodeAt(at)
  return difference === 0
}
