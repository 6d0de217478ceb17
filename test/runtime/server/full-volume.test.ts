import assert from 'node:assert/strict'
import { promises } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

test('a node can be reached although its volume was full for a moment at its start', async (t) => {
  const dir = await temporary(t)
  const { writeFile } = promises
  let refusals = 0
  const mocked = t.mock.method(promises, 'writeFile', (...args: Parameters<typeof writeFile>) => {
    if (args[0] !== join(dir, 'data', 'endpoint.tmp') || refusals === 2) return writeFile(...args)
    refusals++
    return Promise.reject(Object.assign(new Error('no space left on device'), { code: 'ENOSPC' }))
  })
  syncBuiltinESMExports()
  t.after(() => {
    mocked.mock.restore()
    syncBuiltinESMExports()
  })
  await (await fileNode(t, dir)).put('k', 1)
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  assert.deepEqual([refusals, await client.get('k')], [2, 1])
})
