// The versions of its optional packages that the plugin http supports. test/system/packaging tests them installed.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkFastify } from '../../../plugins/http/optional-packages.ts'

test('fastify is accepted from 5.5, within major 5', () => {
  for (const version of ['5.5.0', '5.12.10', '5.13.0-beta.1']) checkFastify('HTTP', version)
})

test('another fastify is refused, with its version and the required one', () => {
  for (const version of ['4.29.1', '5.4.0', '6.0.0-alpha.4', '3.0.0']) {
    assert.throws(() => checkFastify('HTTP', version), {
      code: 'PLUGIN_FAILED',
      message: `HTTP needs fastify ^5.5.0, and ${version} is installed: npm install fastify@5`,
    })
  }
})
