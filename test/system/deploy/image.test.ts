// The Dockerfile installs the released package, or one that was copied beside it, and what its config needs.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { chmod, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { VERSION } from '../../../engine/helpers/version.ts'
import { builtins } from '../../../plugins/index.ts'
import { loadConfig } from '../../../runtime/config/index.ts'
import { specifiersOf, unmetPackages } from '../../../runtime/config/packages/unmet.ts'
import { temporary } from '../../support/node.ts'
import { folder, read } from './files.ts'
import { needs } from '../../support/features.ts'

/** The minor version, or a prerelease in full. */
const RELEASED = `concord-kv@${VERSION.replace(/^(\d+\.\d+)\.\d+$/, '$1')}`

/** All that the config of the templates needs in an empty directory, optional packages included. */
async function neededPackages(dir: string): Promise<string[]> {
  const env = { CONCORD_CLUSTER_MEMBERS: 'n1=n1:4100', CONCORD_CLUSTER_SECRET: 'a secret of some length' }
  const config = await loadConfig({
    file: join(folder, 'concord.config.yaml'),
    mode: 'production',
    env,
    builtins,
  })
  return specifiersOf(unmetPackages(config, join(dir, 'package.json')))
}

test('the image', needs('a POSIX shell'), async (t) => {
  const dir = await temporary(t)
  await writeFile(join(dir, 'npm'), '#!/bin/sh\necho "$@"\n')
  await chmod(join(dir, 'npm'), 0o755)
  const [, command = ''] = /^RUN (npm install [^]*?[^\\])\n/m.exec(read('Dockerfile')) ?? []
  const needed = await neededPackages(dir)
  const installed = async (): Promise<string[]> => {
    const env = { PATH: `${dir}:${process.env['PATH']}` }
    const { stdout } = await promisify(execFile)('/bin/sh', ['-c', command.replaceAll('/tmp', dir)], { env })
    return stdout
      .trim()
      .split(' ')
      .filter((word) => !/^(?:install|--.*)$/.test(word))
  }
  assert.deepEqual(await installed(), [RELEASED, ...needed])
  const own = join(dir, `concord-kv-${VERSION}.tgz`)
  await writeFile(own, '')
  assert.deepEqual(await installed(), [own, ...needed])
  await writeFile(join(dir, 'concord-kv-0.0.9.tgz'), '')
  assert.deepEqual(await installed(), [own, ...needed], 'beside the tarball of an earlier version')
})

test('the instructions for systemd install what the config needs', async (t) => {
  const line = `npm install --prefix /opt/concord ${RELEASED} ${(await neededPackages(await temporary(t))).join(' ')}\n`
  for (const file of ['concord.service', '../deploy.md'])
    assert.ok(read(file).includes(line), `${file}: ${line}`)
})

test('the example config needs no package, in any mode', async (t) => {
  const from = join(await temporary(t), 'package.json')
  const file = join(folder, '../../concord.config.ts')
  for (const mode of ['development', 'production', 'test'])
    assert.deepEqual(unmetPackages(await loadConfig({ file, mode, env: {}, builtins }), from), [])
})
