import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { clientOf } from '../../support/endpoint.ts'
import { fileNode, temporary } from '../../support/node.ts'

const refusing = definePlugin({
  name: 'refusing',
  version: '1.0.0',
  apiVersion: 1,
  setup: ({ hooks }) =>
    hooks.read.tap((value) => {
      if (value === 'damaged') throw new Error('cannot decrypt')
    }),
})

test('the dry run of a restore counts current values that a read tap refuses', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { use: [refusing], plugins: { refusing: true, backup: true } as never })
  const client = await clientOf(t, join(dir, 'data'))
  for (const key of ['a', 'b', 'c', 'e', 'f']) await node.put(key, key)
  const { name } = await node.backup.create()
  for (const key of ['b', 'c', 'd', 'g']) await node.put(key, 'damaged')
  await node.delete('f')

  const request = { name, dryRun: true }
  const expected = { added: 1, changed: 2, removed: 2 }
  assert.partialDeepStrictEqual(await client.backup.restore(request), expected)
  // Here the listing itself goes through the client.
  const report = await node.plugin('backup').restore(request, client, { signal: t.signal })
  assert.partialDeepStrictEqual(report, expected)
  await node.backup.restore({ name })
  assert.equal(await node.get('b'), 'b')
})
