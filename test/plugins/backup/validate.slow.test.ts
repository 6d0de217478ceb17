// `config validate` reports a missing backup destination, and commands that start no node still work.
import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'

import { commands } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'

for (const [path, plugins] of [
  ['plugins.autopilot', { autopilot: true }],
  ['plugins.backup.schedule', { backup: { schedule: '0 3 * * *' } }],
] as const)
  test(`config validate refuses ${path} without a destination, and config print shows the config`, async (t) => {
    const cwd = await temporary(t)
    const cluster = { name: 'shop', members: { n1: '127.0.0.1:4100' } }
    const config = { node: { id: 'n1' }, storage: { dir: 'data' }, cluster, plugins }
    await writeFile(join(cwd, 'concord.config.json'), JSON.stringify(config))
    const run = commands(t, cwd)
    const { code, stderr } = await run(['config', 'validate'])
    assert.notEqual(code, 0)
    assert.match(stderr, new RegExp(`${path}: found no `))
    assert.equal((await run(['config', 'print'])).code, 0)
  })
