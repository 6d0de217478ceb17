/** What the caller may do with which keys: the page offers only that, and a listing begins at those keys. */
import type { Context, Route } from '../../engine/plugin.ts'
import type { Permissions } from './keys-api.ts'

/** Only a hint: the store still authorizes each call, and another plugin may refuse more. */
export type PermissionsOf = (token: string | undefined) => Permissions

export function permissionsIn(ctx: Context): PermissionsOf {
  const auth = ctx.plugin('auth', { optional: true })
  return (token) => {
    const of = (permission: keyof Permissions): readonly string[] =>
      auth === undefined || token === undefined ? [''] : auth.prefixesOf(token, permission)
    return { read: of('read'), write: of('write'), delete: of('delete') }
  }
}

const prefixes = { type: 'array', items: { type: 'string' } }

export const permissionsRoute = (permissionsOf: PermissionsOf): Route => ({
  method: 'GET',
  path: '/console/rights',
  tag: 'Console',
  permission: 'token',
  summary: 'The prefixes that this token may read, write and delete',
  responses: {
    200: {
      description:
        'For each permission, the key prefixes on which the token has it. The empty prefix stands for all keys.',
      schema: {
        type: 'object',
        properties: { read: prefixes, write: prefixes, delete: prefixes },
        required: ['read', 'write', 'delete'],
      },
    },
  },
  handle: ({ token }) => permissionsOf(token),
})
