/** Schemas of tokens and roles for the API document. */
import type { JsonSchema } from '../../engine/plugin.ts'
import { PERMISSIONS } from './policy.ts'

/** An object with exactly these members, all of them required. */
const object = (properties: Record<string, unknown>): JsonSchema => ({
  type: 'object',
  additionalProperties: false,
  properties,
  required: Object.keys(properties),
})

const text = { type: 'string' } as const
const numberOrNull = { type: ['number', 'null'] } as const
const names = { type: 'array', items: text } as const

export const grantsSchema: JsonSchema = {
  type: 'array',
  items: object({ prefix: text, permissions: { type: 'array', items: { enum: PERMISSIONS } } }),
}

const info = {
  id: text,
  name: text,
  roles: names,
  grants: grantsSchema,
  createdAt: { type: 'number' },
  createdBy: text,
  expiresIn: numberOrNull,
  usedAt: numberOrNull,
}

export const tokensSchema: JsonSchema = { type: 'array', items: object(info) }

export const shownOnceSchema = object({
  ...info,
  token: { ...text, minLength: 1, description: 'Shown only this once.' },
})

export const roleSchema = object({ name: text, grants: grantsSchema })

export const rolesSchema: JsonSchema = { type: 'array', items: roleSchema }

export const doneSchema = (field: 'revoked' | 'deleted'): JsonSchema =>
  object({ [field]: { type: 'boolean' } })

export const decisionSchema = object({
  allowed: { type: 'boolean' },
  by: { type: ['string', 'null'] },
  prefix: { type: ['string', 'null'] },
})
