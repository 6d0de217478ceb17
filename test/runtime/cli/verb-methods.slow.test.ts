// The command line loads the methods of plugins only for verbs that may call one.

import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileNode, temporary } from '../../support/node.ts'
import { commands } from '../../support/cli/command.ts'

const PLUGIN = `
  const take = async (store) => (await store.limit('login', { limit: 5, window: 60 })).remaining
  const commands = [
    { name: 'shop client', summary: 'Takes', run() {}, runAtClient: ({ store }) => take(store) },
    { name: 'shop alone', summary: 'Takes', run() {}, runStandalone: async (call) => take((await call.connect()).store) },
  ]
  module.exports = { name: 'shop', version: '1.0.0', apiVersion: 1, setup() {}, commands }`

test("a third party's verb can call the methods of a built-in plugin", async (t) => {
  const cwd = await temporary(t)
  const installed = join(cwd, 'node_modules/concord-plugin-shop')
  await mkdir(installed, { recursive: true })
  await writeFile(join(installed, 'index.js'), PLUGIN)
  const plugins = { coordination: true, shop: true }
  await fileNode(t, cwd, { use: [createRequire(import.meta.url)(installed)], plugins })
  const run = commands(t, cwd)
  assert.equal((await run(['shop', 'client'])).stdout, '4\n')
  assert.equal((await run(['shop', 'alone'])).stdout, '3\n')
})
