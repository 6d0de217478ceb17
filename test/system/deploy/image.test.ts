// The Dockerfile installs the released package, or one that was copied beside it.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { chmod, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { temporary } from '../../support/node.ts'
import { read } from './files.ts'

test('the image', { skip: process.platform === 'win32' }, async (t) => {
  const dir = await temporary(t)
  await writeFile(join(dir, 'npm'), '#!/bin/sh\necho "$@"\n')
  await chmod(join(dir, 'npm'), 0o755)
  const [, command = ''] = /^RUN (npm install [^]*?[^\\])\n/m.exec(read('Dockerfile')) ?? []
  const installed = async (): Promise<string[]> => {
    const env = { PATH: `${dir}:${process.env['PATH']}` }
    const { stdout } = await promisify(execFile)('/bin/sh', ['-c', command.replaceAll('/tmp', dir)], { env })
    return stdout
      .trim()
      .split(' ')
      .filter((word) => !/^(?:install|--.*)$/.test(word))
  }
  assert.deepEqual(await installed(), ['concord-kv@0.1', 'fastify@5', 'swagger-ui-dist@5'])
  const own = join(dir, 'concord-kv-0.1.0.tgz')
  await writeFile(own, '')
  assert.deepEqual(await installed(), [own, 'fastify@5', 'swagger-ui-dist@5'])
})
