/** Which operations take a guard, and its forms in their routes. */
import type { Operation } from './operation.ts'

/** Whether calls of the operation may have a guard. An input field with that name takes precedence. */
export const acceptsGuard = ({
  effect,
  guard,
  input = {},
}: Pick<Operation, 'effect' | 'guard' | 'input'>): boolean =>
  effect === 'write' && guard !== false && !Object.hasOwn(input, 'guard')

const MEANING =
  'Writes are applied only while this key exists with this `createRevision`; otherwise 409 `GUARD_FAILED`.'

export const GUARD_IN_QUERY = { type: 'string', description: `\`CREATE_REVISION:KEY\`. ${MEANING}` } as const

export const GUARD_IN_BODY = {
  type: 'object',
  description: MEANING,
  properties: { key: { type: 'string' }, createRevision: { type: 'integer', minimum: 1 } },
  required: ['key', 'createRevision'],
} as const
