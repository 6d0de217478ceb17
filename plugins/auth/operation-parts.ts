/**
 * Parts that several operations of auth share: permissions, input fields, grants on the command line, and HTTP
 * responses.
 */
import type { CommandArgument, Field, OperationCall, OperationRoute } from '../../engine/plugin.ts'
import type { AuthService } from './index.ts'
import { grantsIn } from './policy.ts'
import { grantsSchema } from './schemas.ts'
import { idIn } from './token.ts'

export type Call = OperationCall<AuthService>

export const admin = [{ permission: 'admin' }] as const
export const tag = 'Tokens'
export const refused = { 409: { description: 'The change is not allowed; nothing was changed.' } } as const

export const id = {
  type: 'string',
  minLength: 1,
  description: 'id of the token, or the token itself',
} as const satisfies Field
export const role = { type: 'string', minLength: 1, description: 'name of the role' } as const satisfies Field
/** The service validates them. */
export const grants = {
  type: 'value',
  schema: grantsSchema,
  description: 'permissions on every key that begins with `prefix`; "*" stands for all keys and the cluster',
} as const satisfies Field
export const force = {
  type: 'boolean',
  default: false,
  description: 'make the change even if no permanent token with the admin permission would remain',
} as const satisfies Field

/** The object of a call in events and in the audit log: the role, if there is one, and the id, never a secret. */
export function tokenTarget(fields: Readonly<Record<string, unknown>>): string {
  const names = [fields['role'], fields['id']].filter((name) => typeof name === 'string')
  return names.map(idIn).join(' ')
}

/** What the operations that change tokens or roles have in common. */
export const adminChange = { access: admin, effect: 'write', isAdminChange: true } as const

/** Concord treats every call as a read of its token's text in the space 'tokens'. */
export const ALL_TOKENS = { space: 'tokens', prefix: '' } as const

/**
 * A change that can take permissions away overlaps every call with a token, and every other change. Consecutive ones
 * run side by side, so that they can share a transaction (changes.ts).
 */
export const removal = {
  ...adminChange,
  touches: () => [ALL_TOKENS, { space: 'roles', prefix: '' }],
  order: 'grouped',
} as const

/** On the command line each grant is a word, `read:app/`; no words mean an empty list. */
export const grantArguments = (example: string): CommandArgument => ({
  name: 'grants',
  summary: `such as ${example}`,
  variadic: true,
  required: false,
})
export const readGrants = ({
  arguments: typed,
}: {
  readonly arguments: { readonly [name: string]: unknown }
}) => ({
  grants: grantsIn(typed['grants'] as readonly string[] | undefined),
})

export const answers = (description: string, more: OperationRoute['responses'] = {}) =>
  ({ 200: { description }, ...more }) as const
