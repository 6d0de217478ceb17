/**
 * Roles, grants, and the rule for permissions: a token has a permission on a key if any of its roles, or any of its
 * own grants, gives it on that key. There are no rules that deny.
 */
import { ConcordError, type Access, type Permission, abridge, quote } from '../../engine/plugin.ts'

/** Gives permissions on every key that starts with a prefix, such as `{ prefix: 'app/', permissions: ['read'] }`. */
export interface Grant {
  /** The prefix of the keys. The empty prefix `''` covers all keys, and also the cluster itself. */
  readonly prefix: string
  /** The permissions on these keys. */
  readonly permissions: readonly Permission[]
}

/** A named set of permissions that you can assign to tokens. */
export interface Role {
  /** The name by which tokens refer to the role. */
  readonly name: string
  /** The permissions that the role gives, each on a key prefix. */
  readonly grants: readonly Grant[]
}

/** The permissions of a token: its roles by name, and its own grants. */
export interface Rights {
  readonly roles: readonly string[]
  readonly grants: readonly Grant[]
}

export const PERMISSIONS: readonly Permission[] = ['read', 'write', 'delete', 'admin']

const everywhere = (...permissions: Permission[]): readonly Grant[] => [{ prefix: '', permissions }]

/** The predefined roles, which cannot be changed. */
export const PREDEFINED: ReadonlyMap<string, Role> = new Map(
  [
    { name: 'admin', grants: everywhere('read', 'write', 'delete', 'admin') },
    { name: 'editor', grants: everywhere('read', 'write', 'delete') },
    { name: 'viewer', grants: everywhere('read') },
    { name: 'none', grants: [] },
  ].map((role) => [role.name, role]),
)

/** A grant, and its source. */
export interface Ruling {
  /** `role editor`, or `grant` for one of the token's own. */
  readonly by: string
  readonly grant: Grant
}

/** All grants of a token, including those of its roles. A deleted role gives none. */
export function rulingsOf(
  { roles, grants }: Rights,
  roleNamed: (name: string) => Role | undefined,
): Ruling[] {
  const byRole = roles.flatMap((name) =>
    (roleNamed(name)?.grants ?? []).map((grant) => ({ by: `role ${name}`, grant })),
  )
  return [...byRole, ...grants.map((grant) => ({ by: 'grant', grant }))]
}

/** The grant that allows an access; undefined if none does. */
export function allowing(
  rulings: readonly Ruling[],
  { permission, key, prefix }: Access,
): Ruling | undefined {
  for (const ruling of rulings) if (isAllowedBy(ruling.grant, permission, key, prefix)) return ruling
  return undefined
}

function isAllowedBy(grant: Grant, permission: Permission, key?: string, prefix?: string): boolean {
  if (!grant.permissions.includes(permission)) return false
  if (key !== undefined) return key.startsWith(grant.prefix)
  if (prefix !== undefined) return prefix.startsWith(grant.prefix)
  // For the cluster: `read` on any key is enough to read its state; a change needs the permission on all keys.
  return permission === 'read' || grant.prefix === ''
}

/** The prefixes of the grants to read that lie within a prefix. */
export const readablePrefixes = (rulings: readonly Ruling[], prefix: string): readonly string[] =>
  rulings
    .filter(({ grant }) => grant.permissions.includes('read') && grant.prefix.startsWith(prefix))
    .map(({ grant }) => grant.prefix)

/** Selects the readable keys below a prefix, if only some are readable; undefined: none of them is. */
export function readable(rulings: readonly Ruling[], prefix: string): ((key: string) => boolean) | undefined {
  const within = readablePrefixes(rulings, prefix)
  return within.length === 0 ? undefined : (key) => within.some((start) => key.startsWith(start))
}

/** @throws `INVALID_ARGUMENT` - names the field, the value found and the value expected. */
export function checkGrants(grants: unknown, field: string): readonly Grant[] {
  if (!Array.isArray(grants)) throw invalid(field, 'an array of { prefix, permissions }')
  return grants.map((given: unknown, at) => {
    const here = `${field}[${at}]`
    if (typeof given !== 'object' || given === null) throw invalid(here, '{ prefix, permissions }')
    const { prefix, permissions, ...rest } = given as Record<string, unknown>
    const [unknown] = Object.keys(rest)
    if (unknown !== undefined) throw invalid(`${here}.${abridge(unknown)}`, 'only prefix and permissions')
    if (typeof prefix !== 'string' || Buffer.byteLength(prefix) > 1024) {
      throw invalid(`${here}.prefix`, 'a text of at most 1024 bytes; "" is all keys')
    }
    checkPrefix(prefix, `${here}.prefix`)
    return { prefix, permissions: checkPermissions(permissions, `${here}.permissions`) }
  })
}

/** A prefix is no pattern: with a `*` at its end it would allow nothing that it was meant to allow. */
function checkPrefix(prefix: string, field: string): void {
  const at = prefix.indexOf('*')
  if (at < 0) return
  const meant = prefix.slice(0, at)
  const what = meant === '' ? 'all keys' : `all keys that begin with ${quote(meant)}`
  throw invalid(field, `a prefix, which has no *; write ${quote(meant)} for ${what}`, prefix)
}

export function checkPermissions(given: unknown, field: string): readonly Permission[] {
  if (!Array.isArray(given)) throw invalid(field, `an array of ${PERMISSIONS.join(', ')}`)
  return [...new Set(given.map((one: unknown) => checkPermission(one, field)))]
}

export function checkPermission(given: unknown, field: string): Permission {
  if (PERMISSIONS.includes(given as Permission)) return given as Permission
  const expected = `one of ${PERMISSIONS.join(', ')}`
  throw typeof given === 'string' ? invalid(field, expected, given) : invalid(field, expected)
}

/** Parses the text form of a grant: `read,write:app/`, or `read:` for all keys. @throws `INVALID_ARGUMENT` */
export function grantIn(word: string): Grant {
  const colon = word.indexOf(':')
  const permissions = word.slice(0, colon).split(',') as Permission[]
  if (colon > 0 && permissions.every((one) => PERMISSIONS.includes(one))) {
    return { permissions: [...new Set(permissions)], prefix: word.slice(colon + 1) }
  }
  const example = 'such as "read,write:app/"; "read:" is on all keys'
  throw invalid('grant', `permissions (${PERMISSIONS.join(', ')}), a colon and a prefix, ${example}`, word)
}

/**
 * Matches the spaces between two grants. Other spaces belong to a prefix, as in `read:my files/`. Spaces also separate
 * after a colon or a slash, and before a bare permission. So `read: app/`, `read:a/ b/` and `read:a write` are refused
 * as mistakes, and not taken for odd prefixes. A line break always separates.
 */
const BETWEEN_GRANTS = new RegExp(
  `\\s*\\n\\s*|(?<=[:/])\\s+|\\s+(?=\\S*:|(?:${PERMISSIONS.join('|')})(?:[,\\s]|$))`,
)

/** Parses texts that each have any number of grants, separated by spaces. @throws `INVALID_ARGUMENT` */
export const grantsIn = (texts: string | readonly string[] = []): Grant[] =>
  [texts]
    .flat()
    .flatMap((text) => text.trim().split(BETWEEN_GRANTS))
    .filter((word) => word !== '')
    .map(grantIn)

/** The text form that `grantsIn` parses. */
export const grantsText = (grants: readonly Grant[]): string =>
  grants.map(({ permissions, prefix }) => `${permissions.join(',')}:${prefix}`).join(' ')

const NAME = /^[a-z0-9][a-z0-9._-]{0,62}$/

export const isName = (text: string): boolean => NAME.test(text)

export function checkName(name: unknown, field: string): string {
  if (typeof name === 'string' && isName(name)) return name
  throw invalid(field, 'a lower-case letter or digit, then up to 62 of these, dots, dashes, underscores')
}

function invalid(field: string, expected: string, found?: string): ConcordError {
  const foundText = found === undefined ? '' : `found ${quote(found)}, `
  return new ConcordError('INVALID_ARGUMENT', `${field}: ${foundText}expected ${expected}`, {
    details: { field, expected },
  })
}
