// Commands of plugins that the config has in `use`, but does not turn on.

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { commands } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'

test('the command of a plugin that is off says how to turn it on, without importing the plugin', async (t) => {
  const cwd = await temporary(t)
  const folder = join(cwd, 'node_modules', 'concord-plugin-shop')
  const trace = join(cwd, 'imported')
  const concord = { operations: { 'giftCards.list': 'promise' } }
  await mkdir(folder, { recursive: true })
  await writeFile(join(folder, 'package.json'), JSON.stringify({ main: 'index.cjs', concord }))
  await writeFile(join(folder, 'index.cjs'), `require('node:fs').writeFileSync(${JSON.stringify(trace)}, '')`)
  await writeFile(join(cwd, 'concord.config.json'), JSON.stringify({ use: ['concord-plugin-shop'] }))
  const run = commands(t, cwd)

  for (const line of [
    'shop sell 3',
    'gift-cards list',
    'help shop',
    'shop sell --help',
    'shop run -- ls -h',
  ]) {
    const { code, stdout, stderr } = await run([...line.split(' '), '--env', 'staging'])
    assert.deepEqual([code, stdout], [2, ''], line)
    assert.match(stderr, /^PLUGIN_NOT_ENABLED: "[\w-]+" belongs to the plugin "shop", /)
    assert.match(stderr, /Write plugins: \{ "shop": true \}/)
    // After `--`, the flag belongs to the other command.
    if (!line.includes(' -- ')) assert.match(stderr, /in the mode staging\./)
  }
  assert.equal(existsSync(trace), false)

  // `tokens.list` is an operation of a built-in plugin, whose command is `token list`.
  assert.match((await run(['tokens', 'list'])).stderr, /^USAGE: unknown verb "tokens"\. Did you mean "token"/)
  assert.match((await run(['token', 'shop'])).stderr, /^USAGE: unknown verb "token shop"/)
  assert.match((await run(['shed', 'sell'])).stderr, /^USAGE: unknown verb "shed"/)
})
