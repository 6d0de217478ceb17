// The Dockerfiles and the unit install a tarball of Concord and what their config needs, and never Concord by its name.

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

const TARBALL = `concord-kv-${VERSION}.tgz`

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

/** Runs the step of a Dockerfile that installs packages in `dir`, and returns the packages that it asks npm for. */
async function installedBy(dockerfile: string, dir: string): Promise<string[]> {
  await writeFile(join(dir, 'npm'), '#!/bin/sh\necho "$@"\n')
  await chmod(join(dir, 'npm'), 0o755)
  const [, step = ''] = /^RUN (.*npm install [^]*?[^\\])\n/m.exec(read(dockerfile)) ?? []
  const command = step.replace(/ --cache .*/, '').replaceAll('/tmp', '.')
  const env = { PATH: `${dir}:${process.env['PATH']}` }
  const { stdout } = await promisify(execFile)('/bin/sh', ['-c', command], { cwd: dir, env })
  return stdout
    .trim()
    .split(' ')
    .filter((word) => !/^(?:install|--.*)$/.test(word))
}

test('the image', needs('a POSIX shell'), async (t) => {
  const dir = await temporary(t)
  const expected = [`./${TARBALL}`, ...(await neededPackages(dir))]
  await writeFile(join(dir, TARBALL), '')
  assert.deepEqual(await installedBy('Dockerfile', dir), expected)
  await writeFile(join(dir, 'concord-kv-0.0.9.tgz'), '')
  assert.deepEqual(await installedBy('Dockerfile', dir), expected, 'beside the tarball of an earlier version')
})

for (const dockerfile of ['Dockerfile', '../examples/autopilot/Dockerfile']) {
  test(`${dockerfile} fails without the tarball`, needs('a POSIX shell'), async (t) => {
    const dir = await temporary(t)
    await assert.rejects(installedBy(dockerfile, dir), { stdout: '', stderr: /copy the tarball of Concord/ })
    await writeFile(join(dir, TARBALL), '')
    assert.equal((await installedBy(dockerfile, dir))[0], `./${TARBALL}`)
  })
}

test('the instructions for systemd install what the config needs', async (t) => {
  const line = `npm install --prefix /opt/concord ./${TARBALL} ${(await neededPackages(await temporary(t))).join(' ')}\n`
  for (const file of ['concord.service', '../deploy.md'])
    assert.ok(read(file).includes(line), `${file}: ${line}`)
})

test('the example config needs no package, in any mode', async (t) => {
  const from = join(await temporary(t), 'package.json')
  const file = join(folder, '../../concord.config.ts')
  for (const mode of ['development', 'production', 'test'])
    assert.deepEqual(unmetPackages(await loadConfig({ file, mode, env: {}, builtins }), from), [])
})
