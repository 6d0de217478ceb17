/**
 * Checks what the application's own code passes to the service, as the schemas of the operations do for every other
 * call: with a misspelt `ttl` a token would never expire, and with a misspelt `grants` it would allow nothing.
 */
import { type ConcordError, describe, invalidArgument, optionsCheck } from '../../core/plugin.ts'
import type { NewToken } from './index.ts'

const TOKEN_FIELDS = ['name', 'roles', 'grants', 'ttl'] as const satisfies (keyof NewToken)[]
const checkToken = optionsCheck({ name: 'token', others: TOKEN_FIELDS, code: 'INVALID_ARGUMENT' })

/** @throws `INVALID_ARGUMENT` - names the field, what was found and what was expected. */
export function checkNewToken(given: NewToken): NewToken {
  if (typeof given === 'string')
    throw invalid('token', given, `an object. Write { name: ${describe(given)} }`)
  checkToken(given)
  const { roles = [] }: { readonly roles?: unknown } = given
  if (typeof roles === 'string') throw invalid('roles', roles, `an array. Write [${describe(roles)}]`)
  if (!Array.isArray(roles) || !roles.every((role) => typeof role === 'string'))
    throw invalid('roles', roles, 'only names of roles in an array')
  return given
}

/** Checks the last argument of a call, which may be absent. @throws `INVALID_ARGUMENT` */
export function checkOptions<T extends object>(
  given: T | undefined,
  ...known: (keyof T & string)[]
): T | undefined {
  if (given !== undefined) optionsCheck({ others: known, code: 'INVALID_ARGUMENT' })(given)
  return given
}

const invalid = (field: string, found: unknown, expected: string): ConcordError =>
  invalidArgument(field, found, expected, { details: { field } })
