// Readers are notified of changes that the log does not contain, even directly after the changes before the
// gap.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memoryNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { keeper } from './node.ts'

test('a reader in the middle of a block is notified of a restore', async (t) => {
  const kept = keeper()
  const dir = await temporary(t)
  const config = { use: [kept.plugin], plugins: { keeper: true, backup: { dir } } } as never
  const db = await memoryNode(t, config)
  await db.put('a', 1)
  const { name } = await db.backup.create()
  const reader = kept.log.read({ after: 0 })
  await db.put('a', 2)
  await db.put('a', 3)
  assert.equal((await reader.next()).value!.changes.length, 1)
  const { revision } = await db.backup.restore({ name })
  await db.put('b', 1)
  assert.equal((await reader.next()).value!.changes[0]!.value, 2, 'the batch that was already decoded')
  assert.equal((await reader.next()).value!.changes[0]!.value, 3)
  const error = await rejection(reader.next())
  assert.equal((error as Error & { readonly code: string }).code, 'COMPACTED')
  const again = kept.log.read({ after: revision! })
  assert.equal((await again.next()).value!.changes[0]!.key, 'b')
  await again.return!()
})
