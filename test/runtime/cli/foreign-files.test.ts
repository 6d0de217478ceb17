// Commands leave files of the user alone, even if these are named like temporary files of the command.
import assert from 'node:assert/strict'
import { mkdir, readFile, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { resumeRecovery } from '../../../runtime/cli/offline/recover-directory.ts'
import { temporary } from '../../support/node.ts'
import { commands } from '../../support/cli/command.ts'

test('recover deletes nothing in a directory that is not a data directory', async (t) => {
  const dir = await temporary(t)
  await mkdir(join(dir, 'recovering'))
  await writeFile(join(dir, 'recovering', 'photo.jpg'), 'x')
  assert.equal(await resumeRecovery(dir, async () => []), undefined)
  assert.deepEqual(await readdir(join(dir, 'recovering')), ['photo.jpg'])
})

test('tls init leaves a prepared certificate beside its own', async (t) => {
  const dir = await temporary(t)
  await writeFile(join(dir, 'ca.pem.new'), 'prepared')
  assert.equal((await commands(t, dir)(['tls', 'init', '--dir', dir])).code, 0)
  assert.ok((await readdir(dir)).includes('ca.pem'))
  assert.equal(await readFile(join(dir, 'ca.pem.new'), 'utf8'), 'prepared')
})
