// `connect` loads the code of the plugins' methods and of the logger, so that their first call needs no file descriptor.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { needs } from '../../support/features.ts'
import { fileNode, temporary } from '../../support/node.ts'

const PROGRAM = `
  import { closeSync, openSync } from 'node:fs'
  import { connect } from 'concord-kv'
  const db = await connect(process.argv[1])
  const limit = () => db.limit('login', { limit: 5, window: 60 }).then(() => 'works', () => 'fails')
  const taken = []
  try {
    for (;;) taken.push(openSync('/dev/null'))
  } catch {}
  const during = await limit()
  for (const fd of taken) closeSync(fd)
  console.log(during, await limit())
  await db.close()
`

test('the first call of a method works without file descriptors', needs('a POSIX shell'), async (t) => {
  const dir = await temporary(t)
  await fileNode(t, dir, { plugins: { coordination: true } })
  const node = [process.execPath, '--input-type=module', '--eval', PROGRAM, join(dir, 'data')]
  const { stdout } = await promisify(execFile)('sh', ['-c', 'ulimit -n 256; exec "$@"', 'sh', ...node], {
    cwd: import.meta.dirname,
  })
  assert.equal(stdout, 'works works\n')
})
