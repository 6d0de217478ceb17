// An application that has not installed re2js, which only patterns as text need: the error at its first use
// says what to install.

import assert from 'node:assert/strict'
import { registerHooks } from 'node:module'
import { test } from 'node:test'
import { memoryNode } from '../../support/node.ts'

registerHooks({
  resolve: (specifier, context, next) => {
    if (specifier !== 're2js') return next(specifier, context)
    throw Object.assign(new Error(`Cannot find package '${specifier}'`), { code: 'ERR_MODULE_NOT_FOUND' })
  },
})

test('without re2js only text patterns fail, with an install hint', async (t) => {
  const db = await memoryNode(t, { plugins: { query: true } })
  await db.put('a1', 1)
  await assert.rejects(db.count({ pattern: 'a' }), {
    code: 'PLUGIN_FAILED',
    message: 'plugin "query": a pattern as text needs re2js: install re2js@2 on the node',
  })
  assert.equal(await db.count({ pattern: /\d$/, contains: 'a' }), 1)
})
