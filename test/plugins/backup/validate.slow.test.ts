// `config validate` reports a missing backup destination, and commands that start no node still work.
import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'

import { commands } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'

const cluster = { name: 'shop', members: { n1: '127.0.0.1:4100' } }
const MEMBER = { node: { id: 'n1' }, storage: { dir: 'data' }, cluster }
const ON_POSTGRES = { storage: { postgres: { url: 'postgres://127.0.0.1:1/shop' } } }

for (const [path, base, plugins] of [
  ['plugins.autopilot', MEMBER, { autopilot: true }],
  ['plugins.autopilot', MEMBER, { autopilot: true, backup: true }],
  ['plugins.backup.schedule', MEMBER, { backup: { schedule: '0 3 * * *' } }],
  ['plugins.audit-log.dir', ON_POSTGRES, { 'audit-log': true }],
] as const)
  test(`config validate refuses ${JSON.stringify(plugins)} without a destination, and config print shows the config`, async (t) => {
    const cwd = await temporary(t)
    await writeFile(join(cwd, 'concord.config.json'), JSON.stringify({ ...base, plugins }))
    const run = commands(t, cwd)
    const { code, stderr } = await run(['config', 'validate'])
    assert.notEqual(code, 0)
    assert.match(stderr, new RegExp(`${path}: found no`))
    assert.equal((await run(['config', 'print'])).code, 0)
  })
