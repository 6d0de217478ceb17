/** What the token may do with keys. The view offers nothing else, because each refusal is an entry in the audit log. */
import { grantedWithin, type Permissions } from '../../keys-api.ts'
import { ApiError, call } from '../shared/api.ts'
import { type Loaded, useLoad } from '../shared/hooks.ts'

const RELOAD_MS = 5000

export const usePermissions = (): Loaded<Permissions> =>
  useLoad((signal) => call<Permissions>('GET', 'console/rights', { signal }), [], RELOAD_MS)

/** For a key, or for all keys with a prefix. The page's changes are conditional, so they also need `read`. */
export const may = (permissions: Permissions, permission: keyof Permissions, name: string): boolean =>
  [permissions.read, permissions[permission]].every((granted) =>
    granted.some((prefix) => name.startsWith(prefix)),
  )

/** The parts of the prefix in which the token may create keys. */
export const writableWithin = (permissions: Permissions, prefix: string): string[] =>
  grantedWithin(permissions.write, prefix).flatMap((part) => grantedWithin(permissions.read, part))

export const forbidden = (action: string): Error =>
  new ApiError({ code: 'FORBIDDEN', message: `The token may not ${action}.` })
