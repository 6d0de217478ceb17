/**
 * Says what an access token may do, and validates and parses the permissions that users give to tokens.
 *
 * A grant gives permissions on all keys with a certain prefix. A role is a named list of grants. A token has roles, and
 * may have grants of its own. It has a permission on a key if any of these grants gives it. No rule can deny.
 *
 * For example, a token with the role `viewer` and the grant `write:app/` may read every key, and may write `app/x` but
 * not `logs/x`. `write:app/` is the text form of a grant, which the command line uses.
 */
import { PrefixSet } from '../../engine/helpers/prefix-set.ts'
import { ConcordError, type Access, type Permission, abridge, quote } from '../../engine/plugin.ts'

/** Gives permissions on every key that starts with a prefix, such as `{ prefix: 'app/', permissions: ['read'] }`. */
export interface Grant {
  /**
   * The prefix of the keys. `'*'` stands for all keys, and also the cluster itself. You cannot pass `''`, because an
   * unset variable gives it too.
   */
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
export interface Permissions {
  readonly roles: readonly string[]
  readonly grants: readonly Grant[]
}

export const PERMISSIONS: readonly Permission[] = ['read', 'write', 'delete', 'admin']

/** What users write for all keys. It is stored as the empty prefix. */
const ALL_KEYS = '*'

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

/** One grant of a token, together with where the token got it from. */
export interface Ruling {
  /** `role editor`, or `grant` for one of the token's own. */
  readonly by: string
  readonly grant: Grant
}

/** All grants of a token, including those of its roles. A deleted role gives none. */
export function rulingsOf(
  { roles, grants }: Permissions,
  roleNamed: (name: string) => Role | undefined,
): Ruling[] {
  const byRole = roles.flatMap((name) =>
    (roleNamed(name)?.grants ?? []).map((grant) => ({ by: `role ${name}`, grant })),
  )
  return [...byRole, ...grants.map((grant) => ({ by: 'grant', grant }))]
}

/**
 * Returns the first grant that allows an access, or undefined if none does. An `Access` asks for one permission on a
 * `key`, or on all keys with a `prefix`. If it has neither field, it is about the cluster itself.
 */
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
  // The access is to the cluster itself. To read its status, `read` on any prefix is enough. Any other permission must
  // be granted on all keys.
  return permission === 'read' || grant.prefix === ''
}

/** What the grants of a token allow, in a form whose cost for each key hardly grows with the number of grants. */
export class Rights {
  readonly #rulings: readonly Ruling[]
  readonly #prefixes = new Map<Permission, PrefixSet>()

  constructor(rulings: readonly Ruling[]) {
    this.#rulings = rulings
  }

  /** The prefixes on which the token has this permission. */
  prefixesFor(permission: Permission): PrefixSet {
    let prefixes = this.#prefixes.get(permission)
    if (prefixes === undefined) {
      const granting = this.#rulings.filter(({ grant }) => grant.permissions.includes(permission))
      prefixes = new PrefixSet(granting.map(({ grant }) => grant.prefix))
      this.#prefixes.set(permission, prefixes)
    }
    return prefixes
  }

  /** Whether `allowing` would find a grant. */
  allows(access: Access): boolean {
    const start = access.key ?? access.prefix
    if (start === undefined) return allowing(this.#rulings, access) !== undefined
    return this.prefixesFor(access.permission).covers(start)
  }
}

/**
 * Validates a list of grants that a user has given, and returns them as they are stored. `field` is the list's name in
 * errors.
 *
 * @throws `INVALID_ARGUMENT` - names the faulty field and what was expected.
 */
export function checkGrants(grants: unknown, field: string): readonly Grant[] {
  if (!Array.isArray(grants)) throw invalid(field, 'an array of { prefix, permissions }')
  return grants.map((grant: unknown, at) => {
    const here = `${field}[${at}]`
    if (typeof grant !== 'object' || grant === null) throw invalid(here, '{ prefix, permissions }')
    const { prefix, permissions, ...rest } = grant as Record<string, unknown>
    const [unknown] = Object.keys(rest)
    if (unknown !== undefined) throw invalid(`${here}.${abridge(unknown)}`, 'only prefix and permissions')
    if (typeof prefix !== 'string' || prefix === '' || Buffer.byteLength(prefix) > 1024) {
      throw invalid(`${here}.prefix`, 'a text of 1 to 1024 bytes; "*" is all keys')
    }
    return {
      prefix: storedPrefix(prefix, `${here}.prefix`),
      permissions: checkPermissions(permissions, `${here}.permissions`),
    }
  })
}

/**
 * Returns stored grants as users write them, so that a result can be passed to another call. They are copies, because a
 * caller that changed the stored objects would change the permissions of tokens.
 */
export const shownGrants = (grants: readonly Grant[]): Grant[] =>
  grants.map(({ prefix, permissions }) => ({ prefix: prefix || ALL_KEYS, permissions: [...permissions] }))

/**
 * Returns the prefix to store. Refuses `*` unless it stands alone. Someone who writes `app/*` means a pattern, but
 * prefixes are compared literally, so the grant would not cover `app/x`.
 */
function storedPrefix(prefix: string, field: string): string {
  if (prefix === ALL_KEYS) return ''
  const at = prefix.indexOf('*')
  if (at < 0) return prefix
  const meant = prefix.slice(0, at)
  const scope = meant === '' ? 'all keys' : `all keys that begin with ${quote(meant)}`
  throw invalid(field, `a prefix, which has no *; write ${quote(meant || ALL_KEYS)} for ${scope}`, prefix)
}

export function checkPermissions(input: unknown, field: string): readonly Permission[] {
  if (!Array.isArray(input)) throw invalid(field, `an array of ${PERMISSIONS.join(', ')}`)
  return [...new Set(input.map((permission: unknown) => checkPermission(permission, field)))]
}

export function checkPermission(input: unknown, field: string): Permission {
  if (PERMISSIONS.includes(input as Permission)) return input as Permission
  const expected = `one of ${PERMISSIONS.join(', ')}`
  throw typeof input === 'string' ? invalid(field, expected, input) : invalid(field, expected)
}

/** Parses the text form of a grant: `read,write:app/`, or `read:*` for all keys. @throws `INVALID_ARGUMENT` */
export function grantIn(word: string): Grant {
  const colon = word.indexOf(':')
  const permissions = word.slice(0, colon).split(',') as Permission[]
  const prefix = word.slice(colon + 1)
  if (colon > 0 && prefix !== '' && permissions.every((permission) => PERMISSIONS.includes(permission))) {
    return { permissions: [...new Set(permissions)], prefix }
  }
  const example = 'such as "read,write:app/"; "read:*" is on all keys'
  throw invalid('grant', `permissions (${PERMISSIONS.join(', ')}), a colon and a prefix, ${example}`, word)
}

/**
 * Matches the white space between two grants. A prefix may itself contain spaces, so `read:my files/` is one grant.
 * White space separates grants only if it:
 *
 * - contains a line break,
 * - follows a colon or a slash,
 * - comes before a word that contains a colon, or
 * - comes before the name of a permission.
 *
 * These rules also expose likely mistakes. `read: app/`, `read:a/ b/` and `read:a write` are each split in two. The
 * second part is not a valid grant, so the user gets an error rather than a grant on an odd prefix.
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

/** Turns the grants of a result into the text form that `grantsIn` parses. */
export const grantsText = (grants: readonly Grant[]): string =>
  grants.map(({ permissions, prefix }) => `${permissions.join(',')}:${prefix}`).join(' ')

const NAME = /^[a-z0-9][a-z0-9._-]{0,62}$/

export const isName = (text: string): boolean => NAME.test(text)

export function checkName(name: unknown, field: string): string {
  if (typeof name === 'string' && isName(name)) return name
  throw invalid(field, 'a lower-case letter or digit, then up to 62 of these, dots, dashes, underscores')
}

function invalid(field: string, expected: string, input?: string): ConcordError {
  const foundText = input === undefined ? '' : `found ${quote(input)}, `
  return new ConcordError('INVALID_ARGUMENT', `${field}: ${foundText}expected ${expected}`, {
    details: { field, expected },
  })
}
