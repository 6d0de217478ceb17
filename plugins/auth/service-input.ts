/**
 * Checks what the application's own code passes to the service, as the schemas of the operations do for every other
 * call: with a misspelt `ttl` a token would never expire, and with a misspelt `grants` it would allow nothing.
 */
import { type ConcordError, checkFields, describe, invalidArgument } from '../../core/plugin.ts'
import type { NewToken } from './index.ts'

const TOKEN_FIELDS = ['name', 'roles', 'grants', 'ttl'] as const satisfies (keyof NewToken)[]

/** @throws `INVALID_ARGUMENT` - names the field, what was found and what was expected. */
export function checkNewToken(given: NewToken): NewToken {
  if (typeof given === 'string')
    throw invalid('token', given, `an object. Write { name: ${describe(given)} }`)
  checkObject(given, 'token', TOKEN_FIELDS)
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
  if (given !== undefined) checkObject(given, 'options', known)
  return given
}

function checkObject(given: unknown, field: string, known: readonly string[]): void {
  if (typeof given !== 'object' || given === null || Array.isArray(given))
    throw invalid(field, given, `an object of ${known.join(', ')}`)
  checkFields(given, known, field)
}

const invalid = (field: string, found: unknown, expected: string): ConcordError =>
  invalidArgument(field, found, expected, { details: { field } })
