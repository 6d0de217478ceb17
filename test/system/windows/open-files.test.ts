// Windows refuses to replace a file that any program has open, even for reading.
import assert from 'node:assert/strict'
import fs from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { open } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

/** Opens all files as a virus scanner does. Returns the function that closes them. */
function scan(dir: string): () => void {
  const descriptors = fs.readdirSync(dir, { recursive: true, withFileTypes: true }).flatMap((file) => {
    try {
      return file.isFile() ? [fs.openSync(join(file.parentPath, file.name), 'r')] : []
    } catch {
      return []
    }
  })
  return () => descriptors.splice(0).forEach((fd) => fs.closeSync(fd))
}

test('a reader of all files delays a node for longer than one retry lasts, and does not stop it', async (t) => {
  const dir = await temporary(t)
  const config = { storage: { dir }, timeoutMs: 60_000, log: { level: 'silent' } } as const
  const db = await open(config)
  atEnd(t, () => db.close())
  await db.put('first', 1)
  await until('the ballast exists', () => fs.existsSync(join(dir, 'snapshots/ballast.zeros')))
  const { rename } = fs.promises
  let refusals = 0
  t.mock.method(fs.promises, 'rename', (from: string, to: string) =>
    rename(from, to).catch((error: unknown) => {
      refusals++
      throw error
    }),
  )
  const endScan = scan(dir)
  atEnd(t, async () => endScan())
  const work = (async () => {
    for (let page = 0; page < 30; page++) await db.put(`pages/${page}`, 'x'.repeat(100_000))
    await db.cluster.snapshot()
  })()
  // One retry makes 16 attempts.
  await until('a rename was refused 17 times', () => refusals > 16)
  endScan()
  await work
  await db.put('afterwards', 1)
  await db.close()

  refusals = 0
  const endSecondScan = scan(dir)
  atEnd(t, async () => endSecondScan())
  const opening = open(config)
  await until('the node has its lock', () => fs.existsSync(join(dir, 'lock')))
  setTimeout(endSecondScan, 1000)
  const again = await opening
  atEnd(t, () => again.close())
  assert.equal(await again.get('afterwards'), 1)
})
