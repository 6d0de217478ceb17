// A command that needs only keys does not make the node read and send their values.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'
import { commands } from '../../support/cli/command.ts'
import { fileNode, temporary } from '../../support/node.ts'

test('counting, listing keys and deleting by prefix read no values', async (t) => {
  let valuesRead = 0
  const counter = definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ hooks }) => hooks.read.tap(() => void valuesRead++),
  })
  const cwd = await temporary(t)
  const db = await fileNode(t, cwd, { use: [counter], plugins: { counter: true } } as Config)
  await db.putMany(['a/1', 'a/2', 'b'].map((key) => ({ key, value: 1 })))
  const run = commands(t, cwd)
  const resultOf = async (line: string): Promise<unknown> => JSON.parse((await run(line.split(' '))).stdout)

  await resultOf('list')
  assert.equal(valuesRead, 3)

  valuesRead = 0
  assert.equal(await resultOf('list --count'), 3)
  assert.deepEqual(await resultOf('list a/ --keys-only'), ['a/1', 'a/2'])
  assert.deepEqual(await resultOf('del --prefix a/ --dry-run'), ['a/1', 'a/2'])
  assert.partialDeepStrictEqual(await resultOf('del --prefix a/ --yes'), { deleted: 2 })
  assert.equal(valuesRead, 0)
})
