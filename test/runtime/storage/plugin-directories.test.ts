// The directories of built-in plugins may be in a data directory before the node's own files.
import assert from 'node:assert/strict'
import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { open } from '../../../runtime/index.ts'
import { isOwn } from '../../../runtime/storage/file/layout.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'

const config = (dir: string) =>
  ({ storage: { dir }, log: { level: 'silent' }, plugins: { 'audit-log': true, backup: true } }) as const

test('a new node starts beside what the plugins of an earlier one have left, and keeps it', async (t) => {
  const dir = await temporary(t)
  const first = await open(config(dir))
  atEnd(t, () => first.close())
  await first.put('key', 1)
  await first.backup.create()
  await first.close()
  for (const name of (await readdir(dir)).filter(isOwn)) await rm(join(dir, name), { recursive: true })
  await writeFile(join(dir, 'audit', 'notes.txt'), 'kept')
  const audit = (await readdir(join(dir, 'audit'))).filter((name) => !name.startsWith('.'))

  const second = await open(config(dir))
  atEnd(t, () => second.close())
  assert.equal(await second.get('key'), undefined)
  await second.close()
  const after = await readdir(join(dir, 'audit'))
  assert.deepEqual(
    audit.filter((name) => !after.includes(name)),
    [],
  )
  assert.equal(await readFile(join(dir, 'audit', 'notes.txt'), 'utf8'), 'kept')
})

test('the directory of another program is left unchanged, even if it has folders of those names', async (t) => {
  const dir = await temporary(t)
  const names = ['audit', 'backups', 'src']
  for (const name of names) await mkdir(join(dir, name))
  await fails(open(config(dir)), 'INVALID_OPTION', /holds src and no identity\.json/)
  assert.deepEqual((await readdir(dir)).sort(), names)
})
