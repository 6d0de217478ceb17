// The command that messages suggest runs in any directory of an installation, without the registry.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { COMMAND } from '../../../runtime/cli/failure.ts'
import { needs } from '../../support/features.ts'
import { temporary } from '../../support/node.ts'
import { read } from './files.ts'

const INSTALLATIONS = {
  Dockerfile: '/opt/concord',
  '../examples/autopilot/Dockerfile': '/app',
  'concord.service': '/opt/concord',
  '../deploy.md': '/opt/concord',
}

for (const [file, home] of Object.entries(INSTALLATIONS)) {
  test(`npx finds the command that ${file} installs`, needs('a POSIX shell'), async (t) => {
    const root = await temporary(t)
    const [bin, prefix] = [join(root, home, 'node_modules/.bin'), join(root, 'usr/local')]
    for (const dir of [bin, join(prefix, 'bin'), join(prefix, 'lib')]) await mkdir(dir, { recursive: true })
    for (const name of ['concord', 'concord-kv'])
      await writeFile(join(bin, name), '#!/bin/sh\necho "installed $1"\n', { mode: 0o755 })
    const link = /ln -s \/.*/.exec(read(file))![0].replaceAll('sudo ', '').replaceAll(' /', ` ${root}/`)
    const env = {
      PATH: process.env['PATH'],
      HOME: root,
      npm_config_prefix: prefix,
      npm_config_offline: 'true',
      npm_config_update_notifier: 'false',
    }
    const script = `${link}\n${COMMAND} status`
    const { stdout } = await promisify(execFile)('/bin/sh', ['-ec', script], { cwd: root, env })
    assert.equal(stdout, 'installed status\n')
  })
}
