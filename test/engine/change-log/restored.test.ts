// After a restore no reader may continue from the old history: its revisions are far below those of the new
// cluster.

import assert from 'node:assert/strict'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { crc32 } from 'node:zlib'
import { restoreMarkIn } from '../../../core/machine/index.ts'
import { examine } from '../../../runtime/cli/offline/examine.ts'
import { recoverDirectory } from '../../../runtime/cli/offline/recover-directory.ts'
import { HEAD_BYTES } from '../../../runtime/storage/file/change-file.ts'
import { FIXED_HEADER_BYTES } from '../../../runtime/storage/file/file-header.ts'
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

test('a reader passes the restore of another prefix in a block as 0.1.4 stores it', async (t) => {
  const dir = await temporary(t)
  const config = { plugins: { 'event-stream': true, backup: { dir: await temporary(t) } } } as const
  const first = await fileNode(t, dir, config)
  const { name } = await first.backup.create()
  await first.put('config/pool', 2000)
  await first.put('order', 'before')
  const { revision } = await first.backup.restore({ name, prefix: 'config/' })
  await first.put('order', 'after')
  await first.cluster.snapshot()
  await first.close()

  // That version says in the head of the mark's block that it begins after the restore.
  const changes = join(dir, 'data', 'changes')
  const marked: number[] = []
  for (const file of await readdir(changes)) {
    const bytes = await readFile(join(changes, file))
    const headerBytes = FIXED_HEADER_BYTES + bytes.readUInt32LE(12)
    for (let at = headerBytes; at < bytes.length; at += HEAD_BYTES + bytes.readUInt32LE(at + 8)) {
      const mark = restoreMarkIn(
        bytes.subarray(at + HEAD_BYTES, at + HEAD_BYTES + bytes.readUInt32LE(at + 8)),
      )
      if (mark === undefined) continue
      assert.equal(bytes.readDoubleLE(at + 16), mark.after)
      bytes.writeDoubleLE(mark.revision, at + 16)
      bytes.writeUInt32LE(crc32(bytes.subarray(at + 4, at + HEAD_BYTES)), at)
      marked.push(mark.revision)
    }
    await writeFile(join(changes, file), bytes)
  }
  assert.deepEqual(marked, [revision])

  const second = await fileNode(t, dir, config)
  const values: unknown[] = []
  for await (const batch of second.watch({ key: 'order', after: 0 })) {
    if (values.push(...batch.changes.map(({ value }) => value)) === 2) break
  }
  assert.deepEqual(values, ['before', 'after'])
})
