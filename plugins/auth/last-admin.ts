/** Ensures that neither an unforced change nor a restore removes the last token that can create other tokens. */
import { changeRefused } from './changes.ts'
import type { Draft } from './draft.ts'
import type { EndingToken, SavedKey } from './index.ts'
import { allowing, type Rights, type Role, rulingsOf, PREDEFINED } from './policy.ts'
import { ENDS, ROLES, type RoleRecord, TOKENS, type TokenRecord } from './records.ts'
import { isSameHash } from './token.ts'

/** A token that gets other permissions, or is removed; or a role that is deleted. */
export type Loss =
  | { readonly token: string; readonly as: TokenRecord | undefined }
  | { readonly role: string }

type RoleNamed = (name: string) => Role | undefined

/** Tokens that expire do not count. If there was no such token before a change, the change is allowed. */
export class LastAdmin {
  /** The ids of the admins that the last search has found. Each is checked again before it counts. */
  #admins = new Set<string>()

  /** @throws `CHANGE_REFUSED` - no such token would be left. */
  check(draft: Draft, loss: Loss): void {
    if (!mayLoseAdmin(draft, loss) || this.#remains(draft, loss)) return
    this.#admins = new Set()
    for (const [id, token] of draft.tokens()) if (isLastingAdmin(token, draft.role)) this.#admins.add(id)
    if (this.#admins.size === 0 || this.#remains(draft, loss)) return
    throw changeRefused(
      'no permanent token with the permission admin would be left, so no further tokens could be created. `force` does it anyway',
    )
  }

  /** Whether a known admin is still one after the loss. */
  #remains(draft: Draft, loss: Loss): boolean {
    const roleAfter: RoleNamed = (name) =>
      'role' in loss && loss.role === name ? undefined : draft.role(name)
    for (const id of this.#admins) {
      if ('token' in loss && loss.token === id) continue
      if (isLastingAdmin(draft.get<TokenRecord>(TOKENS + id), roleAfter)) return true
      this.#admins.delete(id)
    }
    return false
  }
}

/** Most changes concern no admin, and need no look at other tokens. */
function mayLoseAdmin(draft: Draft, loss: Loss): boolean {
  if ('role' in loss) return isAdmin({ roles: [loss.role], grants: [] }, draft.role)
  const before = draft.get<TokenRecord>(TOKENS + loss.token)
  return isLastingAdmin(before, draft.role) && !isLastingAdmin(loss.as, draft.role)
}

const isLastingAdmin = (token: TokenRecord | undefined, role: RoleNamed): boolean =>
  token !== undefined && token.expires !== true && isAdmin(token, role)

const isAdmin = (rights: Rights, role: RoleNamed): boolean =>
  allowing(rulingsOf(rights, role), { permission: 'admin' }) !== undefined

/**
 * The tokens that stop working if those of a backup replace them.
 *
 * @param current the current tokens, by their ids.
 * @throws `CHANGE_REFUSED` - the cluster has a token that can create others, and would have none after the restore.
 */
export function endingTokens(
  saved: Iterable<SavedKey>,
  current: ReadonlyMap<string, TokenRecord>,
  role: RoleNamed,
): EndingToken[] {
  const after = new Map([...saved].map(({ key, value }) => [key, value]))
  const roleAfter: RoleNamed = (name) => {
    const record = after.get(ROLES + name) as RoleRecord | undefined
    return PREDEFINED.get(name) ?? (record && { name, grants: record.grants })
  }
  const tokens = [...after].flatMap(([key, value]) => (key.startsWith(TOKENS) ? [value as TokenRecord] : []))
  if (hasAdmin(current.values(), role) && !hasAdmin(tokens, roleAfter))
    throw changeRefused(
      'the backup has no token with the permission admin that does not expire, so no new token could be created afterwards. Restore it without its tokens',
    )
  const isKept = (id: string, { hash }: TokenRecord): boolean => {
    const record = after.get(TOKENS + id) as TokenRecord | undefined
    if (record === undefined || !isSameHash(record.hash, hash)) return false
    return record.expires !== true || after.has(ENDS + id)
  }
  return [...current].filter(([id, record]) => !isKept(id, record)).map(([id, { name }]) => ({ id, name }))
}

const hasAdmin = (tokens: Iterable<TokenRecord>, role: RoleNamed): boolean =>
  [...tokens].some((token) => isLastingAdmin(token, role))
