import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { open } from '../../../runtime/index.ts'

test('a node that is opened again compiles no schema of a route, which the process would keep for ever', async (t) => {
  async function serve(): Promise<void> {
    const plugins = { http: { port: 0 }, coordination: true }
    const db = await open({ storage: 'memory', log: { level: 'silent' }, plugins })
    try {
      const response = await fetch(`${db.plugin('http').url}/api/v1/kv?limit=many`)
      assert.equal(response.status, 400, await response.text())
    } finally {
      await db.close()
    }
  }
  await serve()
  const compile = t.mock.method(Ajv2020.prototype, 'compile')
  await serve()
  assert.equal(compile.mock.callCount(), 0)
})
