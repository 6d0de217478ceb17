/** A node compiles the schemas of its built-in plugins only on first use, so that it starts faster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BUILT_IN } from '../../../plugins/http/openapi/validation.ts'
import { builtins } from '../../../plugins/index.ts'

test('the plugin http knows every built-in plugin', () => {
  assert.deepEqual([...BUILT_IN].toSorted(), Object.keys(builtins).toSorted())
})
