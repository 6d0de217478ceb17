// An optional package that is not installed: the error says what to install, and other failed imports are not
// changed.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type ConcordError, missingPackage } from '../../../engine/plugin.ts'

const notFound = (name: string, code = 'ERR_MODULE_NOT_FOUND') =>
  Object.assign(new Error(`Cannot find package '${name}' imported from /app/index.js`), { code })

test('the error names the missing one of several packages, and the command that installs all of them', () => {
  for (const code of ['ERR_MODULE_NOT_FOUND', 'MODULE_NOT_FOUND']) {
    const cause = notFound('@of/b', code)
    const error = missingPackage(cause, 'plugin "acme"', 'a@5', '@of/b@1', '@of/c') as ConcordError
    assert.equal(error.message, 'plugin "acme" needs @of/b: npm install a@5 @of/b@1 @of/c')
    assert.equal(error.code, 'PLUGIN_FAILED')
    assert.equal(error.cause, cause)
  }
})

test('a missing dependency of an installed package, or any other failure, is not changed', () => {
  for (const error of [notFound('another'), Object.assign(new Error("'a'"), { code: 'ERR_OTHER' })]) {
    assert.equal(missingPackage(error, 'plugin "acme"', 'a'), error)
  }
})
