// The commands, given a config with which no node starts.

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { commands, startNode } from '../../support/cli/command.ts'
import { project } from '../config/project.ts'

const env = { CONCORD_CLUSTER_NAME: 'app' }

for (const shared of [false, true]) {
  test(`only start, validate and doctor fail, with shared: ${shared}`, async (t) => {
    const cwd = project(t, { 'concord.config.json': JSON.stringify({ shared }) })
    const run = commands(t, cwd)
    await startNode(t, cwd)
    for (const [command, code] of [
      ['start', 2],
      ['config validate', 9],
      ['doctor', 9],
    ] as const) {
      const ran = await run(command.split(' '), { env })
      assert.equal(ran.code, code, command)
      assert.match(ran.stdout + ran.stderr, /CONCORD_CLUSTER_NAME: has no effect/)
    }
    for (const command of ['config print', 'config explain storage.dir', 'put a 1'])
      assert.equal((await run(command.split(' '), { env })).code, 0, command)
  })
}

test('config validate does not hold the variables of the active mode against another mode', async (t) => {
  const production = { cluster: { members: { n1: '127.0.0.1:4100' } } }
  const config = { storage: { dir: 'data' }, env: { production, test: { storage: 'memory' } } }
  const run = commands(t, project(t, { 'concord.config.json': JSON.stringify(config) }))
  const { code, stderr } = await run(['config', 'validate', '--env', 'production'], { env })
  assert.equal(code, 0, stderr)
})

test('start refuses a .env file that would turn on auth, but is not read', async (t) => {
  const cwd = project(t, { 'concord.config.json': '{}', '.env': 'CONCORD_PLUGINS_AUTH=true\n' })
  const { code, stderr } = await commands(t, cwd)(['start'])
  assert.deepEqual([code, existsSync(join(cwd, 'data'))], [2, false])
  assert.match(stderr, /CONCORD_PLUGINS_AUTH: is set only in \S+\.env/)
})
