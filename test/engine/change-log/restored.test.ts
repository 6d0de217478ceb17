// After a restore no reader may continue from the old history: its revisions are far below those of the new
// cluster.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { examine } from '../../../runtime/cli/offline/examine.ts'
import { recoverDirectory } from '../../../runtime/cli/offline/recover-directory.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { keeper, plainOf, readTo } from './node.ts'

test('positions from before a restore are COMPACTED', async (t) => {
  const dir = await temporary(t)
  const kept = keeper()
  const config = { use: [kept.plugin], plugins: { keeper: true } } as never
  const first = await fileNode(t, dir, config)
  const { revision: known } = await first.put('a', 1)
  await first.put('a', 2)
  const { newest } = kept.log.range
  await first.close()
  const data = join(dir, 'data')
  const { revision: start } = await recoverDirectory(data, await examine(data, async () => []))
  assert.equal(start, newest + 1e9)

  const second = await fileNode(t, dir, config)
  const { revision } = await second.put('a', 3)
  for (const after of [0, known, newest, newest + 1, start - 1]) {
    const error = await rejection(kept.log.read({ after }).next())
    const { details } = error as Error & { readonly details?: unknown }
    assert.deepEqual([error.code, details], ['COMPACTED', { after, oldest: start }], `after ${after}`)
  }
  const [batch, ...more] = (await readTo(kept.log, start, revision)).map(plainOf)
  assert.deepEqual(more, [])
  const [change] = (batch as { changes: { value: unknown; previous: unknown }[] }).changes
  assert.deepEqual([change!.value, change!.previous], [3, 2])
})
