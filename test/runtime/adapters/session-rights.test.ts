// What a session store does with a narrow token.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { promisify } from 'node:util'
import session from 'express-session'
import { sessionStore } from '../../../runtime/adapters/express-session.ts'
import { memoryNode } from '../../support/node.ts'

test('a token that may read and delete clears the sessions', async (t) => {
  const db = await memoryNode(t, { plugins: { auth: { embedded: 'trusted' } } })
  const grants = [{ prefix: 's/', permissions: ['read', 'delete'] }] as const
  const { token } = await db.tokens.create({ name: 'cleaner', grants })
  await db.put('s/id', { cookie: {} })
  await assert.rejects(db.put('s/other', 1, { token }), { code: 'FORBIDDEN' })
  const store = sessionStore(session, db.with({ token }), { prefix: 's/' })
  await promisify(store.clear.bind(store))()
  assert.equal(await db.get('s/id'), undefined)
})
