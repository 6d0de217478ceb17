/** Tokens, roles and grants as the API has them (docs/auth.md), and how a grant is shown. */
import type { VNode } from 'preact'
import { labelOf } from '../keys/text.ts'

export interface Grant {
  readonly prefix: string
  readonly permissions: readonly string[]
}

export interface Role {
  readonly name: string
  readonly grants: readonly Grant[]
}

export interface Token {
  readonly id: string
  readonly name: string
  readonly roles: readonly string[]
  readonly grants: readonly Grant[]
  readonly createdAt: number
  readonly createdBy: string
  /** Seconds from the time of the response. */
  readonly expiresIn: number | null
  readonly usedAt: number | null
}

/** The result of creating or rotating a token. */
export interface TokenWithSecret extends Token {
  readonly token: string
}

export const GrantText = ({ grant: { prefix, permissions } }: { readonly grant: Grant }): VNode => (
  <>
    {permissions.join(', ') || 'nothing'} on {prefix === '*' ? 'all keys' : <code>{labelOf(prefix)}</code>}
  </>
)
